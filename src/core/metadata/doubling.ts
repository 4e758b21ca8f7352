/**
 * The phases of a doubling, which replaces each shard by two (docs/internals/doubling.md).
 *
 * Invariant: a hold ends in either META.DOUBLING.RELEASE or META.DOUBLING.DECIDE, never in both. A shard admits transactions again only
 * after a release, so no shard has a piece of a transaction when the count changes.
 */
import { isShardCount, shardCountMax } from '../../base/api/slot.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Command } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { Member } from '../raft/member.ts'
import { ended, withFixedCount } from './doubling-end.ts'
import { appendEvent } from './event-log/append.ts'
import { durationText } from './event-log/changes.ts'
import { fenceObstacle, spreadFenceStreams } from './fence-streams.ts'
import {
  type ChildIds,
  type ClusterRow,
  type DoublingRecord,
  membersOf,
  type PinRecord,
  type ShardRecord,
  type SizesRecord,
} from './metadata.ts'
import { rejection } from './placement.ts'
import {
  childrenKey,
  define,
  id,
  json,
  load,
  loadCluster,
  loadsKey,
  optional,
  pinsKey,
  shardKey,
  sizesKey,
  store,
  storeCluster,
  targetKey,
  text,
} from './rows.ts'

export interface ShardCountRequest {
  /** Requesting the current count cancels a doubling. `auto` lets the cluster choose from now on. */
  readonly count: number | 'auto'
  readonly cause: string
  /** See `DoublingRecord`. It must be absent below feature level 16. */
  readonly isForced?: true | undefined
}

/** Each step of the meta leader names the shard epoch that the leader has seen, so that a late step has no effect. */
export interface DoublingStep {
  readonly doublings: number
}

interface HoldRequest extends DoublingStep {
  /** The shards that have already split, by a decision that a forced recovery has lost. It must be absent below feature level 16. */
  readonly split?: readonly number[] | undefined
}

export interface HoldStep {
  readonly hold: number
}

export interface TimedHold extends HoldStep {
  /** The time that the hold may take beyond `holdMsMax`. */
  readonly extraMs?: number
}

/** Clients stop waiting for a hold soon after this time, so a later decision would fail their calls. */
export const holdMsMax = 700

export function checkShardCount(count: number, current: number): void {
  if (!isShardCount(count)) throw invalid(`shard count ${count}`, `a power of two from 1 to ${shardCountMax}`)
  if (count < current)
    throw rejection(`lower the shard count from ${current} to ${count}`, 'shards never merge')
}

const setCount = define<ShardCountRequest>(
  'META.SHARD_COUNT',
  { count: value => value === 'auto' || id(value), cause: text, isForced: optional(value => value === true) },
  (keyspace, { count, cause, isForced }) => {
    const { isShardCountAuto: _, ...cluster } = loadCluster(keyspace)
    const { doubling, settings } = cluster
    if (count !== 'auto') checkShardCount(count, settings.shardCount)
    const obstacle = count === 'auto' ? null : fenceObstacle(keyspace, count, isForced)
    if (obstacle !== null) throw rejection(`raise the shard count to ${count}`, obstacle)
    if (count === 'auto') storeCluster(keyspace, { ...cluster, isShardCountAuto: true })
    else if (doubling === undefined)
      storeCluster(
        keyspace,
        count > settings.shardCount
          ? started(keyspace, cluster, { targetCount: count, cause, isForced })
          : cluster,
      )
    else if (count > settings.shardCount || doubling.phase === 'splitting')
      storeCluster(keyspace, { ...cluster, doubling: { ...doubling, targetCount: count, isForced } })
    else storeCluster(keyspace, withFixedCount(keyspace, cluster, cause))
    return json({ epoch: cluster.epoch + 1 })
  },
)

/** Starts a doubling that the cluster has chosen by itself. */
const start = define<DoublingStep & { cause: string }>(
  'META.DOUBLING.START',
  { doublings: id, cause: text },
  (keyspace, { doublings, cause }) => {
    const cluster = loadCluster(keyspace)
    const count = 2 * cluster.settings.shardCount
    const isDue = cluster.isShardCountAuto === true && doublings === (cluster.doublings ?? 0)
    const isPossible = count <= shardCountMax && fenceObstacle(keyspace, count) === null
    if (isDue && cluster.doubling === undefined && isPossible)
      storeCluster(keyspace, started(keyspace, cluster, { targetCount: count, cause }))
    return json({})
  },
)

