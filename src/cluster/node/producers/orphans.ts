/**
 * Ends the records and offsets whose transactional ID no longer has their transaction open. They would hold back consumers forever.
 * Only `recover --unsafe` leaves such orphans, because each shard can lose another part of a transaction.
 */

import { type Bytes, fromUtf8 } from '../../../base/lib/bytes.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { endOffsets, getId } from '../../../core/commands/producers/producers.ts'
import { endOperation } from '../../../core/commands/streams/stream-transactions.ts'
import { allPending } from '../../../core/keyspace/groups/kafka/rows.ts'
import { isUnfinished, type TransactionRef } from '../../../core/keyspace/producers/rows.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { peek } from '../routing/own-reads.ts'
import type { ProducerCalls } from './calls.ts'

/** What a transaction has open in one partition or group. */
export interface OpenPart {
  readonly id: string
  readonly transaction: TransactionRef
  readonly end: (isCommit: boolean) => Operation
}

/** Returns the parts that were opened before `beforeMs`, by transactional ID. `key` is any key of the replica's shard. */
export function openParts(replica: Replica, key: Bytes, beforeMs: number): Map<string, OpenPart[]> {
  const found = new Map<string, OpenPart[]>()
  const add = (part: OpenPart) => found.get(part.id)?.push(part) ?? found.set(part.id, [part])
  peek(replica, ({ partitions: { transactions } }) => {
    for (const { stream, partition, first } of transactions.oldestOfEach())
      for (const { id, startedMs, ...transaction } of transactions.list({ stream, partition }, first))
        if (startedMs < beforeMs)
          add({
            id,
            transaction,
            end: isCommit => endOperation({ key, id: stream, partition }, transaction, isCommit),
          })
  })
  for (const [group, { id, transaction, offsets }] of allPending(replica.state))
    if (offsets.every(({ stagedMs }) => stagedMs < beforeMs))
      add({ id, transaction, end: isCommit => endOffsets.operation(group, { transaction, isCommit }) })
  return found
}

/**
 * Ends those of `parts` whose transaction is no longer open according to the row of its transactional ID.
 *
 * This is harmless in a cluster that has lost no entries. The row is read after the parts were listed, so a transaction that the row
 * does not show as open has already been decided. Each of its parts stays locked until that decision is applied to it. The end
 * that is sent here therefore arrives second, and a second end has no effect.
 */
export async function endOrphans(
  calls: ProducerCalls,
  id: string,
  parts: readonly OpenPart[],
): Promise<void> {
  const row = await calls.run(getId, fromUtf8(id), {})
  for (const { transaction, end } of parts) {
    const isLatest =
      row?.transaction?.producer === transaction.producer && row.transaction.number === transaction.number
    if (!isLatest || !isUnfinished(row)) await calls.execute(end(isLatest && row.state === 'CompleteCommit'))
  }
}
