/**
 * Waits for a lease to end. A watch reports a release at once, but it reports an expiry only after the next sweep. So the
 * monitor also reads the remaining time and sets its own timer. Both are hints: the caller always checks the key itself.
 */

import { isTransient } from '../../base/errors.ts'
import { Pause } from '../../base/lib/clock.ts'
import { decodeBytes } from '../commands/reply.ts'
import { Aborts } from '../core/aborts.ts'
import { rejectionOf } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import { Watcher } from '../watch/watch.ts'
import { type LeaseKey, readLease } from './lease.ts'

/** Bounds the delay while the watch is unavailable or connected to a node that has stopped responding. */
const pollMsMax = 2_000
const retryMs = 50

const aborts = new Aborts()

export class LeaseMonitor {
  private readonly target: LeaseKey
  private readonly wakesOn: 'removal' | 'change'
  private readonly unlisten: () => void
  private watcher: Watcher<Buffer> | null = null
  private watchedMs = Number.NEGATIVE_INFINITY
  /** A wake-up arrived while the caller was not waiting. */
  private isWoken = false
  private readonly pause = new Pause()
  private onWake: () => void = () => {}

  constructor(target: LeaseKey, wakesOn: 'removal' | 'change') {
    this.target = target
    this.wakesOn = wakesOn
    this.unlisten = target.signal === null ? () => {} : aborts.listen(target.signal, () => this.wake())
  }

  /** The remaining time of the lease, Infinity for a key without an expiry, or null if the key does not exist. */
  async remainingMs(): Promise<number | null> {
    const reply = await readLease(this.target, 'PTTL')
    const ttlMs = reply?.$case === 'count' ? Number(reply.value) : -2
    if (ttlMs === -2) return null
    return ttlMs === -1 ? Number.POSITIVE_INFINITY : ttlMs
  }

  /** Resolves after at most `ms`, and earlier if the key may have changed. */
  async wait(ms: number): Promise<void> {
    if (this.watcher === null && performance.now() - this.watchedMs >= pollMsMax) void this.watch()
    if (!this.isWoken) await this.pause.wait(Math.min(ms + 1, pollMsMax))
    this.isWoken = false
  }

  /** Resolves at the next `wake` or when the signal aborts, without watching the key. Throws if the client has lost every node. */
  async woken(): Promise<void> {
    await new Promise<void>(resolve => {
      this.onWake = resolve
    })
    this.isWoken = false
    this.checkReachable()
  }

  /** Pauses after an error that a failover or a retry can fix, and throws any other error. */
  async recover(error: unknown): Promise<void> {
    const isQueueFull = error instanceof CallError && error.code === 'QUEUE_FULL'
    if (!isQueueFull && !isTransient(error)) throw error
    this.checkReachable(error)
    await this.wait(retryMs)
  }

  private checkReachable(cause?: unknown): void {
    const { engine, name } = this.target
    const { loss } = engine.nodes
    if (loss !== null) throw rejectionOf(name, loss.code, loss.text, cause)
  }

  wake(): void {
    this.isWoken = true
    this.pause.wake()
    this.onWake()
  }

  close(): void {
    this.unlisten()
    this.watcher?.close()
  }

  private async watch(): Promise<void> {
    const { engine, key, timeoutMs } = this.target
    const options = { engine, key, timeoutMs, prefix: null, from: null, signal: null }
    this.watcher = new Watcher({ ...options, hasValues: false, decode: decodeBytes })
    this.watchedMs = performance.now()
    try {
      await this.watcher.ready()
      // The key may have changed before the watch opened.
      this.wake()
      for await (const { kind } of this.watcher) if (kind !== 'set' || this.wakesOn === 'change') this.wake()
    } catch {
      // Polling continues, and the caller's own reads report any lasting error.
    }
    this.watcher = null
    this.wake()
  }
}
