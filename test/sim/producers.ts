/**
 * Idempotent producers, as Kafka's clients behave: each keeps up to five batches in flight, and sends all unacknowledged
 * ones again through another node after a failure. Some batches are lost on the way, and some arrive again much later. The
 * partition must hold every acknowledged batch once, at its acknowledged offset, and in order. Every node follows the
 * partition as a fetch session does, and must confirm an end that includes all batches acknowledged before.
 */

import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { hasCode, isTransient } from '../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { CallOrder } from '../../src/cluster/node/routing/call-order.ts'
import type { PartitionWatch, WatchedPartition } from '../../src/cluster/node/streams/ports.ts'
import { producerCreatedMs, producerLimits } from '../../src/core/keyspace/streams/producers.ts'
import { decodeStored, encodeRecords } from '../../src/core/keyspace/streams/record.ts'
import type { Client } from './client.ts'
import { compressed, paddingHeaders, storesBatches } from './compression.ts'
import type { SimCluster } from './sim-cluster.ts'

/** A stream ID that neither the catalog nor another workload uses. */
const partitionArgs = ['once/0', '700', '0']
const inFlightMax = 5
const timeoutMs = 1_000

interface Batch {
  readonly producer: number
  readonly epoch: number
  readonly sequence: number
  readonly count: number
  /** Null until it is acknowledged. */
  offset: number | null
}

interface Producer {
  readonly id: number
  epoch: number
  nextSequence: number
  /** The batches of this epoch from the first unacknowledged one. */
  window: Batch[]
  readonly all: Batch[]
}

const textOf = ({ producer, epoch, sequence }: Batch, i: number) => `${producer} ${epoch} ${sequence + i}`

export class Producers {
  private readonly cluster: SimCluster
  private readonly isTimely: boolean
  private readonly violated: (text: string) => void
  private readonly current = new Map<Client, Producer>()
  private readonly all = new Map<number, Producer>()
  private readonly watches = new WeakMap<Node, readonly [PartitionWatch, WatchedPartition]>()
  private acknowledgedEnd = 0

  constructor(cluster: SimCluster, isTimely: boolean, violated: (text: string) => void) {
    this.cluster = cluster
    this.isTimely = isTimely
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    const { node, clock } = this.cluster.machines[random.below(this.cluster.machines.length)]!
    if (node === null || clock.isPaused) return
    const producer = this.current.get(client)
    if (producer === undefined || random.next() < 0.05) return this.within(this.start(client, node))
    void this.confirm(node).catch((error: Error) => this.failed(error))
    if (random.next() < 0.1) {
      // A client abandons its batches when they time out, and continues in a new epoch.
      producer.epoch++
      producer.nextSequence = 0
      producer.window = []
    }
    this.fill(producer, random)
    const order = new CallOrder()
    const batches = producer.window.filter(() => random.next() < 0.85)
    const late = producer.all[producer.all.length - 1 - random.below(4 * inFlightMax)]
    if (late !== undefined) batches.push(late)
    await this.within(Promise.all(batches.map(batch => this.send(node, order, producer, batch, random))))
  }

  private async confirm(node: Node): Promise<void> {
    const [watch, watched] = this.watches.get(node) ?? this.watch(node)
    const { acknowledgedEnd } = this
    // A connection has one fetch at a time.
    this.watches.delete(node)
    await watch.confirm(timeoutMs)
    if (watched.error !== null || this.watches.has(node)) return watch.close()
    this.watches.set(node, [watch, watched])
    if (watched.end < acknowledgedEnd)
      this.violated(`a watch confirms the end ${watched.end}, after ${acknowledgedEnd} was acknowledged`)
  }

  private watch(node: Node): readonly [PartitionWatch, WatchedPartition] {
    const key = fromUtf8(partitionArgs[0]!)
    const shard = shardOfSlot(slotOf(key), node.context.sharding().shardCount || 1)
    const watch = node.streams.watch()
    return [
      watch,
      watch.add({ stream: 'once', id: Number(partitionArgs[1]), partition: 0, shard, key }, () => {}),
    ]
  }

  /** A process that dies never settles its promises. */
  private async within(work: Promise<unknown>): Promise<void> {
    await Promise.race([work, new Promise<void>(resolve => this.cluster.world.at(timeoutMs + 50, resolve))])
  }

  private async start(client: Client, node: Node): Promise<void> {
    const id = await node.streams.newProducerId().catch((error: Error) => this.failed(error))
    if (id === undefined) return
    if (this.all.has(id)) this.violated(`two producers have the ID ${id}`)
    const producer = { id, epoch: 0, nextSequence: 0, window: [], all: [] }
    this.all.set(id, producer)
    this.current.set(client, producer)
  }

