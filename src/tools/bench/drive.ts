/**
 * Generates load for a fixed time and measures it. Without a rate, the loop is closed: each operation starts when
 * another finishes, so a stall also pauses the load and the percentiles hide it. At a fixed rate, operation i is due at
 * i/rate and its latency is measured from then, even if no slot was free. That accounts for the requests that would
 * have arrived during a stall (coordinated omission; Tene, "How NOT to Measure Latency", 2015).
 *
 *   |--- warm-up ---|======== window ========|--- drain ---|
 *
 * Throughput counts the operations that complete in the window. Latency covers the operations that were due in the
 * window, however late they complete. An operation that never got a slot counts with its wait until the end of the
 * window.
 */
import { Latencies } from './latencies.ts'
import type { Failure, Latency } from './shared/ports.ts'

/** A slot pauses this long after a failure, to avoid flooding a cluster that is rejecting requests. */
const restMs = 10
/** Time allowed after the window for operations still in flight. */
const drainMsMax = 10_000
const tickMs = 200
/** Limits on the length of a failure message and on the number of distinct messages. */
const failureCharsMax = 200
const failureKindsMax = 16

/**
 * Starts an operation. It must call `done` once, asynchronously, with a failure or null and the bytes and records
 * transferred.
 */
export type StartOperation = (slot: number, done: Done) => void

export type Done = (failure: string | null, bytes: number, records?: number) => void

export interface DriveOptions {
  readonly inFlight: number
  /** Operations per second, or null for a closed loop. */
  readonly rate: number | null
  readonly warmUpMs: number
  readonly durationMs: number
  /** Ends the window early. */
  readonly signal: AbortSignal
  readonly start: StartOperation
  /** Called when the measurement window opens and closes. */
  readonly onOpen: () => void
  readonly onClose: () => void
  readonly onTick: (phase: 'warm-up' | 'measure', done: number, operationsPerSecond: number) => void
}

export interface Driven {
  readonly durationMs: number
  readonly operations: number
  readonly bytes: number
  readonly records: number
  readonly latency: Latency
  readonly failures: readonly Failure[]
}

export function drive(options: DriveOptions): Promise<Driven> {
  return new Promise(resolve => new Drive(options, resolve).start())
}

class Drive {
  private readonly options: DriveOptions
  private readonly resolve: (driven: Driven) => void
  private readonly latencies = new Latencies()
  private readonly failures = new Map<string, number>()
  private readonly idle: number[] = []
  private readonly timers = new Set<NodeJS.Timeout>()
  private phase: 'warm-up' | 'measure' | 'drain' = 'warm-up'
  private startedMs = 0
  private openedMs = Number.POSITIVE_INFINITY
  private closedMs = Number.POSITIVE_INFINITY
  private pending = 0
  /** The index of the next operation, in fixed-rate mode. */
  private next = 0
  private isWaiting = false
  private isEnded = false
  private operations = 0
  private bytes = 0
  private records = 0
  private completed = 0
  private completedAtTick = 0
  private tickedMs = 0

  constructor(options: DriveOptions, resolve: (driven: Driven) => void) {
    this.options = options
    this.resolve = resolve
  }

  start(): void {
    const { inFlight, rate, warmUpMs, signal } = this.options
    this.startedMs = performance.now()
    this.tickedMs = this.startedMs
    for (let slot = inFlight - 1; slot >= 0; slot--) this.idle.push(slot)
    if (warmUpMs === 0) this.open()
    else this.after(warmUpMs, () => this.open())
    if (rate === null) while (this.idle.length > 0) this.onStart(this.idle.pop()!, performance.now())
    else this.release()
    const ticks = setInterval(() => this.tick(), tickMs)
    this.timers.add(ticks)
    signal.addEventListener('abort', this.stop)
    if (signal.aborted) this.stop()
  }

  private readonly stop = () => {
    this.open()
    this.close()
  }

  // --- Operations ---------------------------------------------------------------------------------------------------

  private onStart(slot: number, dueMs: number): void {
    this.pending += 1
    this.options.start(slot, (failure, bytes, records = 0) =>
      this.complete(slot, dueMs, failure, bytes, records),
    )
  }

