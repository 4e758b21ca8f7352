/** The applications: a Redis client, a Kafka producer, a Kafka consumer and a native client. They report every write to the model. */

import { setTimeout as sleep } from 'node:timers/promises'
import kafkajs from 'kafkajs'
import { CallError } from '../../src/client/core/call-error.ts'
import { Consumer } from './consumer.ts'
import type { Dice } from './dice.ts'
import { Fault, inTime } from './fault.ts'
import { keyTypes, keyWrite, valueText } from './keys.ts'
import type { Value, Write } from './model.ts'
import type { Site } from './site.ts'
import { databases, geoNamespace, type Item, kafkaTopic, nameOf } from './state.ts'
import type { Append, Outcome } from './stream-model.ts'

/** A client slows down as a step goes on, so that a long step costs little more than a short one. */
const pauseMsMax = (stepMs: number) => Math.min(20 + stepMs / 3, 400)
/** After `stop`, the native client gives up on a request that the cluster keeps rejecting. */
const lastRequestMsMax = 500
const recordKeys = ['a', 'b', 'c', 'd', 'e']
/** Makes values unique. */
let serial = 0
export const serialOf = (value: string | null) => Number(value?.slice(1) ?? 0)
export const markedKey = 'session:string0'

export class Clients {
  /** If false, the Kafka producer waits for its topic instead of creating it. */
  mayCreateTopic = true
  readonly counts: Record<Outcome, number> = { acknowledged: 0, rejected: 0, unknown: 0 }
  consumedCount = 0
  consumer: Consumer | null = null
  private readonly sent = new Map<string, Append>()
  private readonly site: () => Site
  private readonly onFault: (fault: unknown) => void
  private loops: Promise<void>[] = []
  private stopping = new AbortController()
  private abandoning = new AbortController()

  constructor(site: () => Site, onFault: (fault: unknown) => void) {
    this.site = site
    this.onFault = onFault
  }

  get areRunning(): boolean {
    return this.loops.length > 0
  }

  /** The clients start at different times, so that an operation sometimes has begun before the first request. */
  start(dice: Dice): void {
    const startedMs = performance.now()
    if (this.site().setup.hasConsumer) this.consume()
    for (const request of this.requests()) {
      const own = dice.fork()
      this.repeat(request, own, own.pick([0, 0, 10, 50]), () =>
        own.below(pauseMsMax(performance.now() - startedMs)),
      )
    }
  }

  /** Adds a producer that never pauses. */
  flood(dice: Dice, stream: string): void {
    this.repeat(
      own => this.produce(own, stream, 0),
      dice.fork(),
      0,
      () => 0,
    )
  }

  /** Resolves when no request is in flight. */
  async stop(): Promise<void> {
    this.stopping.abort()
    const timer = setTimeout(() => this.abandoning.abort(), lastRequestMsMax)
    await Promise.all(this.loops.splice(0))
    clearTimeout(timer)
    this.stopping = new AbortController()
    this.abandoning = new AbortController()
  }

  /** Lets each client send this many requests. The clients must not be running. */
  async write(dice: Dice, count: number): Promise<void> {
    const each = async (request: (dice: Dice) => Promise<void>, own: Dice) => {
      for (let i = 0; i < count; i++) await request(own)
    }
    await Promise.all(this.requests().map(request => each(request, dice.fork())))
  }

  /** Writes a new value to `markedKey` and returns it. Then it appends to the first partition of the stream. */
  async mark(dice: Dice, stream: string | undefined): Promise<string> {
    const client = await this.native()
    const text = `v${++serial}`
    await this.set({ kind: 'key', database: 0, key: markedKey }, valueText(text), () =>
      client.set(markedKey, text),
    )
    if (stream !== undefined) await this.produce(dice, stream, 0)
    return text
  }

  /** The consumer keeps running until the site disconnects. */
  private consume(): void {
    const site = this.site()
    const onBatch = (count: number) => {
      this.consumedCount += count
    }
    const open = () => {
      this.consumer = new Consumer(site, { sent: this.sent, onBatch, onFault: this.onFault })
      return this.consumer
    }
    site.shared('consumer', open, each => each.close())
  }

  private requests(): ((dice: Dice) => Promise<void>)[] {
    return [
      dice => this.redis(dice),
      dice => this.kafka(dice),
      dice => this.nativeValue(dice),
      dice => this.nativeRecords(dice),
    ]
  }

  private repeat(
    request: (dice: Dice) => Promise<void>,
    dice: Dice,
    firstMs: number,
    pauseMs: () => number,
  ): void {
    const { signal } = this.stopping
    const loop = async () => {
      for (let ms = firstMs; ; ms = pauseMs()) {
        await sleep(ms)
        if (signal.aborted) return
        await inTime('a request of a client never ends', String(request), request(dice))
      }
    }
    this.loops.push(loop().catch(this.onFault))
  }

  private async redis(dice: Dice): Promise<void> {
    const database = dice.pick([0, ...databases])
    const key = `${dice.pick(['user:', 'cart:'])}${dice.pick(keyTypes)}${dice.below(2)}`
    const { commands, value } = dice.chance(0.15)
      ? { commands: [['del', key]], value: null }
      : keyWrite(key, `v${++serial}`, dice.chance(0.3))
    const redis = await this.site()
      .redis('app', database)
      .catch(() => null)
    if (redis === null) return
    await this.set({ kind: 'key', database, key }, value, async () => {
      for (const [error] of (await redis.multi(commands).exec())!) if (error !== null) throw error
    })
  }

