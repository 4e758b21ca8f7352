/**
 * Limits the memory of Kafka work that pauses. A small request can decode or decompress to megabytes, or ask for a response about
 * every partition. Without pauses, only one such request held its memory at a time. With them, all would hold it side by side, and
 * finish together at the end. So the work reserves its estimated size first, and waits in line if that does not fit.
 *
 * - Each line is first come, first served, and admits at least two at a time.
 * - Nothing waits for a line while it holds a reservation, so nothing deadlocks.
 * - Requests and responses have a line each, so that producers and consumers never wait behind a burst of Metadata requests.
 */
import type { Clock } from '../../base/lib/clock.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'

export const memoryLineLimits = {
  /** One thread does all this work, so admitting more would not finish it sooner. */
  bytesMax: 16 * 1024 * 1024,
  /** A response up to this size needs no reservation. */
  smallBytesMax: 256 * 1024,
} as const

/** The memory of one partition, offset, member or config in a response that is not encoded yet, without its text. */
export const itemBytes = 128

class MemoryLine {
  bytes = 0
  readonly waiting = new Fifo<{ readonly bytes: number; readonly admit: () => void }>()

  fits(bytes: number): boolean {
    return this.bytes + bytes <= memoryLineLimits.bytesMax
  }

  release(bytes: number): void {
    this.bytes -= bytes
    while (this.waiting.length > 0 && this.fits(this.waiting.first!.bytes)) {
      const next = this.waiting.shift()!
      this.bytes += next.bytes
      next.admit()
    }
  }
}

const lines = new WeakMap<Clock, Readonly<Record<'requests' | 'responses', MemoryLine>>>()

export class Reservation {
  private readonly line: MemoryLine
  private bytes = 0

  /** The nodes of one thread share their clock, and therefore their lines. */
  constructor(clock: Clock, kind: 'requests' | 'responses') {
    if (!lines.has(clock)) lines.set(clock, { requests: new MemoryLine(), responses: new MemoryLine() })
    this.line = lines.get(clock)![kind]
  }

  /** Raises it to `bytes` if that needs no wait. */
  tryRaise(bytes: number): boolean {
    const { line } = this
    const more = counted(bytes) - this.bytes
    if (more <= 0) return true
    if (!line.fits(more) || (this.bytes === 0 && line.waiting.length > 0)) return false
    line.bytes += more
    this.bytes += more
    return true
  }

  /** Releases what it has, and waits for `bytes`. */
  async renew(bytes: number): Promise<void> {
    this.release()
    if (this.tryRaise(bytes)) return
    await new Promise<void>(admit => this.line.waiting.push({ bytes: counted(bytes), admit }))
    this.bytes = counted(bytes)
  }

  release(): void {
    const { bytes } = this
    this.bytes = 0
    if (bytes > 0) this.line.release(bytes)
  }
}

/** Larger work counts as half of a line, so that one slow request cannot block it. */
const counted = (bytes: number) => Math.min(bytes, memoryLineLimits.bytesMax / 2)

interface Expansion<Result> {
  /** Names the work in the report of a stall. */
  readonly name: string
  /** What it can hold while it pauses. */
  readonly bytes: number
  /** It probably needs no pause. Its first increment then runs without waiting, and is repeated if the work does pause. */
  readonly isShort?: boolean
  readonly start: () => Pausable<Result>
}

/** Decodes or decompresses a part of a request, once there is memory for the result. */
export async function expand<Result>(clock: Clock, expansion: Expansion<Result>): Promise<Result> {
  const { name, bytes, isShort = false, start } = expansion
  const reservation = new Reservation(clock, 'requests')
  if (!reservation.tryRaise(bytes)) {
    const first = isShort ? start().next() : null
    if (first?.done === true) return first.value
    await reservation.renew(bytes)
    // Those that are admitted together must not all start in one turn.
    await turnBudgetOf(clock).pause(name)
  }
  try {
    return await turnBudgetOf(clock).run(name, start())
  } finally {
    reservation.release()
  }
}
