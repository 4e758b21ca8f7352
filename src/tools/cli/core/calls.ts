/** Calls shared by several subcommands. */

import { isTransient, RemoteError } from '../../../base/errors.ts'
import type { StatsResponse, StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { commandFacts } from '../../../client/commands/generated/facts.ts'
import type { Nodes } from './connection.ts'
import { suggest } from './usage.ts'

const retryMs = 200

/** Retries for up to `--timeout` while nodes start, elect a leader or transfer leadership. */
export async function withRetries<Response>(nodes: Nodes, work: () => Promise<Response>): Promise<Response> {
  const untilMs = performance.now() + nodes.timeoutMs
  for (;;) {
    try {
      return await work()
    } catch (error) {
      if (!isTransient(error) || performance.now() > untilMs || nodes.signal.aborted) throw error
      await pause(retryMs, nodes.signal)
    }
  }
}

export function fetchStatus(nodes: Nodes): Promise<StatusResponse> {
  return nodes.admin('status', {})
}

/** Fetches the statistics of one node. */
export function fetchStats(nodes: Nodes): Promise<StatsResponse> {
  return nodes.admin('stats', {})
}

/** Rewrites an unknown-command error to point to the help. */
export function withSuggestion(error: unknown, command: string): unknown {
  if (!(error instanceof RemoteError) || error.code !== 'UNKNOWN_COMMAND') return error
  const suggestion = suggest(command, Object.keys(commandFacts))
  return new RemoteError(
    error.code,
    `ERR unknown command '${command}'${suggestion}${suggestion === '' ? ':' : ''} "roundhouse help commands" lists all commands`,
  )
}
