/**
 * Writes a log without ever holding up the caller: a disk that is full or hangs and a pipe that nobody reads cost lines,
 * not the service. Lines wait in a queue of bounded size. When it is full, lines are dropped and counted until all that
 * waits is written; then one line says how many are missing, in the place where they are missing.
 */
import type { Clock } from './clock.ts'
import { systemReason } from './system-reason.ts'

/** Where the bytes go. */
export interface LogSink {
  /** Tells `done`, now or later, how many of `bytes` were taken, or why none was. One write at a time. */
  write(bytes: Uint8Array, done: (error: Error | null, count: number) => void): void
  /** The same for last words, before this returns. It may hold up the process for as long as a disk takes. */
  writeNow(bytes: Uint8Array): number
}

/** What stands where `lines` lines are missing. */
export type GapLine = (lines: number, why: string, wallMs: number) => string

export const queueBytesMax = 1024 * 1024
/** Between two tries while the reader is behind. */
const fullRetryMs = 20
/** Between two tries after an error: a full disk stays full for a while. */
const errorRetryMs = 1_000
/** A log that has taken nothing for so long is stuck. The end of a process does not wait for it then. */
const flushMsMax = 1_000
const tooSlow = 'they were not read or written fast enough'

export class LogWriter {
  private readonly sink: LogSink
  private readonly clock: Clock
  private readonly gapLine: GapLine
  private readonly queueBytesMax: number
  private lines: string[] = []
  /** Of `lines` and `rest`, in characters: near enough for a bound. */
  private queued = 0
  /** What is being written, as far as it was not taken yet. */
  private rest: Uint8Array | null = null
  /** The sink has not answered yet. */
  isWriting = false
  /** When the sink last took a part of `rest`, or was first offered it. */
  private progressAtMs = 0
  private cancelRetry: (() => void) | null = null
  private dropped = 0
  private why = tooSlow
  private waiters: (() => void)[] = []

  constructor(sink: LogSink, clock: Clock, gapLine: GapLine = gapAsJson, bytesMax = queueBytesMax) {
    this.queueBytesMax = bytesMax
    this.sink = sink
    this.clock = clock
    this.gapLine = gapLine
  }

  /** `line` ends with a newline. */
  write(line: string): void {
    if (this.dropped > 0 || this.queued + line.length > this.queueBytesMax) {
      this.dropped++
      return
    }
    this.push(line)
    this.pump()
  }

  /** Resolves when all is written, or can't be: after an error, or when the log is stuck. */
  flush(): Promise<void> {
    return new Promise(resolve => {
      // Not the clock's: its timers keep no process alive, and this one must live so long.
      const timer = setTimeout(resolve, this.flushMsLeft)
      this.waiters.push(() => {
        clearTimeout(timer)
        resolve()
      })
      this.retry()
    })
  }

  /** Last words: writes what waits before it returns, as far as that is possible within a second. */
  flushNow(): void {
    // Of a stuck log it is over already: where one write hangs, another one would hang with it.
    const deadline = this.clock.now() + this.flushMsLeft
    const begun = this.isWriting || this.rest === null ? [] : [this.rest]
    let left: Uint8Array = Buffer.concat([...begun, Buffer.from(this.lines.join(''))])
    this.lines = []
    if (!this.isWriting) this.rest = null
    while (left.length > 0 && this.clock.now() < deadline) {
      try {
        left = left.subarray(this.sink.writeNow(left))
      } catch (error) {
        // There is nowhere left to say so.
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
      else this.refused(error)
    })
  }

  /** False: nothing waits. */
  private takeNext(): boolean {
    if (this.lines.length === 0 && this.dropped > 0) {
      this.push(this.gapLine(this.dropped, this.why, this.clock.wall()))
      this.dropped = 0
      this.why = tooSlow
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

  private refused(error: Error): void {
    const isBehind = isReaderBehind(error)
    if (!isBehind) {
      this.why = systemReason(error)
      for (const resolve of this.waiters.splice(0)) resolve()
    }
    this.cancelRetry = this.clock.after(isBehind ? fullRetryMs : errorRetryMs, () => this.retry())
  }
}

/** The pipe, socket or terminal is full. */
function isReaderBehind(error: unknown): boolean {
  return (error as NodeJS.ErrnoException).code === 'EAGAIN'
}

/** As every line of a node's log. */
export const gapAsJson: GapLine = (lines, why, wallMs) => {
  const time = new Date(wallMs).toISOString()
  return `${JSON.stringify({ level: 'warn', time, lines, why, msg: 'log lines were dropped' })}\n`
}
