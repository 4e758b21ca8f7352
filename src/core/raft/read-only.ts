/**
 * ReadIndex: linearizable reads without a log entry (thesis §6.4). The leader records its commit index, confirms with a
 * round of heartbeats that it was still the leader *after* the read arrived, and returns the index. Any replica that
 * has applied that index can serve the read.
 *
 * Requests are numbered. A heartbeat carries the latest number, and its response confirms that request and all earlier
 * ones. The number confirmed by a quorum is computed like a commit index. One round serves any number of reads, and the
 * next heartbeat covers for a lost one.
 */
import type { AckedIndexes } from './quorum.ts'

/** The most reads that may wait for confirmation, and separately for the leader's first commit. */
export const readsWaitingMax = 4_096

export interface ReadRequest {
  /** The requester: this replica, or one that forwarded the read. */
  readonly from: number
  /** An opaque value chosen by the reader. */
  readonly context: Uint8Array
}

/** A read that may be served once the state machine has applied `index`. */
export interface ReadState {
  readonly index: number
  readonly context: Uint8Array
}

interface Waiting {
  readonly request: ReadRequest
  readonly index: number
  readonly number: number
}

export class ReadOnly implements AckedIndexes {
  private latest = 0
  private waiting: Waiting[] = []
  private readonly acked = new Map<number, number>()

  get count(): number {
    return this.waiting.length
  }

  /** Queues a read. The leader `self` confirms it implicitly. */
  add(request: ReadRequest, commitIndex: number, self: number): void {
    this.latest++
    this.waiting.push({ request, index: commitIndex, number: this.latest })
    this.acked.set(self, this.latest)
  }

  /** The latest request number as 8 big-endian bytes, or null if no read is waiting. */
  heartbeatContext(): Uint8Array | null {
    if (this.waiting.length === 0) return null
    const context = new Uint8Array(8)
    for (let at = 7, rest = this.latest; rest > 0; at--, rest = Math.floor(rest / 256)) context[at] = rest
    return context
  }

  recordAck(id: number, context: Uint8Array): void {
    if (context.length !== 8) return
    let number = 0
    for (let at = 0; at < 8; at++) number = number * 256 + context[at]!
    if (number > (this.acked.get(id) ?? 0)) this.acked.set(id, number)
  }

  ackedIndex(id: number): number | undefined {
    return this.acked.get(id)
  }

  /** Removes and returns the requests up to number `confirmed`. */
  advance(confirmed: number): readonly Waiting[] {
    let count = 0
    while (count < this.waiting.length && this.waiting[count]!.number <= confirmed) count++
    return this.waiting.splice(0, count)
  }

  /** Drops all waiting reads, as required when leadership is lost. */
  reset(): void {
    this.latest = 0
    this.waiting = []
    this.acked.clear()
  }
}
