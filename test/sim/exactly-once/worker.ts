/**
 * One instance of a consume-transform-produce application, which owns an input partition. It runs until a call fails. Nothing
 * stops it when its successor starts, so it is then a zombie.
 */
import { type ErrorCode, hasCode } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import type { Producer } from '../../../src/cluster/node/producers/ports.ts'
import type { EncodedBatch } from '../../../src/cluster/node/streams/ports.ts'
import { encodeRecords } from '../../../src/core/keyspace/streams/record.ts'
import type { PartitionLocation } from '../../../src/core/metadata/partition-slots.ts'
import { compressed, paddingHeaders } from '../compression.ts'
import { eraOf, group, partitionCounts, type Transaction, textOf } from './model.ts'
import { isExcused, NoResponse, type Scene, timeoutMs } from './scene.ts'

export const transactionMs = 2_000
/** The worker of this input partition keeps a transaction open throughout a restore, and has a longer timeout for that. */
export const straddling = { source: 2, transactionMs: 6_000 } as const
const inputsMax = 4
const fencedCodes: readonly ErrorCode[] = [
  'TRANSACTION_FENCED',
  'TRANSACTION_ENDED',
  'TRANSACTION_STATE',
  'PRODUCER_FENCED',
]

export class Worker {
  private readonly scene: Scene
  private readonly source: number
  private producer!: Producer
  private readonly sequences = new Map<string, number>()
  /** A request without a response could act on the next transaction of this epoch (KAFKA-17754), so there is none. */
  private isLast = false
  /** Where the records of the current transaction start. */
  private written: (readonly [PartitionLocation, offset: number])[] = []

  constructor(scene: Scene, source: number) {
    this.scene = scene
    this.source = source
  }

  async run(): Promise<void> {
    const { scene } = this
    try {
      const request = {
        id: `worker-${this.source}`,
        timeoutMs: this.source === straddling.source ? straddling.transactionMs : transactionMs,
      }
      this.producer = await scene.retried(node => node.producers.init(request))
      while (!this.isLast) await this.transact()
    } catch (error) {
      if (hasCode(error, ...fencedCodes)) scene.cluster.coverage.see('zombieFenced')
      else if (!isExcused(error)) throw error
    }
  }

  private call<Result>(call: (node: Node) => Promise<Result>): Promise<Result> {
    return this.scene.retried(call, error => {
      this.isLast ||= error instanceof NoResponse
    })
  }

  private async think(): Promise<void> {
    const { scene } = this
    await scene.pause(scene.random.below(scene.chance(0.005) ? 2 * transactionMs : 30))
  }

  private async transact(): Promise<void> {
    const { scene, source, producer } = this
    const table = await this.add('table', 0)
    const input = await scene.retried(node => node.streams.find('input', source))
    const position = (await scene.offsets(input.id)).find(({ partition }) => partition === source)
    const from = Math.max(0, position?.offset ?? 0)
    const count = Math.min((await scene.read(input, from)).size, 1 + scene.random.below(inputsMax))
    // A restore makes consumers rejoin, so no transaction that starts after it has a position from before it.
    if (count === 0 || eraOf(input.id) !== eraOf(table.id)) {
      this.isLast = true
      return
    }
    const transaction = scene.model.begin({ era: eraOf(input.id), source, from, to: from + count })
    this.written = []
    await this.produce(table, [textOf(transaction, transaction.to)])
    const positions = Array.from({ length: count }, (_, i) => from + i)
    for (let partition = 0; partition < partitionCounts.output; partition++) {
      const texts = positions
        .filter(each => each % partitionCounts.output === partition)
        .map(each => textOf(transaction, each))
      if (texts.length === 0) continue
      const location = await this.add('output', partition)
      if (scene.chance(0.04)) return await this.abortBefore(this.batchOf(location, texts))
      for (const some of scene.chance(0.5) ? [texts] : texts.map(text => [text]))
        await this.produce(location, some)
    }
    // Its records then go with the old streams, and its offset is for the new ones.
    if (source === straddling.source) await scene.restored
    await this.stageOffset(transaction)
    await this.think()
    // In the end, every worker dies in the middle of a transaction.
    if (!scene.isRunning) this.isLast = true
    else if (scene.chance(0.2)) await this.call(node => node.producers.end(producer, 'abort'))
    else await this.commit(transaction, input)
  }

