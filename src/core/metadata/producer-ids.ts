import { fromUtf8 } from '../../base/lib/bytes.ts'
import type { Command } from '../commands/command.ts'
import { producerIdsPerMs } from '../keyspace/streams/producers.ts'
import { define, json, load, store } from './rows.ts'

const lastIdKey = fromUtf8('producer')

/**
 * Returns the ID for a new idempotent producer. Two producers with one ID would lose records as duplicates, so IDs come
 * from one counter. The counter keeps up with the clock, which gives each ID its creation time. The metadata's epoch stays
 * as it is, because no node needs a copy of the counter.
 */
export const newProducerId: Command = define<object>('META.PRODUCER.ID', {}, keyspace => {
  const id = Math.max((load<number>(keyspace, lastIdKey) ?? 0) + 1, keyspace.nowMs * producerIdsPerMs)
  store(keyspace, lastIdKey, id)
  return json(id)
})
