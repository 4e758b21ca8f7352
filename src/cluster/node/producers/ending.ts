/** Ends a Kafka transaction by one transaction across shards, so that it needs no recovery, barrier or archiving of its own. */
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { hasCode, notReady, type RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8 } from '../../../base/lib/bytes.ts'
import {
  awaitEnd,
  endOffsets,
  endTransaction,
  fenceProducer,
  getId,
} from '../../../core/commands/producers/producers.ts'
import { endOperation } from '../../../core/commands/streams/stream-transactions.ts'
import type { FenceRequest } from '../../../core/keyspace/producers/requests.ts'
import type { Transaction, TransactionalId, TransactionRef } from '../../../core/keyspace/producers/rows.ts'
import { keyOfSlot, type ProducerCalls } from './calls.ts'

/** A request fails with `contended` if its ID changes this often between its read and its write. */
export const attemptsMax = 5

export const contended = (): RoundhouseError => notReady('other requests keep changing the transactional ID')

export const refOf = ({ producer, number, deadlineMs }: TransactionRef): TransactionRef => ({
  producer,
  number,
  deadlineMs,
})

/** Ends the row's unfinished transaction. Returns false, and changes nothing, if the row has changed. */
export async function tryEnd(
  calls: ProducerCalls,
  id: Bytes,
  row: TransactionalId,
  isCommit: boolean,
): Promise<boolean> {
  const { producerId, version } = row
  const { partitions, groups } = row.transaction!
  const transaction = refOf(row.transaction!)
  // The row keeps one partition per shard, because a repeated request only needs to wait for those shards. That remains enough after a
  // doubling, which waits until every shard has applied the end.
  const keptOf = (shardCount: number) => [
    ...new Map(partitions.map(each => [shardOfSlot(each[2], shardCount), each])).values(),
  ]
  const operations = (shardCount: number) => [
    endTransaction.operation(id, { producerId, version, isCommit, kept: keptOf(shardCount) }),
    ...partitions.map(([stream, partition, slot]) =>
      endOperation({ key: keyOfSlot(slot), id: stream, partition }, transaction, isCommit),
    ),
    ...groups.map(group => endOffsets.operation(fromUtf8(group), { transaction, isCommit })),
  ]
  try {
    await calls.atomically(id, operations)
    return true
  } catch (error) {
    if (hasCode(error, 'CONDITION_NOT_MET')) return false
    throw error
  }
}

/**
 * Waits until every shard has applied the end of a transaction. The transaction must be past its commit point, from which each shard has
 * either applied the end or locked the producer until it does. Readers therefore never have to wait for these locks.
 */
export async function awaitEnded(calls: ProducerCalls, id: Bytes, ended: Transaction): Promise<void> {
  const { shardCount } = calls.sharding()
  const slots = [
    ...ended.partitions.map(([, , slot]) => slot),
    ...ended.groups.map(group => slotOf(fromUtf8(group))),
  ]
  const byShard = new Map(slots.map(slot => [shardOfSlot(slot, shardCount), slot]))
  const own = shardOfSlot(slotOf(id), shardCount)
  const transaction = refOf(ended)
  await Promise.all([
    ...Array.from(byShard.values(), slot => calls.run(awaitEnd, keyOfSlot(slot), { transaction })),
    !byShard.has(own) && calls.run(getId, id, {}),
  ])
}

/** Aborts the row's transaction if its producer is fenced, and waits until its end is visible. The row must not be Ongoing. */
export async function settle(calls: ProducerCalls, id: Bytes, first: TransactionalId): Promise<void> {
  let row: TransactionalId | null = first
  for (let attempt = 1; row?.state === 'PrepareAbort' && !(await tryEnd(calls, id, row, false)); attempt++) {
    if (attempt === attemptsMax) throw contended()
    row = await calls.run(getId, id, {})
  }
  if (first.transaction !== null) await awaitEnded(calls, id, first.transaction)
}

/** Returns false if the transaction has already ended. The fence comes first, so that a busy producer cannot delay the abort. */
export async function fenceAndAbort(
  calls: ProducerCalls,
  id: Bytes,
  { producer, number, isTimeout }: FenceRequest,
): Promise<boolean> {
  const row = await calls.run(fenceProducer, id, { producer, number, isTimeout })
  if (row !== null) await settle(calls, id, row)
  return row !== null
}
