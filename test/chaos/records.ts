/**
 * A stream workload under the same faults. Producers with sessions write a few megabytes to the partitions of a stream,
 * so that there are files to corrupt. An acknowledged record keeps its offset forever. At the end, every partition is
 * read in full through every node: no acknowledged record may be missing or moved, none may be duplicated, and none may
 * appear that was never produced.
 */
import { randomBytes } from 'node:crypto'
import { type ChannelCredentials, credentials, type ServiceError, status } from '@grpc/grpc-js'
import {
  ConsumeRequest,
  type ConsumeResponse,
  From,
  LogClient,
  ProduceRequest,
} from '../../src/base/gen/log/v1/log.ts'
import { CreateStreamRequest, StreamsClient } from '../../src/base/gen/roundhouse/v1/streams.ts'
import type { Random } from '../../src/base/lib/prng.ts'

export interface RecordLoadOptions {
  readonly random: Random
  /** The address of a node. */
  readonly pick: () => string
  readonly credentials?: ChannelCredentials
}

const stream = 'chaos'
const partitions = 6
const producers = 2
const batchMax = 8
const valueBytes = { min: 100, max: 6_000 } as const
const pauseMs = 60
const attemptMsMax = 3_000
/** After this time, the outcome of a batch is recorded as unknown. */
const timeoutMs = 20_000
const retryMs = 100
const readMsMax = 60_000

export class RecordLoad {
  /** All violations found. */
  readonly violations: string[] = []
  readonly counts = { produced: 0, unknown: 0, read: 0 }
  private readonly options: RecordLoadOptions
  private readonly credentials: ChannelCredentials
  private readonly clients = new Map<string, LogClient>()
  /** The acknowledged value at each offset, by partition. */
  private readonly positions = Array.from({ length: partitions }, () => new Map<number, string>())
  /** All values that were sent, and so may be in the stream. */
  private readonly started = new Set<string>()
  private count = 0
  private isStopping = false
  private running: Promise<unknown> = Promise.resolve()

  constructor(options: RecordLoadOptions) {
    this.options = options
    this.credentials = options.credentials ?? credentials.createInsecure()
  }

  /** Creates the stream and starts producing. */
  async start(): Promise<void> {
    const streams = new StreamsClient(this.options.pick(), this.credentials)
    try {
      const request = CreateStreamRequest.fromPartial({ name: stream, partitions, ifMissing: true })
      await new Promise<void>((resolve, reject) =>
        streams.create(request, error => (error === null ? resolve() : reject(error))),
      )
    } finally {
      streams.close()
    }
    this.running = Promise.all(Array.from({ length: producers }, () => this.produceAll()))
  }

  async stop(): Promise<void> {
    this.isStopping = true
    await this.running
  }

  close(): void {
    this.isStopping = true
    for (const client of this.clients.values()) client.close()
    this.clients.clear()
  }

  private at(address: string): LogClient {
    const known = this.clients.get(address)
    if (known !== undefined) return known
    const client = new LogClient(address, this.credentials)
    this.clients.set(address, client)
    return client
  }

  private async produceAll(): Promise<void> {
    const { random } = this.options
    let session = newSession()
    let sequence = 0n
    while (!this.isStopping) {
      const partition = random.below(partitions)
      const values = Array.from({ length: 1 + random.below(batchMax) }, () => this.value())
      for (const value of values) this.started.add(idOf(value))
      const records = values.map(value => ({ value: Buffer.from(value) }))
      sequence++
      const request = { stream, partition, records, session, sequence, ackedBelow: sequence }
      const offset = await this.produce(ProduceRequest.fromPartial(request))
      if (offset === null) {
        this.counts.unknown++
        session = newSession()
        sequence = 0n
      } else {
        this.counts.produced += values.length
        for (const [i, value] of values.entries()) this.acknowledged(partition, offset + i, idOf(value))
      }
      await new Promise(resolve => setTimeout(resolve, pauseMs))
    }
  }

