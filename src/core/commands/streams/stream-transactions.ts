/** A partition's part in Kafka transactions. Their appends are in stream-produce.ts. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import { fromLatin1, fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { producerLock } from '../../keyspace/streams/producer-lock.ts'
import {
  type EndedTransaction,
  TransactionalProducers,
} from '../../keyspace/streams/transactional-producers.ts'
import { read, write } from '../command.ts'
import { done } from '../shared/replies.ts'
import { amountOf, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'

const shared = { isInternal: true, isRouted: true } as const

/** Other producers append between PREPARE and FINISH, so the reply must not depend on the partition. */
export const streamEnd = write({
  name: 'STREAM.END',
  summary: "Commits or aborts a producer's transaction in a partition, and rejects its later batches",
  usage: `${partitionUsage} producer number deadline commit|abort`,
  ...shared,
  isIdempotent: true,
  frees: true,
  lockOf: args => producerLock(amountOf(args[3]!, 'producer')),
  run({ keys, partitions, producers }, args) {
    const ended = {
      producer: amountOf(args[3]!, 'producer'),
      number: amountOf(args[4]!, 'transaction'),
      deadlineMs: amountOf(args[5]!, 'time'),
    }
    const isCommit = toLatin1(args[6]!) === 'commit'
    new TransactionalProducers(keys, partitions, producers).end(partitionOf(args), ended, isCommit)
    return done
  },
})

export function endOperation(
  { key, id, partition }: { readonly key: Bytes; readonly id: number; readonly partition: number },
  { producer, number, deadlineMs }: EndedTransaction,
  isCommit: boolean,
): { readonly command: string; readonly args: readonly Bytes[] } {
  const rest = [id, partition, producer, number, deadlineMs, isCommit ? 'commit' : 'abort']
  return { command: streamEnd.name, args: [key, ...rest.map(each => fromLatin1(String(each)))] }
}

export const streamOpen = read({
  name: 'STREAM.OPEN',
  summary: 'Returns the oldest open transactions of a partition, each as JSON',
  usage: `${partitionUsage} count`,
  ...shared,
  mayBeAtomic: false,
  run({ partitions }, args) {
    const id = partitionOf(args)
    const state = partitions.find(id)?.transactions ?? null
    const open =
      state === null ? [] : partitions.transactions.list(id, state.firstOpen, amountOf(args[3]!, 'count', 1))
    return { kind: 'list', items: open.map(each => ({ value: fromUtf8(JSON.stringify(each)) })) }
  },
})
