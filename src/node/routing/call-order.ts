import { BusyMap } from '../../lib/busy-map.ts'
import { type Deferred, deferred } from '../../lib/deferred.ts'
import type { LocatedCall } from './located-call.ts'

/**
 * Keeps the calls of one client stream in order, shard by shard; those of different shards run concurrently.
 *
 * A call begins when its predecessors on the shard are settled. One thing is faster: writes to a shard that is led here
 * follow each other at once, since the replica's queue and Raft's log keep their order, and what a change of leadership
 * refuses, it refuses from there on. No write overtakes a read (it must not see what comes after it), and none a call that
 * is tried again. Reads run concurrently: this stream changes nothing between them.
 */
export class CallOrder {
  private readonly lines = new BusyMap<number, Line>()

  /** `term`: of a write to a shard that is led here, the term of its leader; null for any other call. */
  enter(shard: number, term: number | null, isRead = false): Turn {
    let line = this.lines.get(shard)
    if (line === undefined) {
      line = {
        term,
        last: null,
        blocking: 0,
        others: 0,
        lastOther: null,
        end: () => this.lines.delete(shard),
      }
      this.lines.set(shard, line)
    }
    // What an earlier leadership proposed may yet turn out to be lost, and would be tried again behind this write.
    const isBlocking = term === null || term !== line.term || line.blocking > 0
    line.term = term
    return new Turn(line, isBlocking, isRead)
  }
}

/** The calls on one shard, from the oldest that is not settled on. */
interface Line {
  /** That of its last call. */
  term: number | null
  last: Turn | null
  /** Calls under way that no write may overtake. */
  blocking: number
  /** Calls under way that no read may overtake: all but reads. A read waits for `lastOther` and all before it. */
  others: number
  lastOther: Turn | null
  readonly end: () => void
}

/** A call's place in its line. Promises are made only for those who have to wait. */
export class Turn {
  /** To wait for before the call begins; null when it may begin now. */
  readonly previous: Promise<void> | null
  next: Turn | null = null
  /** The call, while it waits for `previous`: a write before it may take it along (write-batch.ts). */
  waiting: LocatedCall | null = null
  private readonly line: Line
  /** null: all before it are settled. */
  private before: Turn | null
  private isBlocking: boolean
  private isOther = false
  private hasLeft = false
  private passed: Deferred<void> | null = null

  constructor(line: Line, isBlocking: boolean, isRead: boolean) {
    this.line = line
    this.isBlocking = isBlocking
    this.before = line.last
    if (this.before !== null) this.before.next = this
    line.last = this
    if (isBlocking) line.blocking++
    const awaited = !isRead ? this.before : line.others > 0 ? line.lastOther : null
    this.previous = isBlocking && awaited !== null ? awaited.whenPassed() : null
    if (!isRead) this.stopReads()
  }

  /** The call is to be tried again: after all before it, and no call may overtake it any more. */
  retry(): Promise<void> | null {
    if (!this.isBlocking) this.line.blocking++
    this.isBlocking = true
    if (!this.isOther) this.stopReads()
    return this.before?.whenPassed() ?? null
  }

  /** The call is settled. */
  leave(): void {
    this.hasLeft = true
    if (this.isBlocking) this.line.blocking--
    if (this.isOther) this.line.others--
    if (this.before !== null) return
    let turn: Turn | null = this
    while (turn?.hasLeft) {
      const next: Turn | null = turn.next
      turn.passed?.resolve()
      turn.before = turn.next = null
      turn = next
    }
    if (turn === null) this.line.end()
    else turn.before = null
  }

  private stopReads(): void {
    this.isOther = true
    this.line.others++
    this.line.lastOther = this.line.last
  }

  /** Resolves when this call and all before it are settled. */
  private whenPassed(): Promise<void> {
    this.passed ??= deferred<void>()
    return this.passed.promise
  }
}
