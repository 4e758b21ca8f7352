/** `client.events`: the cluster's event log. */
import { integer, type Kind, moment, optionsOf, text } from '../core/options.ts'
import type { AdminOf } from './admin.ts'

export interface ClusterEventOptions {
  /** A Date or ms since 1970. Both ends are inclusive. */
  readonly since?: Date | number | undefined
  readonly until?: Date | number | undefined
  /** Kinds, separated by commas. `node` stands for all that start with `node_`. */
  readonly kind?: string | undefined
  /** Returns only the events that concern the node with this ID. */
  readonly node?: string | undefined
  readonly shard?: number | undefined
  /** The `cursor` of an earlier page, to get the events that were recorded since. */
  readonly after?: number | undefined
  /** From 1 to 10,000. Defaults to 100. Without `after`, the latest events are returned. */
  readonly limit?: number | undefined
}

export interface ClusterEvent {
  /** null while only the responding node has the event. A later page returns it again. */
  readonly id: number | null
  /** When it happened, in ms since 1970. */
  readonly timeMs: number
  readonly kind: string
  /** info, warning or error. */
  readonly severity: string
  readonly message: string
  readonly cause: string
  readonly nodes: readonly string[]
  readonly shard: number | null
  /** Who requested an administrative change. */
  readonly actor: string | null
  /** If data was deleted: the latest time at which `restore --at` finds all of it, in ms since 1970. */
  readonly restoreAtMs: number | null
}

export interface ClusterEventPage {
  /** Oldest first. */
  readonly events: readonly ClusterEvent[]
  readonly cursor: number
  /** The number of matching events beyond the limit. */
  readonly omitted: number
  /** False if the responding node has no quorum, and may lack events. */
  readonly isCurrent: boolean
}

const uint32Max = 2 ** 32 - 1
const anyTime = moment(1)
export const time: Kind<number> = {
  ...anyTime,
  read: value => [anyTime.read(value)].find(Number.isFinite),
}
export const bigintOf = (value: number | undefined) =>
  value === undefined ? undefined : BigInt(Math.max(0, Math.floor(value)))

export async function readClusterEvents(
  admin: AdminOf,
  options?: ClusterEventOptions,
): Promise<ClusterEventPage> {
  const name = 'EVENTS'
  const known = {
    since: time,
    until: time,
    kind: text,
    node: text,
    shard: integer(0, uint32Max),
    after: integer(0),
    limit: integer(1, uint32Max),
  }
  const { since, until, kind, node = '', shard, after, limit = 0 } = optionsOf(options, known, name)
  const page = await admin(name).listEvents({
    sinceMs: bigintOf(since),
    untilMs: bigintOf(until),
    kinds: kind?.split(',') ?? [],
    nodeId: node,
    shardId: shard,
    after: bigintOf(after),
    limit,
  })
  const events = page.events.map(({ id, timeMs, nodeIds, shardId, actor, restoreAtMs, ...texts }) => ({
    id: id === undefined ? null : Number(id),
    timeMs: Number(timeMs),
    ...texts,
    nodes: nodeIds,
    shard: shardId ?? null,
    actor: actor || null,
    restoreAtMs: restoreAtMs === undefined ? null : Number(restoreAtMs),
  }))
  return { events, cursor: Number(page.cursor), omitted: page.omitted, isCurrent: page.current }
}
