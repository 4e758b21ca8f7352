/**
 * An idempotent Kafka producer and a consumer group under the same faults. The group must receive every acknowledged record at
 * its offset. It may receive an offset again after a rebalance, but no record may have two offsets.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Consumer, Kafka, logLevel, Partitioners } from 'kafkajs'
import { eventually } from '../support/cluster-harness.ts'
import type { Secured } from '../support/secured.ts'

const topic = 'chaos-kafka'
const partitions = 6
const pauseMs = 60
const catchUpMsMax = 90_000

export class KafkaLoad {
  /** `failures` counts the errors that the client's own retries did not hide. */
  readonly counts = { produced: 0, consumed: 0, failures: 0 }
  private readonly kafka: Kafka
  /** The value at each `partition/offset`. */
  private readonly acknowledged = new Map<string, string>()
  private readonly consumed = new Map<string, string>()
  private readonly violations: string[] = []
  private consumer: Consumer | null = null
  private isProducing = true
  private isClosed = false
  private producing: Promise<void> = Promise.resolve()

  constructor(addresses: () => string[], secured?: Secured) {
    const { user, password, tls } = secured?.login ?? {}
    this.kafka = new Kafka({
      brokers: addresses,
      logLevel: logLevel.NOTHING,
      requestTimeout: 10_000,
      retry: { retries: 8, maxRetryTime: 1_000 },
      ...(tls && {
        ssl: { ca: readFileSync(tls.ca) },
        sasl: { mechanism: 'plain', username: user!, password: password! },
      }),
    })
  }

  async start(): Promise<void> {
    const admin = this.kafka.admin()
    await admin.connect()
    await admin
      .createTopics({ topics: [{ topic, numPartitions: partitions }] })
      .finally(() => admin.disconnect())
    await this.consume()
    this.producing = this.produce()
  }

  /** After a failure, the client would reuse the batch's sequence number for other records, so it is replaced. */
  private async produce(): Promise<void> {
    for (let number = 0; this.isProducing; await sleep(pauseMs)) {
      const producer = this.kafka.producer({
        idempotent: true,
        createPartitioner: Partitioners.DefaultPartitioner,
      })
      try {
        await producer.connect()
        for (; this.isProducing; await sleep(pauseMs)) {
          const [partition, value] = [++number % partitions, String(number)]
          const [result] = await producer.send({ topic, messages: [{ partition, value }] })
          this.note(this.acknowledged, `${partition}/${result!.baseOffset}`, value)
          this.counts.produced++
        }
      } catch {
        this.counts.failures++
      } finally {
        await producer.disconnect()
      }
    }
  }

  private async consume(): Promise<void> {
    const consumer = this.kafka.consumer({
      groupId: 'chaos',
      sessionTimeout: 6_000,
      rebalanceTimeout: 8_000,
      heartbeatInterval: 1_000,
      maxWaitTimeInMs: 500,
      retry: { restartOnFailure: async () => false },
    })
    this.consumer = consumer
    consumer.on(consumer.events.CRASH, () => void this.restart(consumer))
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    await consumer.run({
      eachMessage: async ({ partition, message }) => {
        this.note(this.consumed, `${partition}/${message.offset}`, String(message.value))
        this.counts.consumed++
      },
    })
  }

  private async restart(failed: Consumer): Promise<void> {
    if (this.consumer !== failed) return
    this.consumer = null
    this.counts.failures++
    await failed.disconnect().catch(() => {})
    await sleep(500)
    if (!this.isClosed) await this.consume().catch(() => this.consumer && this.restart(this.consumer))
  }

  private note(values: Map<string, string>, position: string, value: string): void {
    const known = values.get(position) ?? value
    if (known !== value)
      this.violations.push(`${topic}/${position} is both record ${known} and record ${value}`)
    values.set(position, value)
  }

  /** Stops producing, waits for the group, and throws if a record was lost, moved or duplicated. */
  async finish(): Promise<void> {
    this.isProducing = false
    await this.producing
    if (this.counts.produced === 0) throw new Error('no record was acknowledged')
    await eventually('the group has every acknowledged record', catchUpMsMax, () => {
      const missing = [...this.acknowledged.keys()].filter(position => !this.consumed.has(position))
      if (missing.length > 0) throw new Error(`it lacks ${missing.length}, such as ${missing[0]}`)
      return true
    })
    for (const [position, value] of this.acknowledged) this.note(this.consumed, position, value)
    const duplicates = this.consumed.size - new Set(this.consumed.values()).size
    if (duplicates > 0) this.violations.push(`${duplicates} records are in ${topic} twice`)
    if (this.violations.length > 0) throw new Error(this.violations.slice(0, 5).join('; '))
  }

  async close(): Promise<void> {
    this.isProducing = false
    this.isClosed = true
    await this.consumer?.disconnect().catch(() => {})
  }
}
