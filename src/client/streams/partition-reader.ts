/** The records of one partition: one call at a time, to one node after another, each taken up behind the last record. */

import type { ClientReadableStream, ServiceError } from '@grpc/grpc-js'
import {
  type ConsumeRequest,
  ConsumeRequest as ConsumeRequestType,
  type ConsumeResponse,
  From,
  LogClient,
  type Record as WireRecord,
} from '../../gen/log/v1/log.ts'
import { refused } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { brokenOff, type Failure, statusFailure, unreachable } from '../core/failure.ts'
import type { NodeLink } from '../core/node-link.ts'
import { resumeAttempts } from '../core/resume.ts'

export type Start =
  | { readonly kind: 'earliest' }
  | { readonly kind: 'offset'; readonly offset: number }
  | { readonly kind: 'time'; readonly ms: number }

export interface ReaderOptions {
  readonly engine: Engine
  readonly stream: string
  readonly partition: number
  /** Lies where the partition does. */
  readonly key: Buffer
  readonly start: Start
  /** Records before it are passed over: the partition may not have come so far yet. */
  readonly from: number
  /** What its group knows; null: nothing. */
  readonly committed: number | null
  /** Of the stream that `start` is a place in; 0: it is not known. */
  readonly streamId: number
  readonly isFollowing: boolean
  /** How long a node is looked for. */
  readonly timeoutMs: number
  readonly wake: () => void
}

const limits = {
  /** Of one message. gRPC reads up to sixteen ahead. */
  messageBytes: 128 * 1024,
  /** A node that sends nothing for so long, although it should, counts as down. */
  silenceMs: 15_000,
} as const

export class PartitionReader {
  readonly partition: number
  /** It is at its end, and does not follow. */
  isDone = false
  error: CallError | null = null
  /** Behind the last record that its consumer has dealt with; null: none yet. */
  read: number | null = null
  committed: number | null
  readonly from: number
  private readonly options: ReaderOptions
  private next: Start
  private call: ClientReadableStream<ConsumeResponse> | null = null
  private isBegun = false
  private isClosed = false
  /** Ends the attempt or the pause. */
  private end: (failure: Failure | null) => void = () => {}
  /** Since when it waits for the node; 0: it does not. */
  private waitsSinceMs = 0
  /** When a node was last seen to do well. */
  private lastSuccessMs = performance.now()
  /** Whose offsets these are; 0: of whichever has the name. */
  private streamId: bigint

  constructor(options: ReaderOptions) {
    this.options = options
    this.partition = options.partition
    this.committed = options.committed
    this.from = options.from
    this.next = options.start
    this.streamId = BigInt(options.streamId)
  }

  /** The next offset; null: where a time is, or the first record. */
  get position(): number | null {
    return this.next.kind === 'offset' ? this.next.offset : null
  }

  /** What has come, and is dealt with from now on; null: nothing. It begins with the first question. */
  take(): readonly WireRecord[] | null {
    if (this.isDone && !this.isBegun) return null
    if (!this.isBegun) {
      this.isBegun = true
      void this.run()
    }
    const message = this.call?.read() as ConsumeResponse | null | undefined
    const now = performance.now()
    if (message === null || message === undefined) {
      if (this.waitsSinceMs === 0) this.waitsSinceMs = now
      // One that follows may have nothing to wait for; that its node is gone the connection finds out.
      const isSilent = !this.options.isFollowing && now - this.waitsSinceMs > limits.silenceMs
      if (isSilent && this.call !== null) this.end(brokenOff('the node', 'it fell silent'))
      return null
    }
    this.waitsSinceMs = 0
    this.lastSuccessMs = now
    const last = message.records.at(-1)
    if (last !== undefined) {
      this.next = { kind: 'offset', offset: Number(last.offset) + 1 }
      this.streamId = message.streamId
    }
    return message.records
  }

  close(): void {
    this.isClosed = true
    this.end(brokenOff('the node', 'the consumer was closed'))
  }

  /** Never rejects. */
  private async run(): Promise<void> {
    const { engine, key, isFollowing, timeoutMs, wake } = this.options
    const attempts = resumeAttempts(engine.nodes, {
      key,
      isClosed: () => this.isClosed,
      pause: ms => this.pause(ms),
      progressAtMs: () => this.lastSuccessMs,
    })
    let isWell = false
    for await (const { link, wasHealthy } of attempts) {
      if (this.isClosed) return
      const failure = link === null ? unreachable('any node', 'no connection') : await this.attempt(link)
      if (this.isClosed) return
      if (failure === null) {
        this.isDone = true
        wake()
        return
      }
      if (link !== null && !failure.isHeard) {
        if (this.waitsSinceMs > 0) link.timedOut(this.waitsSinceMs)
        link.suspect()
      }
      isWell ||= wasHealthy()
      const isLate = performance.now() - this.lastSuccessMs >= timeoutMs
      if (failure.retry === 'never' || (isLate && !(isFollowing && isWell))) {
        this.error = refused('CONSUME', failure.code, failure.text)
        wake()
        return
      }
    }
  }

  /** Resolves with why it is over; null: there is no more. */
  private async attempt(link: NodeLink): Promise<Failure | null> {
    const { wake } = this.options
    const call = link.open(LogClient, log => log.consumeStream, this.request())
    this.waitsSinceMs = 0
    this.call = call
    try {
      return await new Promise<Failure | null>(resolve => {
        this.end = resolve
        call.on('readable', wake)
        call.on('error', (error: ServiceError) => resolve(statusFailure(error, link.address)))
        call.on('end', () => resolve(null))
        wake()
      })
    } finally {
      // What was not taken from it comes again.
      this.call = null
      this.end = () => {}
      // Never from within a callback of the connection, see Lane.
      setImmediate(() => call.cancel())
    }
  }

  private pause(ms: number): Promise<void> {
    return new Promise(resolve => {
      const timer = setTimeout(resolve, ms)
      this.end = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }

  private request(): ConsumeRequest {
    const { stream, partition, isFollowing } = this.options
    const { next, streamId } = this
    return ConsumeRequestType.fromPartial({
      ...{ stream, streamId, partition, batches: true, maxBytes: limits.messageBytes },
      // Without `follow` all that was acknowledged before the call must come; with it, a record may come a little later.
      linearizable: !isFollowing,
      ...(isFollowing ? {} : { idleMs: 0 }),
      ...(next.kind === 'offset'
        ? { offset: BigInt(next.offset) }
        : next.kind === 'time'
          ? { from: From.TIMESTAMP, timestampMs: BigInt(next.ms) }
          : { from: From.EARLIEST }),
    })
  }
}
