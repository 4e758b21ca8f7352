import { restoreTexts } from '../../../base/api/health/findings.ts'
import { lagByNode, lagText } from '../../../base/api/health/lag.ts'
import { lagJson } from '../../../base/api/json/status.ts'
import { hasCode, isTransient } from '../../../base/errors.ts'
import { HealthCheckResponse_ServingStatus, HealthClient } from '../../../base/gen/grpc/health/v1/health.ts'
import type { MapResponse, ReplicaLag } from '../../../base/gen/roundhouse/v1/admin.ts'
import { ShardsClient } from '../../../base/gen/roundhouse/v1/shards.ts'
import { pause } from '../../../base/lib/clock.ts'
import { amount } from '../../../base/lib/plural.ts'
import { formatDuration } from '../../../base/lib/units.ts'
import { connectionOptions, Nodes, outputOption } from '../core/connection.ts'
import { isJson, printJson } from '../core/print.ts'
import {
  exitCodes,
  type Input,
  interrupted,
  reportOf,
  type Shell,
  type Subcommand,
  UsageError,
} from '../core/shell.ts'
import { nodeCountOf, pollMs, WaitingNotes } from './waiting.ts'

const waitMsDefault = 120_000
const attemptMsMax = 5_000

const servingNames = new Map<number, string>(
  Object.entries(HealthCheckResponse_ServingStatus).map(([name, value]) => [value, name]),
)

interface Result {
  readonly node: string | null
  readonly status: string
  readonly why?: string
  /** Set while a restore holds off clients. The node still counts as serving, because the restore needs it. */
  readonly restore?: 'awaited' | 'running'
  /** The voters on live nodes that are not in sync. */
  readonly lagging?: readonly ReplicaLag[]
}

export const healthSubcommand: Subcommand = {
  path: ['health'],
  summary: 'Check that a node is serving (exit status 0 or 1), or wait for the cluster',
  options: {
    wait: {
      kind: 'boolean',
      describe:
        'Wait until every shard has a leader and all its voters in sync, so that it tolerates a failure',
    },
    nodes: { kind: 'text', describe: 'With --wait: also wait until this many nodes are up' },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['health --wait', 'after starting a cluster; times out after 2m unless --timeout is set'],
    ['health --node 127.0.0.1:8080 --timeout 2s', 'as a container health check'],
  ],
  async run(input, shell) {
    const nodeCount = nodeCountOf(input, 'wait')
    const result =
      input.options.wait === true
        ? await waitForCluster(input, shell, nodeCount)
        : await check(input, shell, null)
    const { lagging = [], ...plain } = result
    const { node, status, why, restore } = plain
    if (isJson(input))
      printJson(shell.stdout, lagging.length === 0 ? plain : { ...plain, lagging: lagging.map(lagJson) })
    else {
      shell.stdout.write(
        `${status}${node === null ? '' : ` ${node}`}${why === undefined ? '' : `: ${why}`}\n`,
      )
      if (restore !== undefined) shell.stdout.write(`${restoreTexts[restore]}\n`)
      if (why === undefined)
        for (const lag of lagByNode(lagging)) shell.stderr.write(`not in sync: ${lagText(lag)}\n`)
    }
    return status === 'SERVING' ? exitCodes.done : exitCodes.failed
  },
}

async function waitForCluster(input: Input, shell: Shell, nodeCount: number): Promise<Result> {
  const nodes = Nodes.from(input, shell, waitMsDefault)
  nodes.close()
  const deadline = performance.now() + nodes.timeoutMs
  const notes = new WaitingNotes(shell)
  for (;;) {
    // Each attempt uses new connections, so that a node that has just started is not skipped by the reconnect backoff.
    const timeout = `${Math.min(attemptMsMax, nodes.timeoutMs)}ms`
    const result = await check({ ...input, options: { ...input.options, timeout } }, shell, nodeCount)
    if (result.status === 'SERVING') return result
    if (shell.signal.aborted) throw interrupted(shell.signal)
    const cause = result.why ?? 'the node is not serving yet'
    if (performance.now() >= deadline)
      return { ...result, why: `timed out after ${formatDuration(nodes.timeoutMs)}: ${cause}` }
    notes.show(result.status === 'UNREACHABLE' ? 'no node responds yet' : cause)
    await pause(pollMs, shell.signal)
  }
}

/** Checks one node and, unless `nodeCount` is null, the cluster as that node sees it. */
async function check(input: Input, shell: Shell, nodeCount: number | null): Promise<Result> {
  const nodes = Nodes.from(input, shell)
  try {
    const response = await nodes.call('read', HealthClient, health => health.check, { service: '' })
    const status = servingNames.get(response.status) ?? 'UNKNOWN'
    const { address: node } = nodes
    if (status !== 'SERVING') return { node, status }
    // The shard map needs no admin rights. A caller without any rights can still check the node itself.
    const request = nodes.call('read', ShardsClient, shards => shards.map, {})
    const map = await (nodeCount === null ? request.catch(() => null) : request)
    if (map === null) return { node, status }
    const lagging = map.lagging.filter(({ voter, nodeId }) => voter && upNodes(map).includes(nodeId))
    const why = nodeCount === null ? null : describeMissing(map, lagging, nodeCount)
    const restore = map.restore === 'awaited' ? 'awaited' : 'running'
    const found: Result = { node, status, lagging, ...(map.restore !== undefined && { restore }) }
    return why === null ? found : { ...found, status: 'NOT_SERVING', why }
  } catch (error) {
    if (error instanceof UsageError) throw error
    // Waiting does not fix wrong credentials.
    if (nodeCount !== null && hasCode(error) && !isTransient(error)) throw error
    return { node: nodes.address, status: 'UNREACHABLE', why: reportOf(error, false).error.message }
  } finally {
    nodes.close()
  }
}

/** Returns null if the cluster serves, and tolerates as many failures as the nodes that are up allow. */
function describeMissing(map: MapResponse, lagging: readonly ReplicaLag[], nodeCount: number): string | null {
  const up = upNodes(map).length
  if (up < nodeCount) return `${up} of ${amount(nodeCount, 'node')} up`
  if (map.leaders.length === 0 || map.leaders.includes('')) return 'some shards have no leader'
  if (lagging.length > 0) return `not in sync: ${lagByNode(lagging).map(lagText).join('; ')}`
  return map.missingVoters ?? null
}

function upNodes({ nodes }: MapResponse): string[] {
  return nodes.filter(node => node.state === 'alive' && node.unreachable !== true).map(node => node.nodeId)
}