  private async nativeValue(dice: Dice): Promise<void> {
    const client = await this.native()
    const [digit, text] = [dice.below(6), `v${++serial}`]
    const [name, stream] = dice.pick([...this.site().model.state.streams]) ?? []
    const kind = dice.pick(['key', 'geo', 'offset'])
    if (kind === 'key') {
      const key = `session:string${digit}`
      await this.set({ kind, database: 0, key }, valueText(text), () => client.set(key, text))
    } else if (kind === 'geo') {
      const [id, latitude, longitude] = [`bike${digit}`, dice.below(70), dice.below(160)]
      const save = () => client.run('GEO.SAVE', geoNamespace, id, latitude, longitude)
      await this.set({ kind, id }, `${latitude} ${longitude}`, save)
    } else if (name !== undefined && stream !== undefined) {
      const partition = dice.below(stream.partitions.length)
      const { start, end } = stream.partitions[partition]!
      const offset = String(start + dice.below(end - start + 1))
      const commit = () => client.run('GROUP.RESET', 'live', stream.id, partition, offset)
      await this.set({ kind, group: 'live', stream: name, partition }, offset, commit)
    }
  }

  private async nativeRecords(dice: Dice): Promise<void> {
    const [name, stream] = dice.pick([...this.site().model.state.streams]) ?? []
    if (name !== undefined) await this.produce(dice, name, dice.below(stream!.partitions.length))
  }

  private async produce(dice: Dice, stream: string, partition: number): Promise<void> {
    const client = await this.native()
    await this.append(dice, stream, partition, async records => {
      const [first] = await client.produce(stream, records, { partition })
      return first!.offset
    })
  }

  private async kafka(dice: Dice): Promise<void> {
    const site = this.site()
    const stream = site.model.state.streams.get(kafkaTopic)
    if (stream === undefined && !this.mayCreateTopic) return
    const open = () =>
      site.kafka(0, 'app').producer({
        createPartitioner:
          () =>
          ({ message }) =>
            message.partition!,
      })
    const producer = site.shared('producer', open, each => each.disconnect())
    const partition = dice.below(stream?.partitions.length ?? 1)
    const compression = dice.pick([kafkajs.CompressionTypes.None, kafkajs.CompressionTypes.GZIP])
    site.model.mayAutoCreate = true
    await this.append(dice, kafkaTopic, partition, async records => {
      await producer.connect()
      const messages = records.map(each => ({ ...each, partition }))
      const [response] = await producer.send({ topic: kafkaTopic, messages, compression })
      // The producer silently drops records for a partition that its metadata does not have.
      if (response === undefined) {
        await producer.disconnect()
        throw new Error('no such partition')
      }
      return Number(response.baseOffset)
    })
  }

  private async native() {
    return (await this.site().native()).with({ signal: this.abandoning.signal })
  }

  private async set(item: Item, value: Value, send: () => Promise<unknown>): Promise<void> {
    const write: Write = { name: nameOf(item), value, outcome: 'unknown' }
    this.site().model.writes.push(write)
    write.outcome = await this.outcomeOf(send)
  }

  /** `send` returns the offset of the first record. */
  private async append(
    dice: Dice,
    stream: string,
    partition: number,
    send: (records: { key: string; value: string; headers: Record<string, string> }[]) => Promise<number>,
  ): Promise<void> {
    const appends = Array.from({ length: 1 + dice.below(3) }, (): Append => {
      const content = { key: dice.pick(recordKeys), value: `r${++serial}`, header: dice.pick([null, 'h']) }
      return { ...content, stream, partition, sentMs: Date.now(), outcome: 'unknown' }
    })
    this.site().model.appends.push(...appends)
    for (const append of appends) this.sent.set(append.value, append)
    const outcome = await this.outcomeOf(async () => {
      const first = await send(
        appends.map(({ key, value, header }) => ({ key, value, headers: header === null ? {} : { header } })),
      )
      for (const [i, append] of appends.entries()) append.offset = first + i
    })
    for (const append of appends) append.outcome = outcome
  }

  private async outcomeOf(send: () => Promise<unknown>): Promise<Outcome> {
    const outcome = await send().then(() => 'acknowledged' as const, outcomeOfError)
    this.counts[outcome]++
    return outcome
  }
}

/** The Kafka errors that say that nothing was appended. */
const kafkaRejections = ['UNKNOWN_TOPIC_OR_PARTITION', 'LEADER_NOT_AVAILABLE']

function outcomeOfError(error: Error & { readonly code?: unknown; readonly type?: string }): Outcome {
  if (error.cause instanceof Error && error.name.startsWith('KafkaJS')) return outcomeOfError(error.cause)
  if (error.code === 'INTERNAL' || error.type === 'UNKNOWN')
    throw new Fault('a client got an internal error', error.message)
  if (error instanceof CallError) return error.outcome === 'refused' ? 'rejected' : 'unknown'
  const isRejected =
    /^(RESTORING|LOADING|EXECABORT|DISK_FULL)/.test(error.message) ||
    kafkaRejections.includes(error.type ?? '') ||
    error.code === 'ECONNREFUSED'
  return isRejected ? 'rejected' : 'unknown'
}
