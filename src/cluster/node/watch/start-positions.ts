/** Determines where in each shard a new watch starts. */

import { slotsOfShard, tagOfSlot } from '../../../base/api/slot.ts'
import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { writeKeyCursor } from '../../../core/commands/shared/cursor.ts'
import type { Target } from '../../../core/keyspace/watch/changes.ts'
import type { Host } from '../../shard/loop/host.ts'
import { type OwnCalls, runCommand } from '../ports.ts'
import { requireSharding } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { WatchOptions } from './ports.ts'
import { cursorFrom, positionsUnder, shardsOf } from './target.ts'

export interface StartPositionsOptions extends OwnCalls, Pick<NodeContext, 'clock' | 'sharding'> {
  readonly host: Pick<Host, 'readable'>
}

export const positionLimits = {
  /** The number of shards whose position is queried concurrently. */
  positionReadsMax: 32,
  /** How long a lenient watch waits for a shard's position. */
  lenientMs: 1_000,
  /** How long a new watch waits for a transaction that has locked one of its keys. */
  lockWaitMs: 1_000,
} as const

/** Returns the first cursor of a watch. `slot` is that of `slotOfWatch`. */
export async function startPositions(
  node: StartPositionsOptions,
  options: WatchOptions,
  target: Target,
  slot: number | null,
): Promise<Map<number, number>> {
  const { from, signal, isLenient, database = 0 } = options
  const sharding = requireSharding(node)
  const { shardCount } = sharding
  const isOtherDatabase = database !== 0 && database !== 'all'
  if (from === null)
    return current(node, shardsOf(slot, shardCount), signal, isLenient, isOtherDatabase ? null : target)
  // The cursor may be from a node that has learned of a doubling before this node. A read returns only after that doubling.
  if (typeof from !== 'number' && [...from.keys()].some(shard => shard >= shardCount))
    await current(node, [0], signal)
  const cursor = cursorFrom(from, slot, sharding)
  await check(node, positionsUnder(cursor, slot, shardCount), signal)
  return cursor
}

/**
 * The position of each shard after every write acknowledged before this call. In lenient mode, a shard that does not
 * respond gets the position of the local replica, or -1.
 *
 * An acknowledged transaction may not have been applied here yet. Only those that write to `target` are waited for, and
 * only briefly. A transaction that is stuck is reported as a change when it finishes.
 */
async function current(
  node: StartPositionsOptions,
  shards: readonly number[],
  signal?: AbortSignal,
  isLenient = false,
  target: Target | null = null,
): Promise<Map<number, number>> {
  const timeoutMs = isLenient ? positionLimits.lenientMs : node.timeoutMsMax
  const positions = new Map<number, number>()
  const { shardCount } = requireSharding(node)
  const { clock, host } = node
  await inParallel(shards.toReversed(), positionLimits.positionReadsMax, async shard => {
    const deadline = clock.now() + timeoutMs
    const read = ([command, ...words]: Words, timeoutMs: number) =>
      runCommand(node, command, words, { shard, timeoutMs, signal })
    const withoutWaiting = () => read(positionRead(shard, shardCount), Math.max(1, deadline - clock.now()))
    const waitMs = Math.min(positionLimits.lockWaitMs, timeoutMs / 2)
    const request =
      target === null
        ? withoutWaiting()
        : read(positionReadAfter(target, shard), waitMs).catch(withoutWaiting)
    const { revision } = await (isLenient
      ? request.catch(() => ({ revision: host.readable(shard)?.revision ?? -1 }))
      : request)
    positions.set(shard, revision)
  })
  return positions
}

/**
 * Rejects a position that the shard has not reached. It comes from another cluster or from lost data, and waiting for it
 * would skip every change before it.
 */
async function check(
  node: StartPositionsOptions,
  positions: Map<number, number>,
  signal?: AbortSignal,
): Promise<void> {
  const unknown = [...positions].filter(([shard, position]) => {
    const replica = node.host.readable(shard)
    return replica === null || replica.revision < position
  })
  const shards = unknown.map(([shard]) => shard)
  const now = await current(node, shards, signal)
  for (const [shard, position] of unknown) {
    const end = now.get(shard)!
    if (position > end)
      throw invalid(
        `cursor: ${position} of shard ${shard}`,
        `at most ${end}, the shard's current position; this cursor is from another cluster`,
      )
  }
}

/** A linearizable read whose only purpose is the revision that comes with the reply. */
type Words = readonly [command: string, ...args: (Bytes | string)[]]

/** Waits for no transaction, because it reads a key that belongs to another shard and is never locked here. */
function positionRead(shard: number, shardCount: number): Words {
  return ['EXISTS', tagOfSlot(slotsOfShard((shard + 1) % shardCount, shardCount).from)]
}

/** Waits for the transactions that are about to write a key of the target, which may have been acknowledged already. */
function positionReadAfter(target: Target, shard: number): Words {
  if (target.kind === 'key') return ['EXISTS', fromLatin1(target.key)]
  const pattern = fromLatin1(`${target.prefix.replace(/[\\*?[]/g, '\\$&')}*`)
  return ['SCAN', writeKeyCursor({ shard, after: null }), 'MATCH', pattern, 'COUNT', '1']
}
