/**
 * Limits the memory of the large replies that a node has not sent yet, for all protocols and for other nodes.
 *
 * The size of a reply is known only once its read has run. A large reply that does not fit is therefore dropped at once. The
 * read waits for a reservation of that size, and runs again. Until then it holds no memory.
 *
 * A write cannot run again, so its reply is always kept, and its shard never waits. A pipeline of such writes reserves memory for
 * each bundle (shard-calls.ts). Otherwise only the hard limits of the connections bound them (wire/shared/connections.ts).
 *
 * Clients that do not read must not stop the others:
 *
 * - A reply fits only if it leaves as much space as it takes. Replies of one size therefore cannot fill the budget, and smaller
 *   ones pass them.
 * - While memory is short, connections that take nothing are closed (wire/shared/slow-readers.ts).
 *
 * Responses that wait for an earlier one of their pipeline fill the budget too, and only that one frees them (`ReplyTurn`).
 */

import type { Clock } from '../../../base/lib/clock.ts'
import { dispose } from '../../../base/lib/disposable.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { bytesOfReply } from '../../../core/commands/machine/operations.ts'
import { EncodedList } from '../../../core/commands/shared/encoded-list.ts'

export const replyLimits = {
  bytesMax: 128 * 1024 * 1024,
  /** A smaller reply never waits. */
  largeBytes: 64 * 1024,
  reviewMs: 250,
  /** A reply of any size fits while less than this part of the limit is held. */
  idleShare: 1 / 8,
} as const

/** The connections that hold the unsent responses. */
export interface Readers {
  /**
   * Called every `elapsedMs` while memory is short. Closes the connections that take nothing, and returns the bytes that are
   * unsent because their connections are behind.
   */
  review(elapsedMs: number): number
}

/**
 * A call's position among responses that are sent in order. Only the first call that lacks its response may start beyond the limit. The
 * reply of a later one would only join those that wait, until their connection is closed although its client reads.
 */
export interface ReplyTurn {
  /** The responses that wait for this call's. Null until it is the first, and its client has taken most of the earlier ones. */
  heldUpBytes: number | null
  /** Set by the budget while the call waits. The connection calls it whenever it has set `heldUpBytes`. */
  onHeldUp: (() => void) | null
}

interface Waiting {
  readonly turn: ReplyTurn | null
  readonly bytes: number
  readonly arrival: number
  readonly isForwarded: () => boolean
  readonly start: (release: () => void) => void
}

export class ReplyBudget {
  /** The number of replies that did not fit. */
  waits = 0
  private readonly clock: Clock
  private readonly bytesMax: number
  private readers: Readers | null = null
  /** Unsent responses, reservations, and accepted replies that their protocol may not have charged yet. */
  private heldBytes = 0
  /** The parts of `heldBytes` that are freed by work that is in progress: at this node, and in reads that other nodes run. */
  private readonly working = { here: 0, elsewhere: 0 }
  /** One queue for each power of two of the size, the smallest first. */
  private readonly queues: Set<Waiting>[] = []
  private oldest: Waiting | null = null
  /** The replies that have passed the oldest one. At `bytesMax` it has its turn, and the others wait for it. */
  private passedBytes = 0
  private isReviewDue = false

  constructor(clock: Clock, bytesMax: number = replyLimits.bytesMax) {
    this.clock = clock
    this.bytesMax = bytesMax
  }

  get hasWaiting(): boolean {
    return this.oldest !== null
  }

  setReaders(readers: Readers): void {
    this.readers = readers
  }

  /** Counts responses that a connection holds or, if `bytes` is negative, no longer holds. */
  charge(bytes: number): void {
    this.heldBytes += bytes
    if (bytes < 0) this.grant()
    else this.reviewLater()
  }

  /** Marks charged bytes as being encoded or, if `bytes` is negative, as no longer so. */
  noteEncoding(bytes: number): void {
    this.working.here += bytes
  }

  /** Returns 0 if the reply may be kept. Otherwise it may have been freed, and the caller must `reserve` the size that is returned. */
  excessOf(reply: Reply, mayPass = true): number {
    const bytes = bytesOfReply(reply)
    if (bytes < replyLimits.largeBytes) return 0
    if (!mayPass || this.isTurnOfOldest || !this.fits(bytes)) {
      if (reply instanceof EncodedList) dispose(reply.encoded)
      return bytes
    }
    if (this.hasWaiting) this.passedBytes += bytes
    this.heldBytes += bytes
    this.release(bytes)
    return 0
  }

  /** Counts a reply that cannot be dropped, such as that of a write. */
  keep(reply: Reply): void {
    const bytes = bytesOfReply(reply)
    if (bytes < replyLimits.largeBytes) return
    this.heldBytes += bytes
    this.release(bytes)
  }

