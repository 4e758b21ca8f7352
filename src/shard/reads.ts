import type { StateMachine } from '../commands/machine/machine.ts'
import { RoundhouseError } from '../errors.ts'
import { fromLatin1 } from '../lib/bytes.ts'
import type { Read } from './proposal.ts'
import type { Replica } from './replica.ts'

/** The private parts of a replica that its reads need. */
export interface ReadsOptions {
  readonly machine: StateMachine
  /** The timestamp that a new entry would get, or null while the cluster time is unknown. */
  readonly stampMs: () => number | null
  /** Proposes an entry that advances the log clock, and returns its index. Returns null if Raft rejects it. */
  readonly proposeClock: (stampMs: number) => number | null
}

/** Reads that share one confirmation of leadership. */
interface Asked {
  readonly number: number
  reads: readonly Read[]
}

/** Reads that may be served once `index` is applied. */
interface Confirmed {
  readonly index: number
  reads: readonly Read[]
}

/**
 * The linearizable reads of one replica (thesis §6.4). A read moves from queued → asked (a quorum is confirming the
 * leader) → confirmed → served, in order of arrival, and is settled exactly once.
 */
export class Reads {
  private readonly replica: Replica
  private readonly options: ReadsOptions
  private queued: Read[] = []
  private asked: Asked[] = []
  private confirmed: Confirmed[] = []
  /** Reads of a key that has expired by the wall clock but not by the log clock. They rerun after a clock entry. */
  private awaitingClock: Read[] = []
  /** The index of the clock entry in flight, or 0. */
  private clockEntryIndex = 0
  private lastNumber = 0

  constructor(replica: Replica, options: ReadsOptions) {
    this.replica = replica
    this.options = options
  }

  get queuedCount(): number {
    return this.queued.length
  }

  /** Whether any read has left the queue and is not settled yet. */
  get isWaiting(): boolean {
    return this.asked.length + this.confirmed.length + this.awaitingClock.length > 0
  }

  enqueue(read: Read): void {
    this.queued.push(read)
  }

  /** Starts one ReadIndex for all queued reads. */
  ask(): void {
    if (this.queued.length === 0) return
    const number = ++this.lastNumber
    this.asked.push({ number, reads: this.queued })
    this.queued = []
    if (this.replica.raft.readIndex(fromLatin1(String(number))) === 'dropped') this.failAll()
  }

  /** Records that the reads up to `number` may be served once `index` is applied. */
  confirm(number: number, index: number): void {
    while (this.asked.length > 0 && this.asked[0]!.number <= number)
      this.confirmed.push({ index, reads: this.asked.shift()!.reads })
  }

  /** Serves the reads whose index is applied. */
  serveApplied(): void {
    const { appliedIndex } = this.replica
    if (appliedIndex >= this.clockEntryIndex) {
      this.clockEntryIndex = 0
      if (this.awaitingClock.length > 0) for (const read of this.awaitingClock.splice(0)) this.serve(read)
    }
    while (this.confirmed.length > 0 && this.confirmed[0]!.index <= appliedIndex)
      for (const read of this.confirmed.shift()!.reads) this.serve(read)
  }

  private serve(read: Read): void {
    const { machine, stampMs, proposeClock } = this.options
    const wallNowMs = stampMs()
    if (wallNowMs === null) {
      read.settle({ ok: false, error: this.replica.clockUnknown(), isDefinite: true })
      return
    }
    const result = machine.read(read.command, read.args, { wallNowMs, database: read.database })
    if (result.kind === 'reply') {
      read.settle({ ok: true, replies: [result.reply], index: result.revision })
    } else if (result.kind === 'refused') {
      if (result.error.code === 'CORRUPT') this.replica.halt(result.error.message)
      read.settle({ ok: false, error: result.error, isDefinite: true })
    } else {
      // The key has expired by the wall clock but not by the log clock. The expiry must be committed before it is
      // reported, or a new leader with a slower clock could bring the key back.
      this.awaitingClock.push(read)
      this.clockEntryIndex ||= proposeClock(wallNowMs) ?? 0
      if (this.clockEntryIndex === 0) this.failAll()
    }
  }

  /** Rejects all pending reads with NOT_LEADER, so that their callers try the leader. */
  failAll(): void {
    const batches = [...this.confirmed, ...this.asked]
    const reads = [...this.awaitingClock, ...batches.flatMap(batch => batch.reads), ...this.queued]
    this.queued = []
    this.asked = []
    this.confirmed = []
    this.awaitingClock = []
    // A clock entry may be lost with the leadership.
    this.clockEntryIndex = 0
    if (reads.length === 0) return
    const error = this.replica.notLeader()
    for (const read of reads) read.settle({ ok: false, error, isDefinite: true })
  }

  /** Fails the reads whose deadline has passed. */
  expire(nowMs: number): void {
    const isInTime = (read: Read) => {
      if (read.deadline > nowMs) return true
      const error = new RoundhouseError('NO_LEADER', { shard: this.replica.group, waitedMs: 0 })
      read.settle({ ok: false, error, isDefinite: true })
      return false
    }
    for (const batch of [...this.confirmed, ...this.asked]) batch.reads = batch.reads.filter(isInTime)
    this.asked = this.asked.filter(batch => batch.reads.length > 0)
    this.confirmed = this.confirmed.filter(batch => batch.reads.length > 0)
    this.awaitingClock = this.awaitingClock.filter(isInTime)
  }
}
