/**
 * Decides where an idempotent producer may start in a partition that does not know it. Usually that is sequence 0, so that a
 * failed first batch cannot be skipped.
 *
 * A producer that is older than the stream may have sent its earlier batches to one that was since restored or re-created. It
 * *resumes* at its next sequence, as in Kafka, because UNKNOWN_PRODUCER_ID is fatal for kafkajs, and for librdkafka after a retry.
 * A connection delivers batches in order, so only a batch that no failed, undecided or resuming one precedes may resume.
 */
import { hasCode } from '../../../base/errors.ts'
import type { EncodedBatch } from '../../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../../cluster/node/streams/streams.ts'
import { producerCreatedMs } from '../../../core/keyspace/streams/producers.ts'
import { KafkaError } from '../errors.ts'
import { sequenceOf } from './decode-batch.ts'

/** The partitions whose failed batch is remembered. */
const failedMax = 10_000

type Streams = Pick<StreamService, 'produceEncoded' | 'known'>
type Named = Pick<EncodedBatch, 'stream' | 'partition' | 'sequence'>
type Appended = Awaited<ReturnType<StreamService['produceEncoded']>>

/** Belongs to one connection. */
export class ProducerStarts {
  /** By partition: the sequence of the earliest batch that has failed since the last success. */
  private readonly failed = new Map<string, number>()
  private readonly resuming = new Map<string, Promise<unknown>>()

  noteSuccess(batch: EncodedBatch): void {
    if (this.failed.size > 0) this.failed.delete(nameOf(batch))
  }

  /** Notes a batch that failed before it was decoded. Java's client splits one that is too large, and sends it again. */
  noteRejected(target: Omit<Named, 'sequence'>, batch: Buffer): void {
    try {
      const sequence = sequenceOf(batch)
      if (sequence !== null) this.noteFailure(nameOf({ ...target, sequence }), sequence.sequence)
    } catch {
      // Its header is invalid too, so it belongs to no producer.
    }
  }

  /** Appends a failed batch after all if its producer may resume. Otherwise it throws the error that the producer must get. */
  async recover(streams: Streams, batch: EncodedBatch, error: unknown, isBehind: boolean): Promise<Appended> {
    if (hasCode(error, 'INVALID_ARGUMENT'))
      return this.recover(streams, batch, new KafkaError('INVALID_RECORD', error.message), isBehind)
    if (batch.sequence === null) throw error
    const name = nameOf(batch)
    const { producer, sequence } = batch.sequence
    const isUnknown = hasCode(error, 'PRODUCER_UNKNOWN', 'PRODUCER_FORGOTTEN')
    const isOlder = producerCreatedMs(producer) <= (streams.known(batch.stream)?.createdMs ?? 0)
    const earlier = this.resuming.get(name)
    const isFirst = sequence <= (this.failed.get(name) ?? sequence)
    if (isUnknown && isOlder && isFirst && (!isBehind || earlier !== undefined)) {
      if (earlier !== undefined) return earlier.then(() => streams.produceEncoded(batch))
      const resumed = streams.produceEncoded({ ...batch, sequence: { ...batch.sequence, resumes: true } })
      this.resuming.set(
        name,
        resumed.catch(() => {}),
      )
      try {
        return await resumed
      } catch (cause) {
        this.noteFailure(name, sequence)
        throw cause
      } finally {
        this.resuming.delete(name)
      }
    }
    this.noteFailure(name, sequence)
    // With this code, the producer repeats its batches in order instead of starting over.
    if (isUnknown && (isOlder || this.failed.get(name) === 0))
      throw new KafkaError('OUT_OF_ORDER_SEQUENCE_NUMBER', error.message)
    throw error
  }

  private noteFailure(name: string, sequence: number): void {
    if (this.failed.size < failedMax)
      this.failed.set(name, Math.min(sequence, this.failed.get(name) ?? sequence))
  }
}

const nameOf = ({ partition, stream, sequence }: Named) => `${sequence?.producer}/${partition}/${stream}`