  private complete(
    slot: number,
    dueMs: number,
    failure: string | null,
    bytes: number,
    records: number,
  ): void {
    if (this.isEnded) return
    const now = performance.now()
    this.pending -= 1
    this.completed += 1
    const isDueInWindow = dueMs >= this.openedMs && dueMs < this.closedMs
    if (failure !== null) {
      if (this.phase === 'measure' || isDueInWindow) this.count(failure)
    } else {
      if (this.phase === 'measure') {
        this.operations += 1
        this.bytes += bytes
        this.records += records
      }
      if (isDueInWindow) this.latencies.add(now - dueMs)
    }
    if (this.phase === 'drain') {
      if (this.pending === 0) this.end()
    } else if (failure === null) this.free(slot)
    else this.after(restMs, () => this.free(slot))
  }

  private free(slot: number): void {
    if (this.phase === 'drain') return
    if (this.options.rate === null) this.onStart(slot, performance.now())
    else {
      this.idle.push(slot)
      this.release()
    }
  }

  /** In fixed-rate mode, starts as many due operations as there are free slots and schedules the next one. */
  private release(): void {
    const now = performance.now()
    while (this.idle.length > 0 && this.dueMs(this.next) <= now)
      this.onStart(this.idle.pop()!, this.dueMs(this.next++))
    // If no slot is free, the next completion calls this method again.
    if (this.idle.length > 0 && !this.isWaiting) {
      this.isWaiting = true
      this.after(Math.max(1, this.dueMs(this.next) - now), () => {
        this.isWaiting = false
        if (this.phase !== 'drain') this.release()
      })
    }
  }

  private dueMs(operation: number): number {
    return this.startedMs + (operation * 1_000) / this.options.rate!
  }

  // --- The window ---------------------------------------------------------------------------------------------------

  private open(): void {
    if (this.phase !== 'warm-up') return
    this.phase = 'measure'
    this.openedMs = performance.now()
    this.options.onOpen()
    this.after(this.options.durationMs, () => this.close())
  }

  private close(): void {
    if (this.phase !== 'measure') return
    this.phase = 'drain'
    this.closedMs = performance.now()
    this.options.onClose()
    if (this.options.rate !== null) {
      for (; this.dueMs(this.next) < this.closedMs; this.next++) {
        const dueMs = this.dueMs(this.next)
        if (dueMs >= this.openedMs) this.latencies.add(this.closedMs - dueMs)
      }
    }
    if (this.pending === 0) this.end()
    else this.after(drainMsMax, () => this.end())
  }

  private end(): void {
    this.isEnded = true
    this.options.signal.removeEventListener('abort', this.stop)
    for (const timer of this.timers) clearTimeout(timer)
    this.timers.clear()
    if (this.pending > 0) this.count('no response', this.pending)
    this.resolve({
      durationMs: this.closedMs - this.openedMs,
      operations: this.operations,
      bytes: this.bytes,
      records: this.records,
      latency: this.latencies.summary(),
      failures: [...this.failures].map(([what, count]) => ({ what, count })),
    })
  }

  private tick(): void {
    if (this.phase === 'drain') return
    const now = performance.now()
    const [sinceMs, forMs] =
      this.phase === 'warm-up'
        ? [this.startedMs, this.options.warmUpMs]
        : [this.openedMs, this.options.durationMs]
    const rate = ((this.completed - this.completedAtTick) * 1_000) / (now - this.tickedMs)
    this.completedAtTick = this.completed
    this.tickedMs = now
    this.options.onTick(this.phase, Math.min(1, (now - sinceMs) / forMs), rate)
  }

  private count(failure: string, times = 1): void {
    const text = failure.slice(0, failureCharsMax)
    const description = this.failures.has(text) || this.failures.size < failureKindsMax ? text : 'others'
    this.failures.set(description, (this.failures.get(description) ?? 0) + times)
  }

  private after(ms: number, action: () => void): void {
    const timer = setTimeout(() => {
      this.timers.delete(timer)
      action()
    }, ms)
    this.timers.add(timer)
  }
}
