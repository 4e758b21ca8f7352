/**
 * Paces the reads of consumers, for every protocol, so that a backlog does not take their connections to the hard limits
 * (connections.ts). Unlike other replies (node/routing/reply-budget.ts), such a read can choose its size.
 *
 * - Reads shrink as their connection or the node fills up. Calls that the client does not read therefore hold little, and the others
 *   continue.
 * - A read returns at least one record, so it reserves memory for a large one too, and waits if that does not fit.
 */
import { RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import type { ConnectionLimits } from './options.ts'

export const readBudgetLimits = {
  readBytesMin: 16 * 1024,
  /** By how much a read is expected to exceed its size, at most. */
  recordBytes: 1024 * 1024,
  reviewMs: 250,
  /** A read that takes longer is waiting for a leader, and must not hold up those of other shards. */
  reservedMsMax: 2_000,
  /** Memory that lets no read start for this long belongs to clients that do not read. */
  stuckMsMax: 2_000,
} as const

/** Parts of a hard limit: at the first, reads have their least size, and at the second, they wait. */
const shrunkShare = 1 / 4
const fullShare = 5 / 8
/** One read gets this part of what is left below `shrunkShare`. */
const readShare = 1 / 8

/** The reads that have started, and whose responses are not charged yet. */
export class ReservedReads {
  count = 0
  bytes = 0

  add(count: 1 | -1, bytes: number): void {
    this.count += count
    this.bytes += count * bytes
  }

  get bytesMax(): number {
    return this.bytes + this.count * readBudgetLimits.recordBytes
  }
}

/** What is used of a connection. */
export interface Reader {
  readonly bytes: number
  readonly reserved: ReservedReads
  readonly socket: { readonly bytesWritten: number }
}

interface AllReaders {
  readonly bytes: number
  readonly clock: Clock
  readonly limits: Pick<ConnectionLimits, 'connectionBytesMax' | 'allBytesMax' | 'stalledMsMax'>
}

/** Calls `read` with at most `bytesWanted` once there is memory. Rejects with OVERLOADED, also if the signal aborts before. */
export type PacedRead = <Result>(
  bytesWanted: number,
  signal: AbortSignal,
  read: (bytesMax: number) => Promise<Result>,
) => Promise<Result>

interface Reservation {
  readonly reader: Reader
  readonly bytes: number
  ageMs: number
}

interface Waiting {
  readonly bytesWanted: number
  readonly signal: AbortSignal
  readonly resolve: (reservation: Reservation) => void
  readonly reject: (error: unknown) => void
}

/** The waiting reads of one connection. Its limit of open calls bounds their number. */
interface Line {
  readonly reads: Fifo<Waiting>
  /** How much the socket had taken at its last progress, and for how long it has made none. */
  writtenBytes: number
  stalledMs: number
}

export class ReadBudget {
  /** The number of reads that have waited. */
  waits = 0
  private readonly all: AllReaders
  private readonly reserved = new ReservedReads()
  private readonly running = new Set<Reservation>()
  private readonly ended: Reservation[] = []
  /** The connections take turns in this order. */
  private readonly lines = new Map<Reader, Line>()
  /** What the node held when reads had last waited for `stuckMsMax`, as far as it still does. Reads share the rest. */
  private stuckBytes = 0
  /** For how long no read has started, although one has waited for nothing but other connections. */
  private stuckMs = 0
  private isGrantDue = false
  private isReviewDue = false

  constructor(all: AllReaders) {
    this.all = all
  }

  /** The most that a read for this connection should return now, if `calls` of them may run without a reservation. */
  sizeFor(reader: Reader, calls = 1): number {
    const { limits, bytes } = this.all
    const freeBytes = Math.min(
      shrunkShare * limits.connectionBytesMax - reader.bytes - reader.reserved.bytes,
      shrunkShare * limits.allBytesMax - bytes - this.reserved.bytes,
    )
    return Math.max(readBudgetLimits.readBytesMin, Math.floor(Math.min(readShare, 1 / calls) * freeBytes))
  }

  /** See `PacedRead`. The caller must charge its response in the turn in which the read ends. */
  async read<Result>(
    reader: Reader,
    bytesWanted: number,
    signal: AbortSignal,
    read: (bytesMax: number) => Promise<Result>,
  ): Promise<Result> {
    const reservation =
      this.lines.size === 0 && this.fits(reader)
        ? this.reserve(reader, bytesWanted)
        : await new Promise<Reservation>((resolve, reject) =>
            this.enqueue(reader, { bytesWanted, signal, resolve, reject }),
          )
    try {
      return await read(reservation.bytes)
    } finally {
      this.ended.push(reservation)
      this.grantSoon()
    }
  }

  /** Must be called when a connection holds less. */
  noteFreed(): void {
    if (this.stuckBytes > this.all.bytes) this.stuckBytes = this.all.bytes
    if (this.lines.size > 0) this.grantSoon()
  }

  private isFull(reader: Reader): boolean {
    return reader.bytes + reader.reserved.bytesMax > this.fullBytes
  }

  private fits(reader: Reader): boolean {
    const { all, stuckBytes } = this
    // A part of its own bytes counts twice, so that slow connections leave space for those that hold little.
    const bytes = all.bytes + this.reserved.bytesMax + shrunkShare * Math.max(0, reader.bytes - stuckBytes)
    return !this.isFull(reader) && bytes <= stuckBytes + fullShare * (all.limits.allBytesMax - stuckBytes)
  }

  private reserve(reader: Reader, bytesWanted: number): Reservation {
    const reservation = { reader, bytes: Math.min(bytesWanted, this.sizeFor(reader)), ageMs: 0 }
    this.running.add(reservation)
    this.reserved.add(1, reservation.bytes)
    reader.reserved.add(1, reservation.bytes)
    this.stuckMs = 0
    return reservation
  }

  private release(reservation: Reservation): void {
    if (!this.running.delete(reservation)) return
    this.reserved.add(-1, reservation.bytes)
    reservation.reader.reserved.add(-1, reservation.bytes)
  }

  private enqueue(reader: Reader, waiting: Waiting): void {
    const line = this.lines.get(reader) ?? { reads: new Fifo<Waiting>(), writtenBytes: 0, stalledMs: 0 }
    this.lines.set(reader, line)
    line.reads.push(waiting)
    this.waits++
    this.grantSoon()
    this.reviewLater()
  }

  private grantSoon(): void {
    if (this.isGrantDue) return
    this.isGrantDue = true
    setImmediate(() => {
      this.isGrantDue = false
      for (const reservation of this.ended.splice(0)) this.release(reservation)
      // A line that moves to the back is visited again.
      for (const [reader, line] of this.lines) {
        const { bytesWanted, signal, resolve, reject } = line.reads.first!
        if (signal.aborted) reject(this.overloaded())
        else if (this.fits(reader)) resolve(this.reserve(reader, bytesWanted))
        else continue
        line.reads.shift()
        this.lines.delete(reader)
        if (line.reads.length > 0) this.lines.set(reader, line)
      }
    })
  }

  /** Time counts in reviews, so a pause of this node does not count against its clients. */
  private reviewLater(): void {
    if (this.isReviewDue || this.lines.size === 0) return
    const { reviewMs, reservedMsMax, stuckMsMax } = readBudgetLimits
    this.isReviewDue = true
    this.all.clock.after(reviewMs, () => {
      this.isReviewDue = false
      for (const reservation of this.running) {
        reservation.ageMs += reviewMs
        if (reservation.ageMs >= reservedMsMax) this.release(reservation)
      }
      // Clients that do not read must not stop the others. The hard limit closes them if it comes to that.
      if ([...this.lines.keys()].some(each => !this.isFull(each))) this.stuckMs += reviewMs
      if (this.stuckMs >= stuckMsMax) this.stuckBytes = this.all.bytes
      for (const [reader, line] of this.lines) this.reviewLine(reader, line, reviewMs)
      this.grantSoon()
      this.reviewLater()
    })
  }

  /** A client may be waiting for one of these calls before it reads those that fill its connection. */
  private reviewLine(reader: Reader, line: Line, elapsedMs: number): void {
    const { stalledMsMax } = this.all.limits
    const { bytesWritten } = reader.socket
    if (reader.bytes <= this.fullBytes || bytesWritten - line.writtenBytes >= readBudgetLimits.readBytesMin) {
      line.writtenBytes = bytesWritten
      line.stalledMs = 0
    } else line.stalledMs += elapsedMs
    if (line.stalledMs < stalledMsMax) return
    while (line.reads.length > 0) line.reads.shift()!.reject(this.overloaded())
    this.lines.delete(reader)
  }

  private overloaded(): RoundhouseError {
    const what = 'bytes of unread responses on this connection'
    return new RoundhouseError('OVERLOADED', { what, max: this.fullBytes })
  }

  private get fullBytes(): number {
    return Math.floor(fullShare * this.all.limits.connectionBytesMax)
  }
}
