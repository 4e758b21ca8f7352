/** Reads one partition with one call at a time. After a failure it resumes at another node, after the last record. */

import type { ClientReadableStream, ServiceError } from '@grpc/grpc-js'
import {
  type ConsumeRequest,
  ConsumeRequest as ConsumeRequestType,
  type ConsumeResponse,
  From,
  LogClient,
  type Record as ProtoRecord,
} from '../../base/gen/log/v1/log.ts'
import { Pause } from '../../base/lib/clock.ts'
import { rejectionOf } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import { publishRetry } from '../core/diagnostics.ts'
import type { Engine } from '../core/engine.ts'
import { brokenOff, type Failure, statusFailure } from '../core/failure.ts'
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
  /** A key that is in the same shard as the partition. */
  readonly key: Buffer
  readonly start: Start
  /** The ID of the stream that `start` refers to, or 0 if it is unknown. */
  readonly streamId: number
  readonly isFollowing: boolean
  /** How long to keep trying to reach a node. */
  readonly timeoutMs: number
  readonly wake: () => void
}

const limits = {
  /** The size limit of one message. gRPC reads up to sixteen messages ahead. */
  messageBytes: 128 * 1024,
  /** A node that should be sending but is silent for this long counts as down. */
  silenceMs: 15_000,
} as const

export class PartitionReader {
  /** True when the reader has reached the end and does not follow. */
  isDone = false
  error: CallError | null = null
  /** The ID of the stream that the offsets belong to. 0 means whichever stream has the name. */
  streamId: number
  private readonly options: ReaderOptions
  private next: Start
  private call: ClientReadableStream<ConsumeResponse> | null = null
  private isStarted = false
  private isClosed = false
  private readonly pause = new Pause()
  /** Ends the attempt. */
  private end: (failure: Failure | null) => void = () => {}
  /** When the reader started waiting for the node, or 0 if it is not waiting. */
  private waitsSinceMs = 0
  /** When a node last delivered a message. */
  private lastSuccessMs = performance.now()

  constructor(options: ReaderOptions) {
    this.options = options
    this.next = options.start
    this.streamId = options.streamId
  }

  /** Returns the next records that have arrived, or null. The first call starts the reader. */
  take(): readonly ProtoRecord[] | null {
    if (!this.isStarted) {
      this.isStarted = true
      void this.run()
    }
    const message = this.call?.read() as ConsumeResponse | null | undefined
    const now = performance.now()
    if (message === null || message === undefined) {
      if (this.waitsSinceMs === 0) this.waitsSinceMs = now
      // A follower may have nothing to receive. Keepalive pings detect that its node is gone.
      const isSilent = !this.options.isFollowing && now - this.waitsSinceMs > limits.silenceMs
      if (isSilent && this.call !== null) this.end(brokenOff('the node', 'it stopped responding'))
      return null
    }
    this.waitsSinceMs = 0
    this.lastSuccessMs = now
    const last = message.records.at(-1)
    if (last !== undefined) {
      this.next = { kind: 'offset', offset: Number(last.offset) + 1 }
      this.streamId = Number(message.streamId)
    }
    return message.records
  }

  close(): void {
    this.isClosed = true
    this.end(brokenOff('the node', 'the consumer was closed'))
    this.pause.wake()
  }

  /** Never rejects. */
  private async run(): Promise<void> {
    const { engine, key, isFollowing, timeoutMs, wake } = this.options
    const attempts = resumeAttempts(engine.nodes, {
      key,
      isClosed: () => this.isClosed,
      pause: ms => this.pause.wait(ms),
      progressAtMs: () => this.lastSuccessMs,
    })
    let isHealthy = false
    for await (const { link, wasHealthy } of attempts) {
      if (this.isClosed) return
      const failure = link === null ? engine.nodes.noConnection : await this.attempt(link)
      if (this.isClosed) return
      if (failure === null) {
        this.isDone = true
        wake()
        return
      }
      if (link !== null && !failure.isFromNode) {
        if (this.waitsSinceMs > 0) link.timedOut(this.waitsSinceMs)
        link.suspect()
      }
      isHealthy ||= wasHealthy()
      const isLate = performance.now() - this.lastSuccessMs >= timeoutMs
      if (failure.retry === 'never' || (isLate && !(isFollowing && isHealthy))) {
        this.error = rejectionOf('CONSUME', failure.code, failure.text)
        wake()
        return
      }
      publishRetry('CONSUME', link?.address ?? null, failure)
    }
  }

  /** Resolves with the failure that ended the call, or with null at the end of the partition. */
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
      // Records that were not taken from the call are requested again.
      this.call = null
      this.end = () => {}
      // Cancel outside the connection's callbacks; see `CommandStream.cancel`.
      setImmediate(() => call.cancel())
    }
  }

  private request(): ConsumeRequest {
    const { stream, partition, isFollowing } = this.options
    const { next, streamId } = this
    return ConsumeRequestType.fromPartial({
      stream,
      streamId: BigInt(streamId),
      partition,
      batches: true,
      maxBytes: limits.messageBytes,
      // Without `follow`, every record acknowledged before the call must be returned. With it, a record may arrive
      // later.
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