  /** Like a Kafka client, it knows a topic only by its name. */
  private async add(stream: string, partition: number): Promise<PartitionLocation> {
    await this.think()
    const location = await this.scene.find(stream, partition)
    await this.call(node => node.producers.add(this.producer, { partitions: [location] }))
    return location
  }

  private batchOf({ stream, id, partition }: PartitionLocation, texts: readonly string[]): EncodedBatch {
    const { producerId: producer, epoch } = this.producer
    const sequence = this.sequences.get(`${id}/${partition}`) ?? 0
    this.sequences.set(`${id}/${partition}`, sequence + texts.length)
    const isCompressed = this.scene.chance(0.3)
    const rest = { key: fromUtf8(String(this.source)), headers: isCompressed ? paddingHeaders : [], type: 0 }
    const records = encodeRecords(texts.map(text => ({ ...rest, value: fromUtf8(text) })))
    return {
      stream,
      streamId: id,
      partition,
      records: isCompressed ? compressed(records) : records,
      hasKeys: true,
      sequence: { producer, epoch, sequence },
      timeoutMs,
    }
  }

  private async admitted({ producers }: Node, batch: EncodedBatch): Promise<EncodedBatch> {
    const admission = await producers.admit(this.producer)
    return { ...batch, transaction: admission(batch.streamId, batch.partition) }
  }

  private async produce(location: PartitionLocation, texts: readonly string[]): Promise<void> {
    const batch = this.batchOf(location, texts)
    const send = () => this.call(async node => node.streams.produceEncoded(await this.admitted(node, batch)))
    this.written.push([location, (await send()).offset])
    // The response was lost.
    if (this.scene.chance(0.1)) await send()
  }

  /** The batch has passed the coordinator's check, and reaches its partition after the abort, or even after the timeout. */
  private async abortBefore(late: EncodedBatch): Promise<void> {
    const { scene, producer } = this
    this.isLast = true
    const batch = await this.call(node => this.admitted(node, late))
    let isAborted = false
    scene.spawn(async () => {
      await scene.pause(scene.random.below(scene.chance(0.7) ? 300 : 3 * transactionMs))
      const isLate = isAborted
      try {
        await scene.once(node => node.streams.produceEncoded(batch))
        if (isLate) scene.report('a batch was appended after the abort of its transaction')
      } catch (error) {
        if (hasCode(error, 'TRANSACTION_ENDED')) scene.cluster.coverage.see('lateBatchRejected')
      }
    })
    await this.call(node => node.producers.end(producer, 'abort'))
    isAborted = true
  }

  private async stageOffset({ source, to }: Transaction): Promise<void> {
    const { scene, producer } = this
    await this.think()
    await this.call(node => node.producers.add(producer, { groups: [group] }))
    const { id: stream } = await scene.find('input', source)
    const offsets = [{ stream, partition: source, offset: to, metadata: '' }]
    const request = { member: '', instance: null, generation: -1, offsets }
    const outcome = await this.call(node => node.producers.stageOffsets(producer, group, request))
    if (outcome.kind !== 'done') scene.report(`the group rejects offsets: ${JSON.stringify(outcome)}`)
  }

  private async commit(transaction: Transaction, input: PartitionLocation): Promise<void> {
    const { scene, producer } = this
    transaction.state = 'requested'
    const send = () => this.call(node => node.producers.end(producer, 'commit'))
    await send()
    transaction.state = 'committed'
    scene.cluster.coverage.see('kafkaTransactionCommitted')
    const [offsets] = await Promise.all([
      scene.offsets(input.id),
      ...this.written.map(async ([location, offset]) => {
        const open = await scene.retried(node => node.streams.openTransactions(location))
        if (open.some(({ first }) => first === offset))
          scene.report(`transaction ${transaction.serial} is acknowledged, but open in ${location.stream}`)
      }),
    ])
    const offset = offsets.find(({ partition }) => partition === this.source)?.offset ?? 0
    // The offsets of a replaced stream are removed.
    if (
      offset < transaction.to &&
      (await scene.retried(node => node.streams.current('input'))).id === input.id
    )
      scene.report(
        `transaction ${transaction.serial} is acknowledged up to ${transaction.to}, but the group is at ${offset}`,
      )
    if (scene.chance(0.1)) await send()
  }
}