  /** Reservations of one size resolve in order, each with the function that the caller must call when its read has ended. */
  reserve(bytes: number, isForwarded: () => boolean, turn: ReplyTurn | null = null): Promise<() => void> {
    return new Promise(start => {
      const waiting = { turn, bytes, arrival: this.waits++, isForwarded, start }
      while (this.queues.length <= rankOf(bytes)) this.queues.push(new Set())
      this.queues[rankOf(bytes)]!.add(waiting)
      this.oldest ??= waiting
      this.grant()
      if (turn !== null) this.startWhenAwaited(waiting, turn)
      this.reviewLater()
    })
  }

  /** A read that frees at least as much as it takes need not fit. Such reads can at most double what is held. */
  private startWhenAwaited(waiting: Waiting, turn: ReplyTurn): void {
    const { bytes } = waiting
    // A call on several shards can wait several times.
    const notifyOthers = turn.onHeldUp
    turn.onHeldUp = () => {
      notifyOthers?.()
      if ((turn.heldUpBytes ?? 0) >= bytes && this.queues[rankOf(bytes)]!.has(waiting)) this.start(waiting)
    }
    turn.onHeldUp()
  }

  /** Takes effect after this turn, by when the protocol has charged the response. */
  private release(bytes: number): void {
    this.clock.after(0, () => this.charge(-bytes))
  }

  private get isTurnOfOldest(): boolean {
    return this.passedBytes >= this.bytesMax
  }

  private fits(bytes: number, heldBytes = this.heldBytes): boolean {
    return heldBytes + 2 * bytes <= this.bytesMax || heldBytes < this.bytesMax * replyLimits.idleShare
  }

  private grant(): void {
    while (this.oldest !== null && this.fits(this.oldest.bytes)) this.start(this.oldest)
    if (this.oldest === null) return
    for (const queue of this.queues)
      for (const waiting of queue) {
        if (this.isTurnOfOldest || !this.fits(waiting.bytes)) break
        this.start(waiting)
      }
  }

  private start(waiting: Waiting): void {
    const { bytes } = waiting
    const where = waiting.isForwarded() ? 'elsewhere' : 'here'
    this.queues[rankOf(bytes)]!.delete(waiting)
    this.heldBytes += bytes
    this.working[where] += bytes
    waiting.start(() => {
      this.working[where] -= bytes
      this.release(bytes)
    })
    if (waiting !== this.oldest) {
      this.passedBytes += waiting.bytes
      return
    }
    this.passedBytes = 0
    this.oldest = null
    for (const [first] of this.queues)
      if (first !== undefined && (this.oldest === null || first.arrival < this.oldest.arrival))
        this.oldest = first
  }

  private reviewLater(): void {
    if (this.isReviewDue || (!this.hasWaiting && this.heldBytes <= this.bytesMax)) return
    this.isReviewDue = true
    const { oldest, heldBytes, isTurnOfOldest } = this
    this.clock.after(replyLimits.reviewMs, () => {
      this.isReviewDue = false
      const unreadBytes = this.readers?.review(replyLimits.reviewMs) ?? 0
      const isMoving = this.oldest !== oldest || this.heldBytes + replyLimits.largeBytes <= heldBytes
      if (!isMoving) {
        // Its turn has not helped the oldest one, so the others need not wait for it.
        if (isTurnOfOldest) this.passedBytes = 0
        this.breakCycle(unreadBytes)
        this.grant()
      }
      this.reviewLater()
    })
  }

  /**
   * What neither a reader nor running work holds up may be waiting for this queue: a response behind an earlier one of its pipeline,
   * or a reservation for a read at another node, whose own budget is reserved for reads at this one. The oldest reads then start
   * beyond the limit. Another node waits only for reads that run here, so only those can pass the reads that run elsewhere.
   */
  private breakCycle(unreadBytes: number): void {
    const { working } = this
    const all = this.queues.flatMap(queue => [...queue]).sort((a, b) => a.arrival - b.arrival)
    let bytes = 0
    for (const waiting of all) {
      if (waiting.turn?.heldUpBytes === null) continue
      const endingBytes = unreadBytes + working.here
      if (bytes >= this.bytesMax * replyLimits.idleShare || !this.fits(waiting.bytes, endingBytes)) return
      if (waiting.isForwarded() && !this.fits(waiting.bytes, endingBytes + working.elsewhere)) continue
      bytes += waiting.bytes
      this.start(waiting)
    }
  }
}

const rankOf = (bytes: number) => 32 - Math.clz32(bytes / replyLimits.largeBytes)
