/**
 * The verdict on a cluster: healthy, degraded or unavailable, why, and what to do. It is a pure function of the status
 * message, so `roundhouse status`, `GET /status` and the web UI always agree. The checks are in findings.ts.
 */
import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { amount } from '../../lib/plural.ts'
import { downNodes, isAvailable, shardState } from './availability.ts'
import { checks, type Finding, severities } from './findings.ts'
import { safetyOf } from './safety.ts'

export interface Verdict {
  readonly state: 'healthy' | 'degraded' | 'unavailable'
  /** The counts behind the state: `3 of 3 nodes up, 64 of 64 shards available, 3 voters per shard`. */
  readonly summary: string
  /** Present while a node is down: whether the data is safe, and whether the cluster survives another failure. */
  readonly safety?: string
  /** Most severe first. A healthy cluster can have warnings. */
  readonly findings: readonly Finding[]
}

export function verdictOf(status: StatusResponse): Verdict {
  if (status.shards.length === 0)
    return { state: 'unavailable', summary: 'no cluster metadata yet', findings: [notJoined] }
  const rank = ({ severity }: Finding) => severities.indexOf(severity)
  const findings = checks.flatMap(check => check(status)).sort((a, b) => rank(a) - rank(b))
  const worst = findings[0]?.severity ?? 'warning'
  const state = worst === 'warning' ? 'healthy' : worst
  const safety = safetyOf(status)
  return { state, summary: summaryOf(status), ...(safety !== null && { safety }), findings }
}

const notJoined: Finding = {
  code: 'not_joined',
  severity: 'unavailable',
  message: 'this node has not joined a cluster yet',
  actions: [{ text: 'Check that its seeds are running. Its log says what it is waiting for.' }],
}

function summaryOf(status: StatusResponse): string {
  const { nodes, shards } = status
  const down = downNodes(status)
  const available = shards.filter(shard => isAvailable(shardState(shard, down))).length
  const voters = shards.map(shard => shard.voters.filter(node => !down.has(node)).length)
  const [fewest, max] = [Math.min(...voters), Math.max(...voters)]
  const range = `${fewest === max ? '' : `${fewest} to `}${amount(max, down.size > 0 ? 'live voter' : 'voter')}`
  return [
    `${nodes.length - down.size} of ${amount(nodes.length, 'node')} up`,
    `${available} of ${amount(shards.length, 'shard')} available`,
    `${range} per shard`,
  ].join(', ')
}
