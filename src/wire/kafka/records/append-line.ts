/** The batches that one connection produces. They start in the order of their requests, and then run concurrently. */
import type { Clock } from '../../../base/lib/clock.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { type TurnBudget, turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Admission } from '../../../cluster/node/producers/ports.ts'
import { kafkaLimits } from '../../../cluster/node/streams/batch.ts'
import type { EncodedBatch } from '../../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../../cluster/node/streams/streams.ts'
import { usesAppendTime } from '../../../core/metadata/topic-configs.ts'
import type { ClientConnection } from '../api.ts'
import { incrementBytes } from '../codec/schema.ts'
import { expand } from '../memory-lines.ts'
import { compressionOf, type DecodeOptions, decodeBatch } from './decode-batch.ts'
import type { ResolvedTopic } from './partitions.ts'
import { ProducerStarts } from './producer-starts.ts'
import { applyTopicRules, type RuledTopic } from './topic-rules.ts'
import { UndecidedBatches } from './undecided-batches.ts'

type Connection = Pick<
  ClientConnection,
  'order' | 'charge' | 'isOverBudget' | 'newTrace' | 'rejectIfAbandoned'
>
type Target = Pick<EncodedBatch, 'partition' | 'timeoutMs' | 'signal'>
type Appended = Awaited<ReturnType<StreamService['produceEncoded']>>

const workName = 'a Kafka batch'

export class AppendLine {
  private readonly connection: Connection
  private readonly clock: Clock
  private readonly turns: TurnBudget
  /** Resolves when every earlier batch has started or failed. */
  private started: Promise<void> = Promise.resolve()
  /** The size of the converted batches in flight. */
  private bytes = 0
  private released: Deferred<void> | null = null
  private readonly starts = new ProducerStarts()
  private readonly undecided = new UndecidedBatches()

  constructor(connection: Connection, clock: Clock) {
    this.clock = clock
    this.turns = turnBudgetOf(clock)
    this.connection = connection
  }

  /** `resolveTopic` runs when it is the batch's turn. The result has a time only if the topic uses `LogAppendTime`. */
  append(
    streams: StreamService,
    resolveTopic: () => ResolvedTopic | Promise<ResolvedTopic>,
    target: Target,
    batch: Buffer,
    admitting: Promise<Admission> | null = null,
  ): Promise<Appended> {
    return new Promise((resolve, reject) => {
      let resolved: string | null = null
      const start = async () => {
        const admission = admitting && (await admitting)
        await this.ready()
        const { stream, id } = await resolveTopic()
        resolved = stream
        // The configs of a topic that another node has just created must apply to its first batch too. If the lookup
        // fails, so does the append.
        if (streams.known(stream) === undefined) await streams.find(stream, 0).catch(() => {})
        const topic: RuledTopic = streams.known(stream) ?? { name: stream }
        const rules = applyTopicRules(batch, topic, this.clock.wall())
        const options = { rules, keepsCompression: streams.keepsCompression(stream) }
        const converted = await this.whenItFits(batch, () => convert(streams, stream, batch, options))
        const confirming = target.signal && this.connection.rejectIfAbandoned()
        if (confirming !== undefined) await confirming
        const trace = this.connection.newTrace()
        const { order } = this.connection
        this.run(streams, { stream, streamId: id, order, trace, ...target, ...converted }, admission).then(
          appended =>
            resolve(usesAppendTime(topic) ? appended : { offset: appended.offset, start: appended.start }),
          reject,
        )
      }
      this.started = this.started.then(start).catch(error => {
        if (resolved !== null)
          this.starts.noteRejected({ stream: resolved, partition: target.partition }, batch)
        reject(error)
      })
    })
  }

  private async ready(): Promise<void> {
    // A small request can expand a lot.
    while (this.bytes > 0 && this.connection.isOverBudget) {
      this.released = deferred<void>()
      await this.released.promise
    }
    // One socket read can hold hundreds of batches that each take milliseconds to decompress.
    if (this.turns.isSpent) await this.turns.pause(workName)
  }

  private whenItFits<Result>(batch: Buffer, start: () => Pausable<Result>): Result | Promise<Result> {
    // The request budget already counts an uncompressed batch.
    if (compressionOf(batch) === 0) return this.turns.run(workName, start())
    const isShort = batch.length <= incrementBytes
    return expand(this.clock, { name: workName, bytes: kafkaLimits.batchBytesMax, isShort, start })
  }

  private async run(
    streams: StreamService,
    batch: EncodedBatch,
    admission: Admission | null,
  ): Promise<Appended> {
    const { length } = batch.records.bytes
    const target = admission === null ? streams : inTransaction(streams, admission)
    this.charge(length)
    try {
      const appended = await this.undecided.run(batch, isBehind =>
        target.produceEncoded(batch).catch(error => this.starts.recover(target, batch, error, isBehind)),
      )
      this.starts.noteSuccess(batch)
      return appended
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

function* convert(streams: StreamService, stream: string, batch: Buffer, options: DecodeOptions) {
  const decoded = yield* decodeBatch(batch, options)
  // The streams would compress it without a pause, to keep its place among the later batches.
  const compressing = streams.compressing(stream, decoded.records)
  return compressing === null ? decoded : { ...decoded, records: yield* compressing, isFinal: true }
}

/** Appends to the very stream that was added to the transaction, because the end would not reach another of the same name. */
function inTransaction(
  streams: StreamService,
  admission: Admission,
): Pick<StreamService, 'produceEncoded' | 'known'> {
  return {
    known: stream => streams.known(stream),
    async produceEncoded(batch) {
      const { stream, partition } = batch
      const streamId = batch.streamId || (streams.known(stream) ?? (await streams.find(stream, partition))).id
      return streams.produceEncoded({ ...batch, streamId, transaction: admission(streamId, partition) })
    },
  }
}