  /** Returns a unique name with padding that fills the files. */
  private value(): string {
    const { random } = this.options
    const bytes = valueBytes.min + random.below(valueBytes.max - valueBytes.min)
    return `${++this.count} ${'.'.repeat(bytes)}`
  }

  private acknowledged(partition: number, offset: number, id: string): void {
    const positions = this.positions[partition]!
    const known = positions.get(offset)
    if (known !== undefined)
      this.violations.push(
        `${stream}/${partition}: record ${known} and record ${id} were acknowledged at ${offset}`,
      )
    positions.set(offset, id)
  }

  /** Returns the offset of the first record, or null if the outcome is unknown. */
  private async produce(request: ProduceRequest): Promise<number | null> {
    const untilMs = Date.now() + timeoutMs
    while (Date.now() < untilMs) {
      try {
        return await new Promise<number>((resolve, reject) =>
          this.at(this.options.pick()).produce(
            request,
            { deadline: Date.now() + attemptMsMax } as never,
            (error: ServiceError | null, response) =>
              error === null ? resolve(Number(response.offset)) : reject(error),
          ),
        )
      } catch (error) {
        const { code, details } = error as ServiceError
        if (!passing.has(code)) {
          this.violations.push(`a batch of records is refused: ${details}`)
          return null
        }
      }
      await new Promise(resolve => setTimeout(resolve, retryMs))
    }
    return null
  }

  /** Reads all records through each of these nodes. */
  async readEverything(
    addresses: readonly { readonly id: string; readonly address: string }[],
  ): Promise<void> {
    for (const { id, address } of addresses)
      for (let partition = 0; partition < partitions; partition++) {
        const untilMs = Date.now() + readMsMax
        for (;;) {
          try {
            this.check(id, partition, await this.read(address, partition))
            break
          } catch (error) {
            if (Date.now() < untilMs && passing.has((error as ServiceError).code)) continue
            this.violations.push(
              `${stream}/${partition} can't be read through ${id}: ${(error as Error).message}`,
            )
            break
          }
        }
      }
  }

  private async read(address: string, partition: number): Promise<readonly string[]> {
    const found: string[] = []
    const request = { stream, partition, from: From.EARLIEST, idleMs: 0, linearizable: true, batches: true }
    const call = this.at(address).consumeStream(ConsumeRequest.fromPartial(request))
    for await (const { records } of call as AsyncIterable<ConsumeResponse>)
      for (const record of records) {
        if (Number(record.offset) !== found.length)
          this.violations.push(`${stream}/${partition}: ${record.offset} comes after ${found.length - 1}`)
        found.push(idOf(record.value.toString()))
      }
    return found
  }

  private check(node: string, partition: number, found: readonly string[]): void {
    const where = `${stream}/${partition}, read through ${node}`
    for (const [offset, id] of this.positions[partition]!)
      if (found[offset] !== id)
        this.violations.push(
          `${where}: ${found[offset] ?? 'nothing'} is at ${offset}, ${id} was acknowledged there`,
        )
    const seen = new Set<string>()
    for (const [offset, id] of found.entries()) {
      if (!this.started.has(id)) this.violations.push(`${where}: ${id} at ${offset}, which nobody produced`)
      if (seen.has(id)) this.violations.push(`${where}: ${id} is there twice, at ${offset} again`)
      seen.add(id)
    }
    this.counts.read += found.length
  }
}

/** Statuses that a retry, on this or another node, may not get again. */
const passing: ReadonlySet<number> = new Set([
  status.UNAVAILABLE,
  status.DEADLINE_EXCEEDED,
  status.RESOURCE_EXHAUSTED,
  status.CANCELLED,
  status.DATA_LOSS,
])

const idOf = (value: string) => value.slice(0, value.indexOf(' '))

function newSession(): Buffer {
  const id = randomBytes(16)
  id.writeUIntBE(Date.now(), 0, 6)
  return id
}
