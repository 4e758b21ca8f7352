/**
 * Keeps a batch from being called out of order only because the one before it has not been appended yet. That error is fatal
 * for librdkafka before 2.3 if the earlier batch has timed out, so the later one gets a retriable error instead.
 *
 * This hides no real gap: a batch that is sent again without its predecessor no longer follows an undecided one.
 */

import type { EncodedBatch } from '../../../cluster/node/streams/ports.ts'
import { sequenceCount } from '../../../core/keyspace/streams/producers.ts'
import { errorCodes, expectedFailure, KafkaError } from '../errors.ts'

/** The partitions whose latest batch is remembered. */
const partitionsMax = 10_000

const sequenceErrors: readonly number[] = [
  errorCodes.OUT_OF_ORDER_SEQUENCE_NUMBER,
  errorCodes.UNKNOWN_PRODUCER_ID,
]

/** After these errors, a producer sends the same batch again. */
const retriableErrors: readonly number[] = [
  errorCodes.REQUEST_TIMED_OUT,
  errorCodes.NOT_LEADER_OR_FOLLOWER,
  errorCodes.KAFKA_STORAGE_ERROR,
  errorCodes.UNKNOWN_TOPIC_OR_PARTITION,
]

/** Belongs to one connection. */
export class UndecidedBatches {
  /** By producer and partition: the latest batch, while it is in flight or has failed with a retriable error. */
  private readonly latest = new Map<string, { readonly nextSequence: number }>()

  /** Call it in the order of the requests. `append` learns whether the batch directly follows an undecided one. */
  async run<Result>(batch: EncodedBatch, append: (isBehind: boolean) => Promise<Result>): Promise<Result> {
    if (batch.sequence === null) return await append(false)
    const { latest } = this
    const { producer, epoch, sequence } = batch.sequence
    const name = `${producer}/${epoch}/${batch.partition}/${batch.stream}`
    const isBehind = latest.get(name)?.nextSequence === sequence
    const own = { nextSequence: (sequence + batch.records.count) % sequenceCount }
    latest.set(name, own)
    if (latest.size > partitionsMax) latest.delete(latest.keys().next().value!)
    let isDecided = true
    try {
      return await append(isBehind)
    } catch (error) {
      const code = expectedFailure(error, 'topic')?.errorCode ?? errorCodes.UNKNOWN_SERVER_ERROR
      const isEarly = isBehind && sequenceErrors.includes(code)
      isDecided = !isEarly && !retriableErrors.includes(code)
      if (!isEarly) throw error
      throw new KafkaError('NOT_LEADER_OR_FOLLOWER', 'the previous batch was not appended: send both again')
    } finally {
      if (isDecided && latest.get(name) === own) latest.delete(name)
    }
  }
}
