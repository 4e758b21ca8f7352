/**
 * Writes logins, rejections, administrative calls and rule changes to the stream named by `--audit-stream`. No call
 * waits for it or fails because of it. Events are queued while the stream is unavailable. A full queue drops the newest
 * ones and later reports how many. A node that stops writes its queue first, and logs what it cannot write in time.
 */
import { sessionId } from '../../base/api/sessions.ts'
import { hasCode } from '../../base/errors.ts'
import { type Clock, resultOr, sleep } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import type { Random } from '../../base/lib/prng.ts'
import type { Session } from '../../cluster/node/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'

export const auditLimits = {
  queueMax: 10_000,
  batchMax: 500,
  retryMs: 1_000,
  timeoutMs: 5_000,
  flushMs: 1_000,
} as const

/** A session is replaced at this age, because shards reject old sessions that they do not know. */
const sessionMsMax = 40 * 60_000
/** Shards reject a session that is further ahead of the cluster time. */
const aheadMsMax = 5 * 60_000
/** An election fails fewer attempts in a row. */
const lastingAttempts = 10

export interface AuditOptions {
  readonly stream: string
  readonly nodeId: string
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export class AuditTrail {
  /** Why the stream has long been unwritable, as a clause for the status. Null if it has not. */
  failure: string | null = null
  private readonly options: AuditOptions
  private readonly queue: Uint8Array[] = []
  private lost = 0
  private streams: StreamService | null = null
  private clusterMs: () => number = () => 0
  private isWriting = false
  private written = Promise.resolve()
  private isClosed = false

  constructor(options: AuditOptions) {
    this.options = options
  }

  /** Starts writing the queued events. `clusterMs` returns the cluster time, or 0 if it is not known. */
  open(streams: StreamService, clusterMs: () => number): void {
    this.clusterMs = clusterMs
    this.streams = streams
    this.startWriting()
  }

  note(event: AccessEvent): void {
    if (this.queue.length >= auditLimits.queueMax) {
      this.lost++
      return
    }
    const { nodeId, clock } = this.options
    const at = new Date(clock.wall()).toISOString()
    const lost = this.lost === 0 ? {} : { lost_before: this.lost }
    this.lost = 0
    this.queue.push(Buffer.from(JSON.stringify({ at, node: nodeId, ...event, ...lost })))
    this.startWriting()
  }

  /** Waits until the queued events are written, for at most `flushMs`. */
  flush(): Promise<void> {
    return resultOr(this.written, undefined, this.options.clock, auditLimits.flushMs)
  }

  close(): void {
    this.isClosed = true
    for (const event of this.queue.splice(0))
      this.options.log.error('the audit stream may lack this event', { event: Buffer.from(event).toString() })
  }

  private startWriting(): void {
    if (!this.isWriting && this.streams !== null) this.written = this.write(this.streams)
  }

  private async write(streams: StreamService): Promise<void> {
    this.isWriting = true
    while (this.queue.length > 0 && !this.isClosed) {
      const batch = this.queue.slice(0, auditLimits.batchMax)
      await this.append(streams, batch)
      this.queue.splice(0, batch.length)
    }
    this.isWriting = false
  }

  /** Retries until it succeeds. The session ensures that the records are appended once. */
  private async append(streams: StreamService, values: readonly Uint8Array[]): Promise<void> {
    const { stream, clock, log } = this.options
    const records = values.map(value => ({ value, key: null, headers: [], type: 0 }))
    let createdMs = this.timeMs()
    let session = this.newSession(createdMs)
    let failedAttempts = 0
    while (!this.isClosed) {
      try {
        // A single partition keeps all events in one order.
        await streams.produce({ stream, partition: 0, records, session, timeoutMs: auditLimits.timeoutMs })
        this.failure = null
        return
      } catch (error) {
        const isMissing = (error as { readonly code?: string }).code === 'NO_SUCH_STREAM'
        if (isMissing && (await this.create(streams))) continue
        // A restore holds off all writes, and `status` reports it.
        if (!hasCode(error, 'RESTORING')) {
          const { message } = error as Error
          if (++failedAttempts === 1)
            log.warn('cannot write to the audit stream; retrying', { error: message })
          if (failedAttempts === lastingAttempts)
            this.failure = `cannot write to the audit stream: ${message}`
        }
        await sleep(clock, auditLimits.retryMs)
        const nowMs = this.timeMs()
        if (createdMs - nowMs <= aheadMsMax && nowMs - createdMs < sessionMsMax) continue
        createdMs = nowMs
        session = this.newSession(createdMs)
      }
    }
  }

  private async create(streams: StreamService): Promise<boolean> {
    const retention = { retentionMs: null, retentionBytes: null }
    return streams.create({ name: this.options.stream, partitions: 1, ...retention, ifMissing: true }).then(
      () => true,
      () => false,
    )
  }

  /** Shards check sessions against the cluster time, from which this node's clock may differ. */
  private timeMs(): number {
    return this.clusterMs() || this.options.clock.wall()
  }

  private newSession(createdMs: number): Session {
    return { id: sessionId(createdMs, this.options.random.bytes(10)), sequence: 1, ackedBelow: 1 }
  }
}

export interface AccessEvent {
  readonly event: 'login' | 'refusal' | 'administration' | 'rules'
  /** A user, or what is known of an unauthenticated caller. */
  readonly who: string
  readonly what: string
  /** The caller's address, if the event belongs to a connection. */
  readonly from?: string
  /** Why an administrative call failed. */
  readonly error?: string
  /** How many earlier rejections of this caller were left out. */
  readonly unreported?: number
}