  private fill(producer: Producer, random: Prng): void {
    const { id, epoch, window, all } = producer
    while (window.length > 0 && window[0]!.offset !== null) window.shift()
    for (let left = 1 + random.below(3); left > 0 && window.length < inFlightMax; left--) {
      const batch = {
        producer: id,
        epoch,
        sequence: producer.nextSequence,
        count: 1 + random.below(3),
        offset: null,
      }
      producer.nextSequence += batch.count
      window.push(batch)
      all.push(batch)
    }
  }

  private async send(
    node: Node,
    order: CallOrder,
    producer: Producer,
    batch: Batch,
    random: Prng,
  ): Promise<void> {
    const isCompressed = batch.sequence % 2 === 0 && storesBatches(this.cluster)
    const records = Array.from({ length: batch.count }, (_, i) => ({
      value: fromUtf8(textOf(batch, i)),
      key: null,
      headers: isCompressed ? paddingHeaders : [],
      type: 0,
      producerTimestampMs: batch.sequence,
    }))
    const numbers = [batch.producer, batch.epoch, batch.sequence].map(String)
    const { bytes } = isCompressed ? compressed(encodeRecords(records)) : encodeRecords(records)
    const args = [...partitionArgs.map(fromUtf8), bytes, ...numbers.map(fromUtf8)]
    const isFirst = () => producer.window.find(({ offset }) => offset === null) === batch
    const wasFirst = isFirst()
    const isResponseLost = random.next() < 0.15
    try {
      const { reply } = await execute(node.router, {
        ...plainCall('STREAM.PRODUCE.ONCE', args, timeoutMs),
        order,
      })
      if (reply.kind !== 'list' || isResponseLost) return
      const offset = Number(toUtf8(reply.items[0]!.value!))
      if (batch.offset !== null) this.cluster.coverage.see('batchRepeated')
      if (batch.offset !== null && batch.offset !== offset && this.isTimely)
        this.violated(`the batch ${textOf(batch, 0)} is acknowledged at ${batch.offset} and at ${offset}`)
      batch.offset ??= offset
      this.acknowledgedEnd = Math.max(this.acknowledgedEnd, offset + batch.count)
    } catch (error) {
      if (!hasCode(error, 'PRODUCER_SEQUENCE', 'PRODUCER_UNKNOWN', 'PRODUCER_FORGOTTEN', 'PRODUCER_FENCED'))
        return this.failed(error as Error)
      this.cluster.coverage.see('batchOutOfOrder')
      // A client cannot recover from this. A clock that is years ahead may rightly have expired the producer.
      if (wasFirst && isFirst() && this.isTimely)
        this.violated(`the first unacknowledged batch is rejected: ${error.message}`)
    }
  }

  private failed(error: Error): undefined {
    const isExpected =
      isTransient(error) ||
      hasCode(
        error,
        'LEVEL_TOO_LOW',
        'UNKNOWN_COMMAND',
        'DISK_FULL',
        'NO_SPACE',
        'STORAGE_FAILED',
        'QUARANTINED',
      )
    if (!isExpected) this.violated(`a producer: ${error.stack}`)
  }

  /** After healing, reads the whole partition through this client's node. */
  async finish(client: Client): Promise<void> {
    if (this.all.size === 0) return
    const values: string[] = []
    for (let count = -1; values.length > count; ) {
      count = values.length
      const outcome = await client.read('STREAM.READ', [...partitionArgs, String(count), '100000'])
      if (outcome.kind !== 'done' || outcome.reply.kind !== 'list')
        return this.violated(`the producers' partition cannot be read at the end: ${client.lastFailure}`)
      for (const item of outcome.reply.items) {
        const { value, timestampMs } = decodeStored(item.value!)
        // The guarantees end when a producer's row can have expired.
        if (
          Math.abs(timestampMs - producerCreatedMs(Number.parseInt(toUtf8(value), 10))) >=
          producerLimits.youngMs
        )
          return
        values.push(toUtf8(value))
      }
    }
    this.check(values)
  }

  private check(values: readonly string[]): void {
    const last = new Map<number, readonly [epoch: number, sequence: number]>()
    for (const [offset, value] of values.entries()) {
      const [id = 0, epoch = 0, sequence = 0] = value.split(' ').map(Number)
      const [lastEpoch, lastSequence] = last.get(id) ?? [-1, 0]
      if (epoch < lastEpoch || sequence !== (epoch === lastEpoch ? lastSequence + 1 : 0))
        this.violated(`the record ${value} at ${offset} follows epoch ${lastEpoch}, sequence ${lastSequence}`)
      last.set(id, [epoch, sequence])
    }
    for (const batch of [...this.all.values()].flatMap(({ all }) => all))
      for (let i = 0; batch.offset !== null && i < batch.count; i++)
        if (values[batch.offset + i] !== textOf(batch, i))
          this.violated(
            `the record ${textOf(batch, i)} was acknowledged at ${batch.offset + i}, and is not there`,
          )
  }
}
