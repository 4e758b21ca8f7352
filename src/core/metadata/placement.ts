/**
 * An operator's changes to the placement: the replication factor and the pins. These commands only record the intent. The
 * rebalancer then moves replicas by the same operations as for a join or a leave, so they need no safety argument of their own.
 */
import { type PinRole, pinRoles, replicationFactorMax } from '../../base/api/placement.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { amount } from '../../base/lib/plural.ts'
import type { Command } from '../commands/command.ts'
import { Withdrawal } from '../commands/machine/inner-calls.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { defineGuarded } from './late-requests.ts'
import { memberIdsOf, type PinRecord } from './metadata.ts'
import {
  define,
  fits,
  flag,
  id,
  json,
  list,
  load,
  loadCluster,
  loadNodes,
  pinsKey,
  store,
  storeCluster,
  text,
} from './rows.ts'

/** Enough to pin every replica and leader of 1,024 shards at the default factor. All pins share one row. */
export const pinsMax = 4_096

export interface FactorRequest {
  readonly factor: number
  /** Confirms that shards may lose replicas. */
  readonly allowLowering: boolean
  /** Allows a rise above the number of members. */
  readonly allowUnderReplicated: boolean
}

/** Replaces the pins of one shard, unless they are no longer `before`. */
export interface PinsRequest {
  readonly shard: number
  readonly before: readonly ShardPin[]
  readonly after: readonly ShardPin[]
}

export type ShardPin = Omit<PinRecord, 'shard'>

/** A copy of the metadata with this epoch or a later one includes the command. */
export interface Epoch {
  readonly epoch: number
}

export interface PinsResponse extends Epoch {
  readonly isApplied: boolean
}

export function rejection(what: string, why: string): RoundhouseError {
  return new RoundhouseError('PLACEMENT_REJECTED', { what, why })
}

export function checkFactor(factor: number): void {
  if (!Number.isInteger(factor) || factor < 1 || factor > replicationFactorMax)
    throw invalid(`replication factor ${factor}`, `an integer from 1 to ${replicationFactorMax}`)
}

export function pinsOf(pins: readonly PinRecord[], shard: number): ShardPin[] {
  return pins.filter(pin => pin.shard === shard).map(({ nodeId, role }) => ({ nodeId, role }))
}

/** A node can be pinned in both roles. */
export const pinnedNodes = (pins: readonly ShardPin[]) => [...new Set(pins.map(({ nodeId }) => nodeId))]

const loadPins = (keyspace: Keyspace) => load<PinRecord[]>(keyspace, pinsKey) ?? []

/** Called when a node starts to leave. A later node with the same ID must not inherit its pins. */
export function dropPinsOf(keyspace: Keyspace, nodeId: string): void {
  const pins = loadPins(keyspace)
  const others = pins.filter(pin => pin.nodeId !== nodeId)
  if (others.length < pins.length) store(keyspace, pinsKey, others)
}

const setFactor = defineGuarded<FactorRequest>(
  'META.FACTOR',
  () => 'replication factor',
  { factor: id, allowLowering: flag, allowUnderReplicated: flag },
  (keyspace, { factor, allowLowering, allowUnderReplicated }) => {
    checkFactor(factor)
    const cluster = loadCluster(keyspace)
    const current = cluster.settings.replicationFactor
    if (factor === current) return json({ epoch: cluster.epoch })
    const what = `change the replication factor from ${current} to ${factor}`
    const members = memberIdsOf(loadNodes(keyspace)).length
    if (factor < current && !allowLowering)
      throw rejection(what, 'lowering it deletes replicas, so the request must allow lowering')
    if (factor > current && factor > members && !allowUnderReplicated)
      throw rejection(
        what,
        `the cluster has ${amount(members, 'member')}; add nodes first, or pass --allow-under-replicated`,
      )
    const nodesByShard = new Map<number, Set<string>>()
    for (const { shard, nodeId } of loadPins(keyspace))
      nodesByShard.set(shard, (nodesByShard.get(shard) ?? new Set<string>()).add(nodeId))
    for (const [shard, { size }] of nodesByShard)
      if (size > factor) throw rejection(what, `shard ${shard} is pinned to ${size} nodes; unpin it first`)
    const settings = { ...cluster.settings, replicationFactor: factor }
    storeCluster(keyspace, { ...cluster, settings, hasFactorChanged: true })
    return json({ epoch: cluster.epoch + 1 })
  },
)

const shardPins = list(
  fits<ShardPin>({ nodeId: text, role: value => pinRoles.includes(value as PinRole) }),
  replicationFactorMax + 1,
)

function isSame(a: readonly ShardPin[], b: readonly ShardPin[]): boolean {
  return (
    a.length === b.length && a.every(({ nodeId, role }, i) => b[i]!.nodeId === nodeId && b[i]!.role === role)
  )
}

/** The caller has checked the zone rule. If zones change afterward, the placement ignores the pins that break it. */
const setPins = defineGuarded<PinsRequest>(
  'META.PINS',
  () => 'pins',
  { shard: id, before: shardPins, after: shardPins },
  (keyspace, { shard, before, after }) => {
    const cluster = loadCluster(keyspace)
    const { shardCount, replicationFactor } = cluster.settings
    const pins = loadPins(keyspace)
    const current = pinsOf(pins, shard)
    if (isSame(current, after)) return json({ epoch: cluster.epoch, isApplied: true })
    // The sender plans again under the same session, which must not store this reply.
    if (!isSame(current, before)) throw new Withdrawal(json({ epoch: cluster.epoch, isApplied: false }))
    const what = `pin shard ${shard}`
    const nodes = pinnedNodes(after)
    const members = memberIdsOf(loadNodes(keyspace))
    const stranger = nodes.find(node => !members.includes(node))
    if (shard >= shardCount) throw rejection(what, `the cluster has ${amount(shardCount, 'shard')}`)
    if (stranger !== undefined) throw rejection(what, `${stranger} is not a member`)
    if (nodes.length > replicationFactor)
      throw rejection(what, `it has at most ${amount(replicationFactor, 'replica')}`)
    const others = pins.filter(pin => pin.shard !== shard)
    if (others.length + after.length > pinsMax)
      throw rejection(what, `a cluster has at most ${amount(pinsMax, 'pin')}; unpin other shards first`)
    const all = [...others, ...after.map(({ nodeId, role }) => ({ shard, nodeId, role }))]
    store(
      keyspace,
      pinsKey,
      all.sort((a, b) => a.shard - b.shard),
    )
    storeCluster(keyspace, cluster)
    return json({ epoch: cluster.epoch + 1, isApplied: true })
  },
)

/** Removes the pins of one shard, or of all. */
const unpin = defineGuarded<{ shard: number | null }>(
  'META.UNPIN',
  () => 'pins',
  { shard: value => value === null || id(value) },
  (keyspace, { shard }) => {
    const cluster = loadCluster(keyspace)
    const pins = loadPins(keyspace)
    const kept = shard === null ? [] : pins.filter(pin => pin.shard !== shard)
    if (kept.length === pins.length) return json({ epoch: cluster.epoch })
    store(keyspace, pinsKey, kept)
    storeCluster(keyspace, cluster)
    return json({ epoch: cluster.epoch + 1 })
  },
)

/** A linearizable read, by which a node learns how far its copy must catch up. */
const findEpoch = define<object>(
  'META.EPOCH',
  {},
  keyspace => json({ epoch: loadCluster(keyspace).epoch }),
  'read',
)

export const placementCommands: readonly Command[] = [setFactor, setPins, unpin, findEpoch]
