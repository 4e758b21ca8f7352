import { RoundhouseError } from '../../../base/errors.ts'
import { fromLatin1 } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import { appended } from '../../../base/lib/short-list.ts'
import { type TurnBudget, turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { LeaderRunsOptions } from '../jobs/leader-runs.ts'
import { holdsLocks, stalledError } from '../jobs/stalls.ts'
import { spanOf } from '../loop/delays.ts'
import { slowDiskError } from '../loop/prefetcher.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import type { ColdWritesOptions } from '../writes/cold-writes.ts'
import { latenessOf, type Read } from '../writes/proposal.ts'
import { LongReads } from './long-reads.ts'
import {
  isLightRead,
  mayMoveToThread,
  outlasted,
  ShortReads,
  type ShortReadsOptions,
  type ShortResult,
} from './short-reads.ts'

/** A leader whose round has not confirmed a read after this many ticks sends Raft heartbeats. */
const leaderTicksMax = 2
/** A follower that has not served a read after this many ticks rejects it, so that the read is forwarded to the leader. */
const followerTicksMax = 3
/** After such a rejection, the follower accepts no reads for this long. */
const followerPauseMs = 1_000

/** The private parts of a replica that its reads need. */
export interface ReadsOptions extends ColdWritesOptions, ShortReadsOptions, Omit<LeaderRunsOptions, 'table'> {
  /** Proposes an entry that advances the log clock, and returns its index. Returns null if Raft rejects it. */
  readonly proposeClock: (stampMs: number) => number | null
}

/** The reads of one turn. */
interface Wave {
  readonly number: number
  reads: readonly Read[]
  ticks: number
  /** Once the wave is confirmed, it may be served when this index is applied. */
  index: number
  /** If a follower serves the wave, the leader's clock at a moment after the reads arrived. */
  leaderMs: number | null
  /** Its reads have waited for their rows, and do not wait again. */
  readonly isLoaded: boolean
  /** When `closeWave` created the wave, on the monotonic clock. */
  readonly closedMs: number
  /** The leader that a follower waits for, for the slow log. */
  readonly leader: string | null
}

/**
 * The linearizable reads of one replica (thesis §6.4). A read moves from queued → asked (a quorum is confirming the
 * leader) → confirmed → served, in order of arrival, and is settled exactly once. Usually a round of the whole node
 * confirms it (read-rounds.ts). A follower returns only successful replies, and leaves all other cases to the leader. A read
 * whose rows are not in memory steps aside until they are loaded.
 */
export class Reads {
  private readonly replica: ReplicaView
  private readonly options: ReadsOptions
  private queued: Read[] = []
  private requested: Wave[] = []
  private confirmed: Wave[] = []
  /** Confirmed reads that run again, after the clock entry if one is in flight (`awaitClock`). */
  private awaitingClock: Read[] = []
  /** The index of the clock entry in flight, or 0. */
  private clockEntryIndex = 0
  readonly short: ShortReads
  readonly long: LongReads
  /** The long reads that have met a key which has expired by the wall clock but not by the log clock (`awaitClock`). */
  private readonly clockWanted = new WeakSet<Read>()
  /** Confirmed reads that wait for the disk, and since when. */
  private readonly loading = new ChurnMap<Read, number>()
  /** The reads that need more of the disk than one rehearsal covers. */
  private readonly longOnDisk = new WeakSet<Read>()
  /** Set when reads are confirmed. The applier clears it. */
  hasArrivals = false
  /** The number of the latest wave. */
  lastWave = 0
  /** The latest wave that Raft was asked to confirm. */
  private lastRaftWave = 0
  /** When the previous read ended. It starts as a double so that V8 does not deoptimize on the first timestamp. */
  servedMs = Number.NEGATIVE_INFINITY
  private readonly budget: TurnBudget
  private pausedUntilMs: number | null = null

  constructor(replica: ReplicaView, options: ReadsOptions) {
    this.replica = replica
    this.options = options
    this.budget = turnBudgetOf(options.clock)
    this.short = new ShortReads(replica.group, options)
    this.long = new LongReads(replica, {
      longRunner: options.longRunner,
      clock: options.clock,
      delays: options.delays,
      removals: options.machine.removals,
      serveAgain: (read, needsClock) => this.serveAgain(read, needsClock),
    })
  }

  get queuedCount(): number {
    return this.queued.length
  }

  get loadingCount(): number {
    return this.loading.size
  }

  /** Whether any read has left the queue and is not settled yet. */
  get isWaiting(): boolean {
    const { requested, confirmed, awaitingClock, long, loading } = this
    return requested.length + confirmed.length + awaitingClock.length + long.count + loading.size > 0
  }

  /** Whether the next confirmed read, if any, probably takes next to no time. */
  get isLight(): boolean {
    const read = this.confirmed[0]?.reads[0]
    return read === undefined || isLightRead(read.command, read.args)
  }

  /** Whether this is a follower that can expect to serve a read sooner than forwarding would. */
  get mayFollow(): boolean {
    const { raft, rules, isDiverged, isLoadingEntries } = this.replica
    if (raft.isLeader || raft.lead === 0 || rules.read === 'reject' || isDiverged || isLoadingEntries)
      return false
    if (this.pausedUntilMs !== null && this.options.clock.now() >= this.pausedUntilMs)
      this.pausedUntilMs = null
    return this.pausedUntilMs === null
  }

  /** Whether a wave up to `number` waits for its confirmation. */
  isUnconfirmed(number = this.lastWave): boolean {
    return this.requested.length > 0 && this.requested[0]!.number <= number
  }

  enqueue(read: Read): void {
    this.queued = appended(this.queued, read)
  }

  /** Turns the queued reads into a wave. Returns false if there are none. */
  closeWave(): boolean {
    if (this.queued.length === 0) return false
    const wave = {
      number: ++this.lastWave,
      reads: this.queued,
      ticks: 0,
      index: 0,
      leaderMs: null,
      isLoaded: false,
      closedMs: this.options.delays.turnMs,
      leader: this.replica.lastLeader,
    }
    this.requested = appended(this.requested, wave)
    this.queued = []
    return true
  }

  /**
   * Confirms the waves without a round. A leader uses Raft's ReadIndex, which waits for the first commit of a term,
   * repeats lost heartbeats and reveals a newer term. A follower has its reads forwarded.
   */
  fallBack(): void {
    const { raft } = this.replica
    if (!raft.isLeader) {
      this.pausedUntilMs = this.options.clock.now() + followerPauseMs
      this.failWaiting()
    } else if (this.lastRaftWave < this.lastWave) {
      this.lastRaftWave = this.lastWave
      if (raft.readIndex(fromLatin1(String(this.lastWave))) === 'dropped') this.failWaiting()
    }
  }

  /** Records that the waves up to `number` may be served once `index` is applied. */
  confirm(number: number, index: number, leaderMs: number | null = null): void {
    while (this.isUnconfirmed(number)) {
      const wave = this.requested.shift()!
      wave.index = index
      wave.leaderMs = leaderMs
      const { confirmations, turnMs } = this.options.delays
      confirmations.note(turnMs - wave.closedMs, turnMs)
      this.explain(wave)
      this.confirmed = appended(this.confirmed, wave)
      this.hasArrivals = true
    }
  }

  /** Whether the wave lacks its confirmation or, at a follower, the leader's entries. */
  private awaitsReplicas({ index, leaderMs }: Wave): boolean {
    return index === 0 || (leaderMs !== null && index > this.replica.appliedIndex)
  }

  /** If the wave has been slow, records in the traces of its reads that they have waited for other replicas until this turn. */
  private explain({ reads, closedMs, leader }: Wave): void {
    const { delays } = this.options
    if (delays.turnMs - closedMs < delays.floorMs) return
    const { group } = this.replica
    const arrivedMs = Math.max(closedMs, delays.arrivedMs)
    for (const span of [
      spanOf(leader === null ? 'replicas' : 'network', group, closedMs, arrivedMs, leader),
      spanOf('busy_node', group, arrivedMs, delays.turnMs),
    ]) {
      if (span.toMs === span.fromMs) continue
      for (const { trace } of reads) trace?.add(span)
      delays.share(span)
    }
  }

  /** Serves the reads whose index is applied until `untilMs`, and at least one. Returns true if none is left. */
  serveApplied(untilMs: number): boolean {
    if (this.replica.rules.read !== 'go') return true
    const { appliedIndex } = this.replica
    if (appliedIndex >= this.clockEntryIndex) {
      this.clockEntryIndex = 0
      if (this.awaitingClock.length > 0) this.serveAsLeader(this.awaitingClock.splice(0), null)
    }
    while (this.confirmed.length > 0 && this.confirmed[0]!.index <= appliedIndex) {
      const wave = this.confirmed.shift()!
      const { reads, leaderMs } = wave
      const served =
        leaderMs === null
          ? this.serveAsLeader(reads, wave, untilMs)
          : this.serveAsFollower(wave, leaderMs, untilMs)
      if (served === null) continue
      // A confirmed read may be served at any later index.
      if (served < reads.length) this.confirmed.unshift({ ...wave, reads: reads.slice(served) })
      return this.confirmed.length === 0
    }
    return true
  }

  /** Whether the read must wait for its rows. Afterward it rejoins the confirmed reads, which any later index may serve. */
  private waitsForRows(read: Read, wave: Wave): boolean {
    return !wave.isLoaded && this.options.prefetcher.isCold(this.replica, 'read') && this.load(read, wave)
  }

  private load(read: Read, wave: Wave): boolean {
    const isLoading = this.options.prefetcher.read(this.replica, read, isLong => {
      // The read may have been settled meanwhile.
      if (!this.loading.has(read)) return
      this.stopLoading(read)
      if (isLong && mayMoveToThread(read.command, read.args)) this.longOnDisk.add(read)
      // The index of this read is applied, so it goes in front of the reads that still wait for their index.
      const position = this.confirmed.findLastIndex(each => each.isLoaded) + 1
      this.confirmed.splice(position, 0, { ...wave, reads: [read], ticks: 0, isLoaded: true })
      this.hasArrivals = true
      this.options.touch()
    })
    if (isLoading) this.loading.set(read, this.options.clock.now())
    return isLoading
  }

  private stopLoading(read: Read): void {
    this.options.delays.end(read.trace, 'cold_read', this.replica.group, this.loading.get(read)!)
    this.loading.delete(read)
  }

  /** Called after each read. A halted replica never pauses, because it gets no further turn. */
  private mustPause(read: Read, untilMs: number): boolean {
    const nowMs = this.options.clock.now()
    this.budget.note(read.command.name, this.servedMs, nowMs)
    this.servedMs = nowMs
    return nowMs > untilMs && this.replica.halted === null
  }

  /** Returns the number of reads served if the time is up, and otherwise null. */
  private serveAsFollower(wave: Wave, leaderMs: number, untilMs: number): number | null {
    const { machine, clock } = this.options
    this.servedMs = clock.now()
    // Expiry follows the leader's clock, so that a key and its TTL look the same through every node.
    const wallNowMs = Math.max(leaderMs, machine.logClockMs)
    for (let i = 0; i < wave.reads.length; i++) {
      const read = wave.reads[i]!
      const result = this.waitsForRows(read, wave) ? null : this.run(read, wallNowMs)
      if (result === null || result.kind === 'reply' || result.kind === 'outlasted') {
        if (result?.kind === 'reply')
          read.settle({ ok: true, replies: [result.reply], index: result.revision })
        else if (result !== null) this.long.start(read, wallNowMs, 'follower')
        if (this.mustPause(read, untilMs)) return i + 1
        continue
      }
      // Only the leader can commit an expiry or wait for a lock. The later reads go there too, so that none overtakes this one.
      this.confirmed.unshift({ ...wave, reads: wave.reads.slice(i) })
      this.failWaiting()
      if (result.kind === 'rejected' && result.error.code === 'CORRUPT')
        this.replica.halt(result.error.message)
      break
    }
    return null
  }

  /** Returns the number of reads served if the time is up, and otherwise null. */
  private serveAsLeader(
    reads: readonly Read[],
    wave: Wave | null,
    untilMs = Number.POSITIVE_INFINITY,
  ): number | null {
    const wallNowMs = this.replica.stampMs()
    this.servedMs = this.options.clock.now()
    for (let i = 0; i < reads.length; i++) {
      if (wave === null || !this.waitsForRows(reads[i]!, wave)) this.serve(reads[i]!, wallNowMs)
      if (this.mustPause(reads[i]!, untilMs)) return i + 1
    }
    return null
  }

  private serve(read: Read, wallNowMs: number | null): void {
    const late = latenessOf(read)
    if (wallNowMs === null || late !== null) {
      read.settle({ ok: false, error: late ?? this.replica.clockUnknown(), isDefinite: true })
      return
    }
    const longMs = this.long.timeOf(read)
    if (longMs !== undefined) {
      const isClockBehind = this.clockWanted.has(read) && this.options.machine.logClockMs < longMs
      if (isClockBehind) this.awaitClock(read, Math.max(longMs, wallNowMs))
      else this.long.start(read, longMs)
      return
    }
    const result = this.run(read, wallNowMs)
    if (result.kind === 'reply') {
      read.settle({ ok: true, replies: [result.reply], index: result.revision })
    } else if (result.kind === 'rejected') {
      if (result.error.code === 'CORRUPT') this.replica.halt(result.error.message)
      read.settle({ ok: false, error: result.error, isDefinite: true })
    } else if (result.kind === 'outlasted') this.long.start(read, wallNowMs)
    else this.awaitClock(read, wallNowMs)
  }

  /**
   * A key has expired by the wall clock but not by the log clock. The expiry must be committed before it is reported, or a
   * new leader with a slower clock could bring the key back.
   */
  private awaitClock(read: Read, wallNowMs: number): void {
    this.awaitingClock.push(read)
    this.clockEntryIndex ||= this.options.proposeClock(wallNowMs) ?? 0
    if (this.clockEntryIndex === 0) this.failWaiting()
  }

  private serveAgain(read: Read, needsClock: boolean): void {
    if (needsClock) this.clockWanted.add(read)
    this.awaitingClock.push(read)
    // The read's run in a thread may have outlasted its deadline.
    this.replica.noteBusy()
    this.options.touch()
  }

  private run(read: Read, wallNowMs: number): ShortResult {
    const { command, args, database } = read
    if (read.mustWaitAtLeader?.() === true)
      return { kind: 'rejected', error: this.replica.notLeader(), revision: this.options.machine.revision }
    if (this.longOnDisk.has(read)) return outlasted
    const { work } = this.replica
    const steps = work.startRun()
    const result = this.short.run(command, args, {
      wallNowMs,
      database,
      meter: undefined,
      supervisor: undefined,
    })
    work.endRead(steps, args.length, result.kind === 'reply' ? result.reply : null, read.trace)
    return result
  }

  /** Rejects all pending reads with NOT_LEADER, so that their callers try the leader. */
  failAll(): void {
    this.failWaiting(this.long.abort())
  }

  /** Like `failAll`, but reads in threads continue. They no longer need a leader, and might never end if each failure restarted them. */
  failWaiting(aborted: readonly Read[] = []): void {
    const waves = [...this.confirmed, ...this.requested]
    for (const wave of waves) if (this.awaitsReplicas(wave)) this.explain(wave)
    const reads = [
      ...aborted,
      ...this.awaitingClock,
      ...this.loading.keys(),
      ...waves.flatMap(wave => wave.reads),
      ...this.queued,
    ]
    this.queued = []
    this.requested = []
    this.confirmed = []
    this.awaitingClock = []
    this.loading.clear()
    // A clock entry may be lost with the leadership.
    this.clockEntryIndex = 0
    if (reads.length === 0) return
    const error = this.replica.notLeader()
    for (const read of reads) read.settle({ ok: false, error, isDefinite: true })
  }

  /** Fails the reads whose deadline has passed, and falls back if the others have waited too long. */
  tick(nowMs: number): void {
    const isInTime = (read: Read, isHeld: boolean) => {
      const { group, isStalled } = this.replica
      const { command, args, deadline } = read
      const mustYield = isHeld && isStalled && holdsLocks({ command: command.name, args })
      if (deadline > nowMs && !mustYield) return true
      const error = mustYield
        ? stalledError(group)
        : new RoundhouseError('NO_LEADER', { shard: group, waitedMs: 0 })
      read.settle({ ok: false, error, isDefinite: true })
      return false
    }
    for (const wave of [...this.confirmed, ...this.requested]) {
      if (this.awaitsReplicas(wave) && wave.reads.some(({ deadline }) => deadline <= nowMs))
        this.explain(wave)
      wave.reads = wave.reads.filter(read => isInTime(read, this.replica.rules.read === 'wait'))
      wave.ticks++
    }
    this.requested = this.requested.filter(wave => wave.reads.length > 0)
    this.confirmed = this.confirmed.filter(wave => wave.reads.length > 0)
    this.awaitingClock = this.awaitingClock.filter(read => isInTime(read, true))
    for (const read of this.loading.keys().filter(({ deadline }) => deadline <= nowMs)) {
      this.stopLoading(read)
      read.settle({ ok: false, error: slowDiskError(this.replica.group), isDefinite: true })
    }
    const isLate = this.replica.raft.isLeader
      ? this.requested.some(({ number, ticks }) => number > this.lastRaftWave && ticks >= leaderTicksMax)
      : ((this.confirmed[0] ?? this.requested[0])?.ticks ?? 0) >= followerTicksMax
    if (isLate) this.fallBack()
  }
}
