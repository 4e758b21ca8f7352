/**
 * A held lock: it renews its lease and reports the loss of it.
 *
 * The cluster starts the lease when it receives a request, and the holder counts from the moment before it sent that request.
 * The holder also gives up a tenth of the lease for clock error, so it considers the lock lost before anyone else can acquire
 * it. A process can still be paused between checking the lock and using it; only the fencing token protects against that.
 */
import type { AtomicCommand } from '../commands/atomic.ts'
import { rejectionOf } from '../core/call.ts'
import type { Lease } from './lease.ts'

/** The share of the lease that the holder relies on. */
const trustedShare = 0.9
/** The share of the lease after which it is renewed. */
const renewalShare = 1 / 3
const retryMs = 50

/** A moment on both clocks: the monotonic clock stops while the machine is suspended, and the wall clock can be set back. */
export class Moment {
  private readonly monotonicMs = performance.now()
  private readonly wallMs = Date.now()

  get elapsedMs(): number {
    return Math.max(performance.now() - this.monotonicMs, Date.now() - this.wallMs)
  }
}

export class Lock implements AsyncDisposable {
  /** The fencing token. It is higher than the token of every earlier holder of this lock. */
  readonly token: number
  private readonly lease: Lease
  private readonly ended = new AbortController()
  private readonly closer = { close: () => this.release().catch(() => {}), isLast: true }
  /** When the last successful acquisition or renewal was sent. */
  private confirmed: Moment
  private lastError: unknown
  private renewalTimer: NodeJS.Timeout | undefined
  private expiryTimer: NodeJS.Timeout | undefined
  private released: Promise<void> | null = null

  /** Use `Client.lock`. The client must not be closing. */
  constructor(lease: Lease, token: number, sent: Moment) {
    this.lease = lease
    this.token = token
    this.confirmed = sent
    lease.target.engine.watching(this.closer)
    this.schedule()
  }

  /** Aborts when the lock is lost or released. Its reason is a CallError with the code LOCK_LOST or LOCK_RELEASED. */
  get signal(): AbortSignal {
    this.checkExpiry()
    return this.ended.signal
  }

  /** Reads the clock, so it is false after a long pause even before any timer has fired. */
  get isHeld(): boolean {
    return !this.signal.aborted
  }

  /**
   * An operation for `client.atomic` that fails the whole batch with CONDITION_NOT_MET unless this holder still has the lock.
   * The lock's name must have the same hash tag as the other keys.
   */
  get guard(): AtomicCommand {
    const { target, value } = this.lease
    return ['SET', target.key, value, 'IFEQ', value, 'KEEPTTL']
  }

  /**
   * Aborts `signal`, then frees the lock. It does nothing to a later holder and may be called repeatedly. If it rejects, the
   * lock becomes free when its lease ends.
   */
  release(): Promise<void> {
    this.end('LOCK_RELEASED', 'was released')
    return this.released ?? Promise.resolve()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release()
  }

  private get leftMs(): number {
    return this.lease.ttlMs * trustedShare - this.confirmed.elapsedMs
  }

  private schedule(): void {
    const dueMs = this.lease.ttlMs * renewalShare - this.confirmed.elapsedMs
    this.renewalTimer = setTimeout(() => void this.renew(), Math.max(0, dueMs))
    clearTimeout(this.expiryTimer)
    this.expiryTimer = setTimeout(() => this.expire(), Math.max(0, this.leftMs))
  }

  private async renew(): Promise<void> {
    if (!this.isHeld) return
    const sent = new Moment()
    try {
      const isRenewed = await this.lease.renew(this.ended.signal)
      // A loss is final, even if a late renewal succeeded.
      if (!this.isHeld) return
      if (isRenewed) {
        this.confirmed = sent
        this.lastError = undefined
        this.schedule()
      } else this.end('LOCK_LOST', 'was lost: its key expired, or another client deleted or replaced it')
    } catch (error) {
      this.lastError = error
      if (this.isHeld) this.renewalTimer = setTimeout(() => void this.renew(), retryMs)
    }
  }

  private checkExpiry(): void {
    if (this.leftMs <= 0) this.expire()
  }

  private expire(): void {
    this.end('LOCK_LOST', `was lost: its lease of ${this.lease.ttlMs} ms was not renewed in time`)
  }

  private end(code: 'LOCK_LOST' | 'LOCK_RELEASED', description: string): void {
    if (this.ended.signal.aborted) return
    const { engine, name, key } = this.lease.target
    clearTimeout(this.renewalTimer)
    clearTimeout(this.expiryTimer)
    // The holder is notified before anyone else can acquire the lock.
    this.ended.abort(
      rejectionOf(name, code, `${JSON.stringify(key.toString())} ${description}`, this.lastError),
    )
    // After a loss, a late renewal may have extended the lease. The release frees it early; if it fails, the lease expires.
    const releasing = this.lease.release()
    const settled = releasing.catch(() => {})
    this.released = code === 'LOCK_RELEASED' ? releasing : settled
    engine.unwatch(this.closer)
  }
}
