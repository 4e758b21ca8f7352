/** Summarizes the latest rebalancing, which on a small cluster is often over before `rebalance --watch` starts. */
import { clusterEventsMax } from '../../../base/api/event-log/cluster-event.ts'
import { latestMoves, type Move, rebalancingKinds } from '../../../base/api/event-log/moves.ts'
import { hasCode } from '../../../base/errors.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { amount } from '../../../base/lib/plural.ts'
import { secondsText } from '../../../base/lib/units.ts'
import type { Colors } from '../core/colors.ts'
import type { Nodes } from '../core/connection.ts'
import { table } from '../core/table.ts'

/** The replicas that went from one node to another. A copy has no `from`, and a removal has no `to`. */
interface Route {
  readonly from: string | null
  readonly to: string | null
  readonly shards: readonly number[]
}

export interface RecentMoves {
  /** A shard has the number that it had during its move. */
  readonly routes: readonly Route[]
  /** The shard count before each doubling. */
  readonly doublings: readonly number[]
  readonly startedMs: number
  readonly finishedMs: number
  readonly ageMs: number
}

const ageMsMax = 3_600_000
const shardsShownMax = 8

/** Returns null if nothing has moved lately, or if the cluster cannot tell. The moves of the last `watchedMs` are always included. */
export async function fetchRecentMoves(
  nodes: Nodes,
  { timeMs }: StatusResponse,
  watchedMs: number,
): Promise<RecentMoves | null> {
  const nowMs = Number(timeMs ?? 0) || Date.now()
  const request = { kinds: rebalancingKinds, nodeId: '', limit: clusterEventsMax }
  const page = await nodes.admin('listEvents', request).catch(error => {
    // The cluster is balanced even if it has no event log, or if the node has just stopped.
    if (!hasCode(error)) throw error
    return null
  })
  const moves = latestMoves(page?.events ?? [], nowMs - watchedMs)
  const finishedMs = moves.at(-1)?.finishedMs
  if (finishedMs === undefined || finishedMs < nowMs - watchedMs - ageMsMax) return null
  const startedMs = Math.min(...moves.map(move => move.startedMs))
  const doublings = moves.flatMap(({ doubledFrom }) => doubledFrom ?? [])
  return { routes: routesOf(moves), doublings, startedMs, finishedMs, ageMs: Math.max(0, nowMs - finishedMs) }
}

function routesOf(moves: readonly Move[]): Route[] {
  const replicas = moves.flatMap(({ shard, from, to }) =>
    Array.from({ length: Math.max(from.length, to.length) }, (_, i) => ({
      shard,
      from: from[i] ?? null,
      to: to[i] ?? null,
    })),
  )
  return [...groupBy(replicas, ({ from, to }) => `${from ?? ''} ${to ?? ''}`)]
    .sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }))
    .map(([, same]) => ({
      from: same[0]!.from,
      to: same[0]!.to,
      shards: same.map(({ shard }) => shard).sort((a, b) => a - b),
    }))
}

const replicasOf = (routes: readonly Route[]) => routes.reduce((sum, { shards }) => sum + shards.length, 0)

function verbOf({ from, to }: Route): string {
  if (from === null) return 'copied'
  if (to === null) return 'removed'
  return from === to ? 'rebuilt' : 'moved'
}

export function recentSummary(colors: Colors, recent: RecentMoves): string {
  const text = recentMovesText(recent)
  return recent.routes.length === 0 ? text : `${text}\n\n${routesTable(colors, recent)}`
}

/** `48 replicas moved in 3s, finished 12s ago` */
function recentMovesText({ routes, doublings, startedMs, finishedMs, ageMs }: RecentMoves): string {
  const counts = [...groupBy(routes, verbOf)].map(
    ([verb, some]) => `${amount(replicasOf(some), 'replica')} ${verb}`,
  )
  if (doublings.length > 0) counts.push(`the shards doubled from ${doublings[0]} to ${2 * doublings.at(-1)!}`)
  const seconds = (ms: number) => secondsText(Math.max(1, ms / 1_000))
  return `${counts.join(', ')} in ${seconds(finishedMs - startedMs)}, finished ${seconds(ageMs)} ago`
}

function routesTable(colors: Colors, { routes }: RecentMoves): string {
  return table(
    colors,
    ['FROM', 'TO', 'REPLICAS', 'SHARDS'],
    routes.map(({ from, to, shards }) => [
      from ?? '-',
      to ?? '-',
      shards.length,
      [...shards.slice(0, shardsShownMax), ...(shards.length > shardsShownMax ? ['…'] : [])].join(', '),
    ]),
  )
}

export function recentMovesJson({ routes, doublings, startedMs, finishedMs }: RecentMoves) {
  return {
    replicas: replicasOf(routes),
    started: new Date(startedMs).toISOString(),
    finished: new Date(finishedMs).toISOString(),
    routes,
    ...(doublings.length > 0 && { doubled: { from: doublings[0], to: 2 * doublings.at(-1)! } }),
  }
}
