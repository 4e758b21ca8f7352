/** The batches that one connection produces. They start in the order of their requests, and then run concurrently. */
import { setImmediate } from 'node:timers/promises'
import { hasCode } from '../../../errors.ts'
import { producerCreatedMs } from '../../../keyspace/streams/producers.ts'
import type { Clock } from '../../../lib/clock.ts'
import { type Deferred, deferred } from '../../../lib/deferred.ts'
import { usesAppendTime } from '../../../metadata/topic-configs.ts'
import type { EncodedBatch, StreamService } from '../../../node/streams/ports.ts'
import type { ClientConnection } from '../api.ts'
import { KafkaError } from '../errors.ts'
import { compressionOf, decodeBatch } from './decode-batch.ts'
import type { ResolvedTopic } from './partitions.ts'
import { applyTopicRules, type RuledTopic } from './topic-rules.ts'

/** The partitions whose failed first batch is remembered. */
const failedMax = 10_000

type Connection = Pick<ClientConnection, 'order' | 'charge' | 'isOverBudget' | 'newTrace'>
type Target = Pick<EncodedBatch, 'partition' | 'timeoutMs' | 'signal'>
type Appended = Awaited<ReturnType<StreamService['produceEncoded']>>

export class AppendLine {
  private readonly connection: Connection
  private readonly clock: Clock
  /** Resolves when every earlier batch has started or failed. */
  private started: Promise<void> = Promise.resolve()
  /** The size of the converted batches in flight. */
  private bytes = 0
  private released: Deferred<void> | null = null
  /** The partitions where the batch with sequence 0 has failed, and none has succeeded since. */
  private readonly failed = new Set<string>()

  constructor(connection: Connection, clock: Clock) {
    this.clock = clock
    this.connection = connection
  }

  /** `resolveTopic` runs when it is the batch's turn. The result has a time only if the topic uses `LogAppendTime`. */
  append(
    streams: StreamService,
    resolveTopic: () => ResolvedTopic | Promise<ResolvedTopic>,
    target: Target,
    batch: Buffer,
  ): Promise<Appended> {
    return new Promise((resolve, reject) => {
      const start = async () => {
        await this.ready(batch)
        const { stream, id } = await resolveTopic()
        // The configs of a topic that another node has just created must apply to its first batch too. If the lookup
        // fails, so does the append.
        if (streams.known(stream) === undefined) await streams.find(stream, 0).catch(() => {})
        const topic: RuledTopic = streams.known(stream) ?? { name: stream }
        const rules = applyTopicRules(batch, topic, this.clock.wall())
        // The client sends the batch again on another connection.
        if (target.signal?.aborted === true)
          throw new KafkaError('REQUEST_TIMED_OUT', 'the connection is closed')
        const decoded = decodeBatch(batch, {
          rules,
          keepsCompression: streams.keepsCompression(stream),
        })
        const trace = this.connection.newTrace()
        this.run(streams, {
          ...target,
          ...decoded,
          stream,
          streamId: id,
          order: this.connection.order,
          trace,
        }).then(
          appended =>
            resolve(usesAppendTime(topic) ? appended : { offset: appended.offset, start: appended.start }),
          reject,
        )
      }
      this.started = this.started.then(start).catch(reject)
    })
  }

  private async ready(batch: Buffer): Promise<void> {
    // A small request can expand a lot.
    while (this.bytes > 0 && this.connection.isOverBudget) {
      this.released = deferred<void>()
      await this.released.promise
    }
    if (compressionOf(batch) === 0) return
    // One socket read can hold hundreds of batches that each take milliseconds to decompress.
    await setImmediate()
  }

  private async run(streams: StreamService, batch: EncodedBatch): Promise<Appended> {
    const name = `${batch.partition}/${batch.stream}`
    const { length } = batch.records.bytes
    this.charge(length)
    try {
      const appended = await streams.produceEncoded(batch)
      this.failed.delete(name)
      return appended
    } catch (error) {
      if (batch.sequence?.sequence === 0 && this.failed.size < failedMax) this.failed.add(name)
      if (hasCode(error, 'PRODUCER_UNKNOWN') && !this.failed.has(name) && isOlderThanStream(streams, batch))
        throw new KafkaError('UNKNOWN_PRODUCER_ID', error.message)
      if (hasCode(error, 'PRODUCER_FORGOTTEN') && this.failed.has(name))
        throw new KafkaError('OUT_OF_ORDER_SEQUENCE_NUMBER', error.message)
      if (hasCode(error, 'INVALID_ARGUMENT')) throw new KafkaError('INVALID_RECORD', error.message)
      throw error
    } finally {
      this.charge(-length)
      this.released?.resolve()
    }
  }

  private charge(bytes: number): void {
    this.bytes += bytes
    this.connection.charge(bytes)
  }
}

/**
 * Such a producer may have sent its earlier batches to a stream that was since re-created or restored. UNKNOWN_PRODUCER_ID
 * makes it start again at sequence 0. If its first batch has failed instead, it must get OUT_OF_ORDER_SEQUENCE_NUMBER,
 * after which it repeats them in order.
 */
function isOlderThanStream(streams: StreamService, { stream, sequence }: EncodedBatch): boolean {
  const createdMs = streams.known(stream)?.createdMs ?? 0
  return sequence !== null && producerCreatedMs(sequence.producer) <= createdMs
}
