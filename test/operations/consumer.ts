/**
 * A Kafka consumer group that reads the producer's topic throughout the operations. Restores and deletions move its offsets, so
 * it only checks each batch: the offsets ascend, and each record is one that a client has sent and that was not rejected.
 */

import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Batch } from 'kafkajs'
import { Fault } from './fault.ts'
import type { Site } from './site.ts'
import { kafkaTopic } from './state.ts'
import type { Append } from './stream-model.ts'

export const consumerGroup = 'reader'
const restartMs = 200

export interface ConsumerPorts {
  /** The records that the clients have sent, by their values. */
  readonly sent: ReadonlyMap<string, Append>
  onBatch(count: number): void
  onFault(fault: Fault): void
}

export class Consumer {
  private readonly site: Site
  private readonly ports: ConsumerPorts
  private readonly sockets = new Set<Socket>()
  private isClosed = false
  private isPaused = false

  constructor(site: Site, ports: ConsumerPorts) {
    this.site = site
    this.ports = ports
    void this.run()
  }

  /** Ends it as a crash would, because a clean stop can wait for a rebalance. */
  close(): void {
    this.isClosed = true
    this.setPaused(true)
  }

  /** While it is paused, it has no connection, so its session times out. */
  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused
    for (const socket of isPaused ? this.sockets : []) socket.destroy(new Error('closed'))
  }

  private async run(): Promise<void> {
    while (!this.isClosed) {
      const consumer = this.site
        .kafka(0, 'app', ({ host, port, onConnect }) => this.connect(host, port, onConnect))
        .consumer({
          groupId: consumerGroup,
          allowAutoTopicCreation: false,
          maxWaitTimeInMs: 200,
          heartbeatInterval: 300,
          sessionTimeout: 6_000,
          rebalanceTimeout: 6_000,
          retry: { retries: 0, restartOnFailure: async () => false },
        })
      const crashed = new Promise(resolve => consumer.on(consumer.events.CRASH, resolve))
      try {
        await consumer.connect()
        await consumer.subscribe({ topic: kafkaTopic, fromBeginning: true })
        await consumer.run({ eachBatch: async ({ batch }) => this.check(batch) })
        await crashed
      } catch {
        // The topic is missing, or a node is down.
      }
      await consumer.disconnect().catch(() => {})
      await sleep(restartMs)
    }
  }

  private connect(host: string, port: number, onConnect: () => void): Socket {
    // A node of another run may get the port.
    if (this.isClosed || this.isPaused) throw new Error('closed')
    const socket = connect({ host, port }, onConnect)
    this.sockets.add(socket.on('close', () => this.sockets.delete(socket)))
    return socket
  }

  private check({ messages, partition }: Batch): void {
    for (const [i, { offset, key, value }] of messages.entries()) {
      const append = this.ports.sent.get(String(value))
      const isAscending = i === 0 || Number(offset) > Number(messages[i - 1]!.offset)
      if (isAscending && append?.key === String(key) && append.outcome !== 'rejected') continue
      const where = `${kafkaTopic}/${partition} at ${offset}`
      this.ports.onFault(new Fault('a consumer got a wrong record', `${where}: ${key} ${value}`))
    }
    this.ports.onBatch(messages.length)
  }
}