function started(
  keyspace: Keyspace,
  cluster: ClusterRow,
  { targetCount, cause, isForced }: Pick<DoublingRecord, 'targetCount' | 'cause' | 'isForced'>,
): ClusterRow {
  const doubling: DoublingRecord = {
    targetCount,
    cause,
    isForced,
    startedMs: keyspace.nowMs,
    phase: 'preparing',
    percent: 0,
  }
  return withChildIds(keyspace, { ...cluster, doubling })
}

function loadShards(keyspace: Keyspace, { settings }: ClusterRow): ShardRecord[] {
  return Array.from({ length: settings.shardCount }, (_, shard) => load(keyspace, shardKey(shard))!)
}

/** Assigns two child IDs to each replica that has none. Moves continue during the preparation, and create such replicas. */
function withChildIds(keyspace: Keyspace, cluster: ClusterRow): ClusterRow {
  const before = load<ChildIds>(keyspace, childrenKey) ?? {}
  const children: Record<number, number> = {}
  let { nextReplica } = cluster
  for (const { replica } of loadShards(keyspace, cluster).flatMap(membersOf)) {
    children[replica] = before[replica] ?? nextReplica
    if (before[replica] === undefined) nextReplica += 2
  }
  store(keyspace, childrenKey, children)
  return { ...cluster, nextReplica }
}

/** Records the progress for operators, and assigns the IDs that are missing. */
const report = define<DoublingStep & Pick<DoublingRecord, 'percent' | 'waitsFor'>>(
  'META.DOUBLING.REPORT',
  { doublings: id, percent: id, waitsFor: optional(text) },
  (keyspace, { doublings, percent, waitsFor }) => {
    const before = loadCluster(keyspace)
    if (before.doubling === undefined || doublings !== (before.doublings ?? 0)) return json({})
    const cluster = { ...before, doubling: { ...before.doubling, percent, waitsFor } }
    storeCluster(keyspace, cluster.doubling.phase === 'preparing' ? withChildIds(keyspace, cluster) : cluster)
    return json({})
  },
)

const holdShape = { doublings: id, split: optional(value => Array.isArray(value) && value.every(id)) }

/** Returns the number of the hold, or 0 if the shards cannot be held now. */
const hold = define<HoldRequest>('META.DOUBLING.HOLD', holdShape, (keyspace, { doublings, split = [] }) => {
  const cluster = loadCluster(keyspace)
  if (cluster.doubling?.phase !== 'preparing' || doublings !== (cluster.doublings ?? 0))
    return json({ hold: 0 })
  // The children get their members from these records, so each record must match its group's configuration until the decision.
  const children = load<ChildIds>(keyspace, childrenKey)!
  // A shard that has split takes no further step of its operation, so the decision can drop the operation.
  const isSettled = (record: ShardRecord, shard: number) =>
    (record.operation === null || split.includes(shard)) &&
    membersOf(record).every(({ replica }) => replica in children)
  if (cluster.restore !== undefined || !loadShards(keyspace, cluster).every(isSettled))
    return json({ hold: 0 })
  if (fenceObstacle(keyspace, 2 * cluster.settings.shardCount, cluster.doubling.isForced) !== null)
    return json({ hold: 0 })
  // The hold's number is a time, because a counter could repeat the numbers that a forced meta shard has lost.
  const lastHold = Math.max((cluster.lastHold ?? 0) + 1, keyspace.nowMs)
  const doubling: DoublingRecord = {
    ...cluster.doubling,
    phase: 'holding',
    percent: 100,
    waitsFor: undefined,
  }
  storeCluster(keyspace, { ...cluster, lastHold, doubling })
  return json({ hold: lastHold })
})

function heldBy(cluster: ClusterRow, hold: number): DoublingRecord | null {
  return cluster.doubling?.phase === 'holding' && cluster.lastHold === hold ? cluster.doubling : null
}

