/**
 * Limits the memory of the large replies that a node has not sent yet, for all protocols and for other nodes.
 *
 * The size of a reply is known only once its read has run. A large reply that does not fit is therefore dropped at once. The
 * read waits for a reservation of that size, and runs again. Until then it holds no memory.
 *
 * A write cannot run again, so its reply is kept.
 *
 * A client that does not read must not stop the others. If little is sent for a while, the unsent bytes are written
 * off, and others continue with a small allowance. The limits of its connection deal with that client (wire/shared/connections.ts).
 */
import type { Reply } from '../../commands/command.ts'
import { bytesOfReply } from '../../commands/machine/operations.ts'
import type { Clock } from '../../lib/clock.ts'
import { Fifo } from '../../lib/fifo.ts'

export const replyLimits = {
  bytesMax: 128 * 1024 * 1024,
  /** A smaller reply never waits. */
  largeBytes: 64 * 1024,
  stalledMs: 1_000,
  /** The part of the limit that is available beyond the bytes that are written off. */
  allowance: 1 / 8,
} as const

export class ReplyBudget {
  /** The number of replies that did not fit. */
  waits = 0
  private readonly clock: Clock
  private readonly bytesMax: number
  private unsentBytes = 0
  /** Reservations, and accepted replies that their protocol may not have charged yet. */
  private promisedBytes = 0
  private writtenOffBytes = 0
  private readonly waiting = new Fifo<{ readonly bytes: number; readonly start: () => void }>()
  /** The unsent bytes that have left since the last review. */
  private sentBytes = 0
  private isReviewDue = false

  constructor(clock: Clock, bytesMax: number = replyLimits.bytesMax) {
    this.clock = clock
    this.bytesMax = bytesMax
  }

  get hasWaiting(): boolean {
    return this.waiting.length > 0
  }

  /** Counts responses that a connection holds or, if `bytes` is negative, no longer holds. */
  charge(bytes: number): void {
    this.unsentBytes += bytes
    if (bytes >= 0) return
    this.sentBytes -= bytes
    this.freed()
  }

  /** Returns 0 if the reply may be kept. Otherwise the caller must drop it, and `reserve` the size that is returned. */
  excessOf(reply: Reply): number {
    const bytes = bytesOfReply(reply)
    if (bytes < replyLimits.largeBytes) return 0
    if (this.hasWaiting || !this.fits(bytes)) return bytes
    this.promisedBytes += bytes
    this.release(bytes)
    return 0
  }

  /** Counts the reply of a write. */
  keep(reply: Reply): void {
    const bytes = bytesOfReply(reply)
    if (bytes < replyLimits.largeBytes) return
    this.promisedBytes += bytes
    this.release(bytes)
  }

  /** Resolves in the order of the calls. The caller must `release` the bytes when its read has ended. */
  reserve(bytes: number): Promise<void> {
    this.waits++
    return new Promise(start => {
      this.waiting.push({ bytes, start })
      this.grant()
      this.reviewLater()
    })
  }

  /** Takes effect after this turn, by when the protocol has charged the response. */
  release(bytes: number): void {
    this.clock.after(0, () => {
      this.promisedBytes -= bytes
      this.freed()
    })
  }

  private freed(): void {
    if (this.writtenOffBytes > 0)
      this.writtenOffBytes = Math.min(this.writtenOffBytes, this.unsentBytes + this.promisedBytes)
    this.grant()
  }

  /** A reply of any size fits if nothing else is held. */
  private fits(bytes: number): boolean {
    const heldBytes = this.unsentBytes + this.promisedBytes
    const allowedBytes = this.writtenOffBytes + this.bytesMax * replyLimits.allowance
    return heldBytes + bytes <= this.bytesMax || heldBytes < allowedBytes
  }

  private grant(): void {
    while (this.hasWaiting && this.fits(this.waiting.first!.bytes)) {
      const { bytes, start } = this.waiting.shift()!
      this.promisedBytes += bytes
      start()
    }
  }

  private reviewLater(): void {
    if (this.isReviewDue || !this.hasWaiting) return
    this.isReviewDue = true
    this.sentBytes = 0
    this.clock.after(replyLimits.stalledMs, () => {
      this.isReviewDue = false
      // A read with a reservation can also be stuck, for example behind a lock.
      if (this.sentBytes < this.bytesMax * replyLimits.allowance)
        this.writtenOffBytes = this.unsentBytes + this.promisedBytes
      this.grant()
      this.reviewLater()
    })
  }
}
