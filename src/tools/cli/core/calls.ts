/** Calls shared by several subcommands. */

import { RemoteError } from '../../../base/errors.ts'
import type { StatsResponse, StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { commands } from '../../../core/commands/table.ts'
import type { Nodes } from './connection.ts'
import { suggest } from './usage.ts'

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
  const suggestion = suggest(command, [...commands.keys()])
  return new RemoteError(
    error.code,
    `ERR unknown command '${command}'${suggestion}${suggestion === '' ? ':' : ''} "roundhouse help commands" lists all commands`,
  )
}
