/** The offsets that open Kafka transactions will commit. Each producer has one row in the group (rows.ts). */
import { RoundhouseError } from '../../../../base/errors.ts'
import { fromUtf8 } from '../../../../base/lib/bytes.ts'
import type { Keys } from '../../keys.ts'
import { noteEnded } from '../../producers/ended.ts'
import { transactionalLimits } from '../../producers/rows.ts'
import { producerLock } from '../../streams/producer-lock.ts'
import { type GroupRow, isStart, partitionKey } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import type { EndOffsetsRequest, StageRequest } from './messages.ts'
import { pendingRows } from './rows.ts'

/** Throws GROUP_FULL, TRANSACTIONS_FULL. */
export function stageOffsets(
  { rows, logNowMs }: Keys,
  store: GroupStore,
  name: string,
  shared: GroupRow,
  { id, transaction, order, offsets }: StageRequest,
): void {
  const pending = pendingRows(rows, name)
  const producer = String(transaction.producer)
  const earlier = pending.get(producer)
  // Those of another transaction remain only if its end was lost with a shard.
  const own = earlier?.transaction.number === transaction.number ? earlier.offsets : []
  const byPartition = new Map(own.map(each => [partitionKey(each), each]))
  for (const each of offsets)
    if ((byPartition.get(partitionKey(each))?.order ?? 0) <= order)
      byPartition.set(partitionKey(each), { ...each, order, stagedMs: logNowMs })
  const staged = [...byPartition.values()]
  const { offsetBytesMax: max } = transactionalLimits
  if (fromUtf8(JSON.stringify(staged)).length > max)
    throw new RoundhouseError('TRANSACTIONS_FULL', {
      what: 'bytes of offsets for one group in a transaction',
      max,
    })
  store.requireSpace(shared, staged.filter(each => store.offsetOf(shared, each) === undefined).length)
  pending.put({ id, transaction, offsets: staged }, producer)
}

/** It must not fail, because it may run after the commit point, and the group is not locked. */
export function endOffsets(
  keys: Keys,
  store: GroupStore,
  name: string,
  { transaction, isCommit }: EndOffsetsRequest,
): void {
  keys.onAccess?.(producerLock(transaction.producer))
  noteEnded(keys, transaction)
  const pending = pendingRows(keys.rows, name)
  const producer = String(transaction.producer)
  const staged = pending.get(producer)
  if (staged !== undefined && staged.transaction.number !== transaction.number) return
  pending.delete(producer)
  if (staged === undefined || !isCommit) return
  // Pending offsets are deleted with their group.
  const shared = store.load(name)!
  for (const each of staged.offsets) {
    const current = store.offsetOf(shared, each)
    // As in Kafka, the offset that was sent last counts, not the one whose transaction ends last.
    if (current !== undefined && !isStart(current) && current.committedMs > each.stagedMs) continue
    if (current === undefined) shared.offsets++
    store.writeOffset(shared, each, { ...each, generation: shared.generation, committedMs: each.stagedMs })
  }
  store.save(name, shared)
}
