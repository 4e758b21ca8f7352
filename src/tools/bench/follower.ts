/**
 * Benchmark consumers built on ConsumeStream. A Reader reads whole partitions in sequence and delivers one response per
 * call of `next`, pausing in between. A Tail follows one partition until it is closed. Both check that offsets have no
 * gaps.
 */
import type { ClientReadableStream, ServiceError } from '@grpc/grpc-js'
import { ConsumeRequest, type LogClient, LogService } from '../../base/gen/log/v1/log.ts'
import type { BenchStream } from './bench-stream.ts'
import { type Arrived, readArrived } from './consume-decoder.ts'
import { failureOf } from './load-connection.ts'

/** Delay before a failed call is reopened. */
const pauseMs = 100

function consume(
  client: LogClient,
  stream: BenchStream,
  partition: number,
  from: number,
  idleMs?: number,
): ClientReadableStream<Arrived> {
  const request = ConsumeRequest.create()
  request.stream = stream.name
  request.partition = partition
  request.offset = BigInt(from)
  request.batches = true
  request.idleMs = idleMs
  const { path, requestSerialize } = LogService.consumeStream
  return client.makeServerStreamRequest(path, requestSerialize, readArrived, request)
}

/** Receives the next response, or a failure. */
export type Next = (failure: string | null, arrived: Arrived | null) => void

export class Reader {
  private readonly stream: BenchStream
  private readonly clientOf: (partition: number) => LogClient
  private partition: number
  private call: ClientReadableStream<Arrived> | null = null
  private offset = 0
  private hasArrived = false
  private waiting: Next | null = null
  /** Responses that arrived before they were requested. The call is paused until they are consumed. */
  private readonly early: Arrived[] = []

  /** Starts with partition `first`. */
  constructor(stream: BenchStream, first: number, clientOf: (partition: number) => LogClient) {
    this.stream = stream
    this.clientOf = clientOf
    this.partition = first % stream.partitions
  }

  /** Only one request may be pending at a time. */
  next(respond: Next): void {
    this.waiting = respond
    if (this.early.length > 0) setImmediate(() => this.take(this.early.shift()!))
    else if (this.call === null) this.open()
    else this.call.resume()
  }

  close(): void {
    const { call } = this
    this.call = null
    call?.cancel()
    this.respond('closed', null)
  }

  private open(): void {
    this.offset = 0
    this.hasArrived = false
    const call = consume(this.clientOf(this.partition), this.stream, this.partition, 0, 0)
    this.call = call
    call.on('data', (arrived: Arrived) => {
      if (this.call !== call) return
      this.hasArrived = true
      if (this.waiting !== null && this.early.length === 0) this.take(arrived)
      else {
        this.early.push(arrived)
        call.pause()
      }
    })
    call.on('end', () => {
      if (this.call === call) this.pass()
    })
    call.on('error', (error: ServiceError) => {
      if (this.call !== call) return
      this.call = null
      this.respond(failureOf(error), null)
    })
  }

  private take(arrived: Arrived): void {
    const due = this.offset
    this.offset = arrived.to
    if (arrived.from === due) this.respond(null, arrived)
    else this.respond(`expected offset ${due} but received ${arrived.from}`, null)
  }

  /** Moves on to the start of the next partition. */
  private pass(): void {
    this.call = null
    this.partition = (this.partition + 1) % this.stream.partitions
    if (!this.hasArrived) this.respond('the partition has no records', null)
    // If responses are still buffered, a later `next` opens the call.
    else if (this.waiting !== null && this.early.length === 0) this.open()
  }

  private respond(failure: string | null, arrived: Arrived | null): void {
    const { waiting } = this
    this.waiting = null
    waiting?.(failure, arrived)
  }
}

export class Tail {
  private readonly open: () => ClientReadableStream<Arrived>
  private readonly onArrived: (arrived: Arrived) => void
  private readonly onBroken: (reason: string) => void
  private call: ClientReadableStream<Arrived> | null = null
  private timer: NodeJS.Timeout | null = null
  /** The next expected offset. */
  offset: number

  constructor(
    stream: BenchStream,
    partition: number,
    from: number,
    client: () => LogClient,
    on: { readonly arrived: (arrived: Arrived) => void; readonly broken: (reason: string) => void },
  ) {
    this.open = () => consume(client(), stream, partition, this.offset)
    this.onArrived = on.arrived
    this.onBroken = on.broken
    this.offset = from
    this.start()
  }

  close(): void {
    if (this.timer !== null) clearTimeout(this.timer)
    const { call } = this
    this.call = null
    call?.cancel()
  }

  private start(): void {
    const call = this.open()
    this.call = call
    call.on('data', (arrived: Arrived) => {
      if (this.call !== call) return
      if (arrived.from !== this.offset)
        this.lose(call, `expected offset ${this.offset} but received ${arrived.from}`)
      else {
        this.offset = arrived.to
        this.onArrived(arrived)
      }
    })
    call.on('end', () => this.lose(call, 'the node ended the stream'))
    call.on('error', (error: ServiceError) => this.lose(call, failureOf(error)))
  }

  private lose(call: ClientReadableStream<Arrived>, reason: string): void {
    if (this.call !== call) return
    this.call = null
    call.cancel()
    this.timer = setTimeout(() => this.start(), pauseMs)
    this.onBroken(`follower: ${reason}`)
  }
}