const release = define<HoldStep & { waitsFor: string }>(
  'META.DOUBLING.RELEASE',
  { hold: id, waitsFor: text },
  (keyspace, { hold, waitsFor }) => {
    const cluster = loadCluster(keyspace)
    const doubling = heldBy(cluster, hold)
    if (doubling !== null)
      storeCluster(keyspace, { ...cluster, doubling: { ...doubling, phase: 'preparing', waitsFor } })
    return json({})
  },
)

/** Changes the shard count. The sender has verified that every shard is under this hold and has no piece of a transaction. */
const decide = define<TimedHold>(
  'META.DOUBLING.DECIDE',
  { hold: id, extraMs: optional(id) },
  (keyspace, { hold, extraMs = 0 }) => {
    const cluster = loadCluster(keyspace)
    const doubling = heldBy(cluster, hold)
    if (doubling === null || keyspace.nowMs > hold + holdMsMax + extraMs) return json({ isDecided: false })
    const children = load<ChildIds>(keyspace, childrenKey)!
    for (const [shard, parent] of loadShards(keyspace, cluster).entries())
      for (const half of [0, 1])
        store(keyspace, shardKey(2 * shard + half), childRecord(parent, children, half))
    doublePlacement(keyspace)
    storeCluster(keyspace, {
      ...cluster,
      settings: { ...cluster.settings, shardCount: 2 * cluster.settings.shardCount },
      doublings: (cluster.doublings ?? 0) + 1,
      doubling: { ...doubling, phase: 'splitting' },
    })
    spreadFenceStreams(keyspace, 2 * cluster.settings.shardCount)
    return json({ isDecided: true })
  },
)

function childRecord(parent: ShardRecord, children: ChildIds, half: number): ShardRecord {
  const childOf = ({ node, replica }: Member): Member => ({ node, replica: children[replica]! + half })
  const voters = parent.voters.map(childOf)
  const unfit = membersOf(parent).filter(({ replica }) => parent.unfit.includes(replica))
  return {
    birth: voters[0]!,
    voters,
    learners: parent.learners.map(childOf),
    index: 0,
    operation: null,
    former: [],
    unfit: unfit.map(member => childOf(member).replica),
  }
}

/** Both children inherit a pin and half of the size. The loads and the target are measured and derived again. */
function doublePlacement(keyspace: Keyspace): void {
  const pins = load<PinRecord[]>(keyspace, pinsKey)
    ?.flatMap(pin => [0, 1].map(half => ({ ...pin, shard: 2 * pin.shard + half })))
    .sort((a, b) => a.shard - b.shard)
  if (pins !== undefined) store(keyspace, pinsKey, pins)
  const sizes = load<SizesRecord>(keyspace, sizesKey)
  const shardBytes = sizes?.shardBytes.flatMap(bytes => [Math.ceil(bytes / 2), Math.ceil(bytes / 2)])
  if (sizes !== undefined) store(keyspace, sizesKey, { ...sizes, shardBytes, isAssumed: true })
  keyspace.deleteKey(loadsKey)
  keyspace.deleteKey(targetKey)
}

/** Lets the nodes destroy the parents. The sender has verified that every child has a quorum, so the parents are no longer needed. */
const finish = define<DoublingStep>('META.DOUBLING.FINISH', { doublings: id }, (keyspace, { doublings }) => {
  const before = loadCluster(keyspace)
  if (before.doubling?.phase !== 'splitting' || doublings !== before.doublings) return json({})
  const { targetCount, cause, startedMs } = before.doubling
  const { shardCount } = before.settings
  const took = durationText(keyspace.nowMs - startedMs)
  const message = `the shards doubled from ${shardCount / 2} to ${shardCount} in ${took}`
  appendEvent(keyspace, { kind: 'doubling', message, cause })
  const cluster = ended(keyspace, before)
  storeCluster(keyspace, targetCount > shardCount ? started(keyspace, cluster, before.doubling) : cluster)
  return json({})
})

/** Throws DOUBLING from the hold on, because restores and rewinds rely on the shard count. A preparing doubling waits for the restore. */
export function rejectWhileSwitching({ doubling }: Pick<ClusterRow, 'doubling'>): void {
  if (doubling !== undefined && doubling.phase !== 'preparing') throw new RoundhouseError('DOUBLING', {})
}

export const doublingCommands: readonly Command[] = [
  setCount,
  start,
  report,
  hold,
  release,
  decide,
  finish,
].map(command => ({ ...command, since: featureLevels.doubling }))
