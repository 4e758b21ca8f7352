/**
 * Writes a log without blocking the caller. A full or hung disk, or a pipe that is not being read, loses log lines but
 * does not affect the service. Lines wait in a bounded queue. Once it fills, new lines are dropped and counted until it
 * drains, and then one line at the gap reports how many are missing.
 */
import type { Clock } from './clock.ts'
import { systemReason } from './system-reason.ts'

/** The destination of a log. */
export interface LogSink {
  /**
   * Calls `done`, possibly synchronously, with the number of bytes written or an error. Only one write may be in
   * flight.
   */
  write(bytes: Uint8Array, done: (error: Error | null, count: number) => void): void
  /** A synchronous write for use at exit. It can block the process for as long as the disk takes. */
  writeNow(bytes: Uint8Array): number
}

/** Formats the line that replaces `lines` dropped lines. */
export type GapLine = (lines: number, reason: string, wallMs: number) => string

export const queueBytesMax = 1024 * 1024
/** Retry delay while the reader is behind. */
const fullRetryMs = 20
/** Retry delay after an error. It is longer because a full disk tends to stay full. */
const errorRetryMs = 1_000
/** A log that accepts nothing for this long is considered stuck, and the process exits without waiting for it. */
const flushMsMax = 1_000
const tooSlow = 'they were not read or written fast enough'

export class LogWriter {
  private readonly sink: LogSink
  private readonly clock: Clock
  private readonly gapLine: GapLine
  private readonly queueBytesMax: number
  private lines: string[] = []
  /** Size of `lines` and `rest` in characters, which is accurate enough for a limit. */
  private queued = 0
  /** The unwritten part of the current batch. */
  private rest: Uint8Array | null = null
  /** True while a write to the sink is in flight. */
  isWriting = false
  /** When `rest` was created or the sink last accepted part of it. */
  private progressAtMs = 0
  private cancelRetry: (() => void) | null = null
  private dropped = 0
  private reason = tooSlow
  private waiters: (() => void)[] = []

  constructor(sink: LogSink, clock: Clock, gapLine: GapLine = gapAsJson, bytesMax = queueBytesMax) {
    this.queueBytesMax = bytesMax
    this.sink = sink
    this.clock = clock
    this.gapLine = gapLine
  }

  /** `line` must end with a newline. */
  write(line: string): void {
    if (this.dropped > 0 || this.queued + line.length > this.queueBytesMax) {
      this.dropped++
      return
    }
    this.push(line)
    this.pump()
  }

  /** Resolves when all lines are written, a write fails or the log is stuck. */
  flush(): Promise<void> {
    return new Promise(resolve => {
      // Use a real timer: unlike the Clock's timers, it keeps the process alive.
      const timer = setTimeout(resolve, this.flushMsLeft)
      this.waiters.push(() => {
        clearTimeout(timer)
        resolve()
      })
      this.retry()
    })
  }

  /** Synchronously writes the queued lines before exit, for at most one second. */
  flushNow(): void {
    // For a stuck log the deadline has already passed, because a second write would hang like the first.
    const deadline = this.clock.now() + this.flushMsLeft
    const unwritten = this.isWriting || this.rest === null ? [] : [this.rest]
    let left: Uint8Array = Buffer.concat([...unwritten, Buffer.from(this.lines.join(''))])
    this.lines = []
    if (!this.isWriting) this.rest = null
    while (left.length > 0 && this.clock.now() < deadline) {
      try {
        left = left.subarray(this.sink.writeNow(left))
      } catch (error) {
        // There is nowhere left to report the error.
        if (!isReaderBehind(error)) return
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, fullRetryMs)
      }
    }
  }

  private get flushMsLeft(): number {
    return this.rest === null ? flushMsMax : Math.max(0, this.progressAtMs + flushMsMax - this.clock.now())
  }

  private push(line: string): void {
    this.lines.push(line)
    this.queued += line.length
  }

  private retry(): void {
    this.cancelRetry?.()
    this.cancelRetry = null
    this.pump()
  }

  private pump(): void {
    if (this.isWriting || this.cancelRetry !== null) return
    if (this.rest === null && !this.takeNext()) {
      for (const resolve of this.waiters.splice(0)) resolve()
      return
    }
    this.isWriting = true
    this.sink.write(this.rest!, (error, count) => {
      this.isWriting = false
      if (error === null) this.taken(count)
      else this.failed(error)
    })
  }

  /** Starts the next batch. Returns false if nothing is queued. */
  private takeNext(): boolean {
    if (this.lines.length === 0 && this.dropped > 0) {
      this.push(this.gapLine(this.dropped, this.reason, this.clock.wall()))
      this.dropped = 0
      this.reason = tooSlow
    }
    if (this.lines.length === 0) return false
    this.rest = Buffer.from(this.lines.join(''))
    this.lines = []
    this.progressAtMs = this.clock.now()
    return true
  }

  private taken(count: number): void {
    this.rest = this.rest!.subarray(count)
    if (count > 0) this.progressAtMs = this.clock.now()
    if (this.rest.length === 0) {
      this.rest = null
      this.queued = this.lines.reduce((sum, line) => sum + line.length, 0)
    }
    this.pump()
  }

  private failed(error: Error): void {
    const isBehind = isReaderBehind(error)
    if (!isBehind) {
      this.reason = systemReason(error)
      for (const resolve of this.waiters.splice(0)) resolve()
    }
    this.cancelRetry = this.clock.after(isBehind ? fullRetryMs : errorRetryMs, () => this.retry())
  }
}

/** Whether the error means that the pipe, socket or terminal is full. */
function isReaderBehind(error: unknown): boolean {
  return (error as NodeJS.ErrnoException).code === 'EAGAIN'
}

/** Reports a gap in the same JSON format as the rest of a node's log. */
export const gapAsJson: GapLine = (lines, why, wallMs) => {
  const time = new Date(wallMs).toISOString()
  return `${JSON.stringify({ level: 'warn', time, lines, why, msg: 'log lines were dropped' })}\n`
}
