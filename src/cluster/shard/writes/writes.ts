import { isError, RoundhouseError } from '../../../base/errors.ts'
import { levelMin } from '../../../base/feature-levels.ts'
import { Arena } from '../../../base/lib/arena.ts'
import { assert, BrokenInvariant } from '../../../base/lib/assert.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { shortList } from '../../../base/lib/short-list.ts'
import { type Command, type PrepareContext, returnsStoredData } from '../../../core/commands/command.ts'
import { mayPass } from '../../../core/commands/effects/passing.ts'
import {
  type Envelope,
  encodeEnvelope,
  envelopeBytes,
  type Operation,
  prepareOperation,
} from '../../../core/commands/machine/envelope.ts'
import type { Applied } from '../../../core/commands/machine/machine.ts'
import { isStepwise, notStepwise, writesKeyTwice } from '../../../core/commands/server/stepwise.ts'
import type { EntryResult } from '../../../core/commands/shared/entry-result.ts'
import { prepare } from '../../../core/commands/transactions/commands.ts'
import type { Entry } from '../../../core/raft/types.ts'
import { mayShareSeries, runsAtLeader } from '../jobs/computed-series.ts'
import { LeaderRuns, type LeaderRunsOptions } from '../jobs/leader-runs.ts'
import { holdsLocks, stalledError } from '../jobs/stalls.ts'
import { type Backlog, backlogMsMin } from '../loop/backlog.ts'
import { spanOf } from '../loop/delays.ts'
import { acceptsWrite, type ShardSpace } from '../loop/full-disk.ts'
import type { Configuration } from '../replica/configuration.ts'
import { hasSeries, seriesPhaseOf } from '../replica/phases.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import { checkBrief, isBatchStep } from './brief-steps.ts'
import { type ColdWritesOptions, LoadingWrites } from './cold-writes.ts'
import { chargeWrites } from './entry-cost.ts'
import { EntryStages, EntryTimes } from './entry-times.ts'
import { EntryWriter } from './entry-writer.ts'
import { hasHeavyReads } from './heavy-reads.ts'
import { reject, settledOf, type UncommittedBudget, type Write, withdraw } from './proposal.ts'
import { growsDatabase, type SizeLimits } from './size-limits.ts'

/** The private parts of a replica that its writes need. */
export interface WritesOptions extends LeaderRunsOptions, ColdWritesOptions {
  readonly random: Random
  readonly backlog: Backlog
  /** The timestamp that a new entry would get, or null while the cluster time is unknown. */
  readonly stampMs: () => number | null
  /** If absent, there is always enough. */
  readonly spaceOf: ((configuration: Configuration) => ShardSpace) | undefined
}

/** The writes of an entry that this replica proposed, in order. A write is null once it has timed out. */
interface Proposed {
  readonly term: number
  readonly writes: (Write | null)[]
  /** Their results, if the entry carries effects. */
  readonly computed: readonly EntryResult[] | undefined
  readonly times: EntryTimes
  /** The rows that it has written, and that no write has been charged for. */
  rows: number
}

/** The most plain writes that join a series in front of its first script. That saves the script a round trip. */
const leadingWritesMax = 32

/**
 * The writes of one replica. A write moves from queued → proposed (its entry has an index) → applied, in its
 * client's order, and is settled exactly once. It may first wait for its rows to be loaded (cold-writes.ts). Writes that share an entry commit together but have their own results.
 * A write that the leader runs by itself (leader-runs.ts) keeps all later ones in the queue until it is applied.
 *
 * The writes of one turn share an entry or an append, because much of a busy leader's cost is per message. Each write has
 * its own revision, or watches would see only the last value of a key. Writes are not paced: a journal sync already
 * batches whatever arrives during it.
 */
export class Writes {
  private readonly replica: ReplicaView
  private readonly options: WritesOptions
  /** An arena suits entries because they are released in log order. */
  private readonly arena = new Arena()
  private queued: Write[] = []
  private readonly proposed = new ChurnMap<number, Proposed>()
  /** The transactions that the leader runs by itself because they read a lot. */
  private readonly heavy = new WeakSet<Write>()
  private readonly runs: LeaderRuns
  private readonly loading: LoadingWrites
  /** Too much is uncommitted. The writes try again when an entry has been applied, or at the next tick. */
  isWaitingForSpace = false
  /** Null until a database of the shard gets a limit. */
  sizeLimits: SizeLimits | null = null
  /** When the last series started, on the monotonic clock. */
  seriesStartedMs = 0
  /** Since when writes have waited for space, or null. */
  private throttledSinceMs: number | null = null
  /** The times of the proposed entries are up to date as far as these indexes. */
  private durableIndex = 0
  private committedIndex = 0

  constructor(replica: ReplicaView, options: WritesOptions) {
    this.replica = replica
    this.options = options
    options.machine.proposedRequest = (index, term, position) => {
      const entry = this.proposed.get(index)
      // An entry of another term has replaced the proposed one.
      return entry?.term === term ? (entry.writes[position]?.request ?? null) : null
    }
    this.loading = new LoadingWrites(replica, options, write => this.admit(write))
    this.runs = new LeaderRuns(replica, options, {
      queued: () => this.queued,
      envelopeOf: (write, wallMs) => {
        this.checkReserve(write)
        return this.envelopeOf(write, { wallMs, random: options.random })
      },
      isOutOfSpace: () => this.space !== 'enough',
      mayShareSeries: write => this.mayShareSeries(write),
      isDatabaseFull: database => this.sizeLimits?.isFull(database) === true,
      onProposed: (index, { callers, results }) => this.noteProposed(index, callers, results),
      rejectQueued: error => this.rejectQueued(error),
      waitForSpace: () => this.waitForSpace(),
    })
  }

  get queuedCount(): number {
    return this.queued.length + this.loading.count
  }

  /** Whether a write is not settled, or an entry that this replica proposed has not been applied or replaced yet. */
  get isWaiting(): boolean {
    return this.proposed.size + this.queuedCount > 0 || hasSeries(this.replica.phase)
  }

  /** Whether the next turn can propose or run something. */
  get isReady(): boolean {
    if (this.isWaitingForSpace) return false
    if (this.replica.rules.write === 'go') return this.queued.length > 0
    return this.replica.phase.kind === 'waiting' ? this.runs.mayStart : this.runs.maySend
  }

  get isSeriesDue(): boolean {
    return this.replica.phase.kind === 'waiting' && this.isReady
  }

  /** Whether a long job has made the other writes wait for so long that transactions should release their locks. */
  get isStalled(): boolean {
    return this.replica.rules.step === 'yield' && this.runs.isOverdue
  }

  /** A client has not asked for the transaction of a batch, so its locks wait for no long job at all. */
  private mustYield(write: Write): boolean {
    if (this.replica.rules.step !== 'yield' || !this.runs.hasLongJob) return false
    return isBatchStep(write.operations[0]!) || (isStep(write) && this.runs.isOverdue)
  }

  /** Whether the entry has only writes that were rehearsed here. */
  isRehearsed(index: number): boolean {
    const writes = this.proposed.get(index)?.writes ?? []
    return writes.length > 0 && writes.every(write => write !== null && this.loading.isRehearsed(write))
  }

  enqueue(write: Write): void {
    if (!this.loading.hold(write)) this.admit(write)
  }

  private admit(write: Write): void {
    const { table } = this.options
    const machine = this.replica.rules.read === 'go' ? this.options.machine : null
    const error = this.mustYield(write)
      ? stalledError(this.replica.group)
      : machine !== null && isBatchStep(write.operations[0]!)
        ? checkBrief(write, table, machine)
        : null
    if (error === null && hasHeavyReads(write, table, machine)) this.heavy.add(write)
    if (error !== null || this.wouldHideChanges(write)) reject([write], error ?? notStepwise())
    else this.queued.push(write)
  }

  /** The effects of a job have only its final rows. The client divides such a batch, unless it is a copy of one that was applied. */
  private wouldHideChanges(write: Write): boolean {
    const { table, machine } = this.options
    const { operations, session } = write
    if (!isStepwise(operations) || !this.isJob(write)) return false
    const isNew = session === null || machine.checkSession(session, machine.logClockMs).kind === 'new'
    return isNew && writesKeyTwice(operations, table)
  }

  private isJob(write: Write): boolean {
    return runsAtLeader(write, this.options.table) || this.heavy.has(write)
  }

  /** For the same reason, a stepwise batch that writes a key twice does not join the jobs of others. */
  private mayShareSeries(write: Write): boolean {
    const { table } = this.options
    const { operations } = write
    if (!mayShareSeries(write, table)) return false
    return !isStepwise(operations) || this.isJob(write) || !writesKeyTwice(operations, table)
  }

  /** Proposes the queued writes that fit. Their bytes are subtracted from `budget`. */
  propose(budget: UncommittedBudget): void {
    if (!this.isReady) return
    if (this.replica.phase.kind === 'sending') {
      this.runs.send(budget)
      return
    }
    const writes = this.takeCommands()
    if (writes.length === 0) return
    const { raft } = this.replica
    const entries = this.encode(writes, budget.bytesLeft).finish()
    if (entries.length === 0) return
    const before = raft.uncommittedBytes
    if (raft.proposeAll(entries.map(({ data }) => data)) === 'ok') {
      let index = raft.lastIndex - entries.length
      for (const { items } of entries) this.noteProposed(++index, items)
    } else for (const { items } of entries) reject(items, this.replica.notLeader())
    budget.bytesLeft -= raft.uncommittedBytes - before
  }

  /** Removes the writes in front of the next series from the queue. */
  private takeCommands(): Write[] {
    const { queued } = this
    let count = 0
    while (count < queued.length && !this.isJob(queued[count]!)) count++
    this.noteJobQueued(count < queued.length)
    if (count === queued.length) {
      this.queued = shortList()
      return queued
    }
    const mayJoin = count <= leadingWritesMax && this.runs.mayStart
    return mayJoin && queued.slice(0, count).every(each => this.mayShareSeries(each))
      ? []
      : queued.splice(0, count)
  }

  private noteJobQueued(isQueued: boolean): void {
    const isWaiting = seriesPhaseOf(this.replica.phase).kind === 'waiting'
    if (isQueued !== isWaiting) this.replica.advance({ kind: isQueued ? 'jobQueued' : 'jobDequeued' })
  }

  /** Runs the series that is due, until about `untilMs`, and proposes its effects. */
  runSeries(untilMs: number, budget: UncommittedBudget): void {
    this.noteJobQueued(false)
    if (
      this.sizeLimits !== null &&
      this.queued.some(({ database = 0 }) => this.sizeLimits!.mustWait(database, 0))
    ) {
      this.waitForSpace()
      return
    }
    this.seriesStartedMs = this.options.clock.now()
    const client = this.queued[0]?.orderKey
    this.runs.start(untilMs)
    if (client !== undefined) this.moveToBack(client)
    if (this.queued.length > 0) this.replica.noteBusy()
    this.runs.send(budget)
  }

  /** Clients take turns at running jobs, or one that pipelines long commands would keep the others waiting for all of them. */
  private moveToBack(client: object): void {
    const isOwn = ({ orderKey }: Write) => orderKey === client
    const { queued } = this
    if (!queued.some(isOwn)) return
    // The lock gate has let these writes in together because no lock could get in front of them. If one now met a lock, its
    // successors could overtake it. Only a computed bundle withdraws them.
    const mayMeetLocks = queued.every(write => !isOwn(write) || write.onComputed !== undefined)
    const at = mayMeetLocks ? -1 : queued.findIndex(takesLocks)
    const front = at === -1 ? queued : queued.slice(0, at)
    this.queued = front.filter(write => !isOwn(write)).concat(front.filter(isOwn), queued.slice(front.length))
  }

  /** Proposes an internal entry, such as a clock entry or a sweep. Returns its index, or null if Raft rejects it. */
  proposeOwn(envelope: Envelope, writes: Write[] = []): number | null {
    const { raft } = this.replica
    if (raft.propose(encodeEnvelope(envelope)) !== 'ok') return null
    this.noteProposed(raft.lastIndex, writes)
    return raft.lastIndex
  }

  /** Like `proposeOwn`, but the effects of the series in progress stay valid. */
  pass(envelope: Envelope, writes: Write[] = []): number | null {
    assert(mayPass(envelope), 'an entry that a job may read passes a series')
    // A later clock would let reads report the expiry of a key that the job has seen alive, and may have renewed.
    const index = this.proposeOwn({ ...envelope, timestampMs: this.options.machine.logClockMs }, writes)
    if (index !== null) this.replica.advance({ kind: 'entryPassed' })
    return index
  }

  /** Every rejection happens here, before the next write is looked at, so that a write can be withdrawn in time. */
  private encode(writes: readonly Write[], nodeBytesLeft: number): EntryWriter<Write> {
    const { replica } = this
    const { uncommittedBytes } = replica.raft
    const { maxUncommittedEntriesSize: max, maxSizePerMsg } = replica.raft.raft.config
    const entries = new EntryWriter<Write>(this.arena, maxSizePerMsg)
    const space = replica.isLeader ? this.space : 'enough'
    // The turn is short and nothing is applied meanwhile, so all writes share one timestamp.
    const wallMs = this.options.stampMs()
    const context = wallMs === null ? null : { wallMs, random: this.options.random }
    let bytes = 0
    for (let i = 0; i < writes.length; i++) {
      const write = writes[i]!
      if (withdraw(write)) continue
      try {
        if (space !== 'enough' && !this.fits(write, space))
          throw new RoundhouseError('DISK_FULL', { shard: replica.group })
        if (context === null) throw replica.clockUnknown()
        const envelope = this.envelopeOf(write, context)
        const bytesMax = envelopeBytes(envelope)
        // Raft accepts a first proposal of any size, to ensure progress. Allow that only for a single write.
        const isFull = uncommittedBytes + bytes > 0 && uncommittedBytes + bytes + bytesMax > max
        if (isFull || bytes >= nodeBytesLeft || this.waitsForEviction(write, uncommittedBytes + bytes)) {
          this.queued = writes.slice(i).concat(this.queued)
          this.noteJobQueued(false)
          this.waitForSpace()
          break
        }
        const isAlone = this.options.machine.isIncremental(envelope)
        bytes += entries.add(envelope, write, bytesMax, isAlone, this.returnsData(write))
      } catch (error) {
        if (!isError(error)) throw error
        write.settle({ ok: false, error, isDefinite: true })
      }
    }
    return entries
  }

  private waitsForEviction({ database = 0, operations }: Write, inFlightBytes: number): boolean {
    return (
      this.sizeLimits?.mustWait(database, inFlightBytes) === true &&
      growsDatabase(operations, this.options.table)
    )
  }

  /** Throws OOM, unless the write is a copy of one that was applied. */
  private checkSizeLimit({ database = 0, operations, session }: Write, nowMs: number): void {
    const { table, machine } = this.options
    if (this.sizeLimits?.isFull(database) !== true || !growsDatabase(operations, table, true)) return
    if (session === null || machine.checkSession(session, nowMs).kind === 'new')
      throw new RoundhouseError('OOM', { database })
  }

  /** The writes that wait for space try again. */
  resume(): void {
    if (!this.isWaitingForSpace) return
    this.stopWaitingForSpace()
    this.options.touch()
  }

  private waitForSpace(): void {
    this.isWaitingForSpace = true
    this.throttledSinceMs ??= this.options.delays.turnMs
  }

  private stopWaitingForSpace(): void {
    const { delays } = this.options
    if (this.throttledSinceMs !== null)
      delays.share(spanOf('throttle', this.replica.group, this.throttledSinceMs, delays.turnMs))
    this.throttledSinceMs = null
    this.isWaitingForSpace = false
  }

  /** The envelope and `prepare` use the same timestamp, so a TTL counts from the time recorded in the log. */
  private envelopeOf(write: Write, context: PrepareContext): Envelope {
    if (this.sizeLimits !== null) this.checkSizeLimit(write, context.wallMs)
    const operations = new Array<Operation>(write.operations.length)
    for (let i = 0; i < operations.length; i++) {
      const { command, args } = write.operations[i]!
      operations[i] = prepareOperation(this.commandOf(command), args, context)
    }
    const { session, level = levelMin, isIndependent = false, database = 0, writeMebibytes = 0 } = write
    return {
      timestampMs: context.wallMs,
      session,
      operations,
      level,
      isIndependent,
      database,
      writeMebibytes,
    }
  }

  private commandOf(name: string): Command {
    const command = this.options.table.get(name)
    if (command === undefined) throw new BrokenInvariant(`${name} was proposed but is not a known command`)
    return command
  }

  private get space(): ShardSpace {
    return this.options.spaceOf?.(this.replica.configuration) ?? 'enough'
  }

  /** The effects of a leader's run do not tell whether it takes space before it frees any. */
  private checkReserve({ operations }: Write): void {
    const takesSpace = operations.every(({ command }) => this.options.table.get(command)?.frees === 'later')
    if (takesSpace && this.space === 'exhausted')
      throw new RoundhouseError('DISK_FULL', { shard: this.replica.group })
  }

  private fits({ operations }: Write, space: ShardSpace): boolean {
    return operations.every(({ command, args }) => acceptsWrite(space, this.options.table.get(command), args))
  }

  private returnsData({ operations }: Write): boolean {
    for (const { command } of operations) if (returnsStoredData(this.commandOf(command))) return true
    return false
  }

  private noteProposed(index: number, writes: (Write | null)[], computed?: readonly EntryResult[]): void {
    // This replica proposed another entry at this index in an earlier term. Either entry may still commit.
    const earlier = this.proposed.get(index)
    if (earlier !== undefined) this.explain(earlier)
    if (earlier !== undefined) abandon(earlier.writes, `shard ${this.replica.group} changed its leader`)
    const times = new EntryTimes(this.options.clock.now())
    if (this.proposed.size === 0 || index <= Math.max(this.durableIndex, this.committedIndex))
      this.durableIndex = this.committedIndex = index - 1
    this.proposed.set(index, { term: this.replica.raft.term, writes, computed, times, rows: 0 })
  }

  /** Called after the journal or a follower has acknowledged entries. */
  acknowledged(): void {
    const { proposed } = this
    if (proposed.size === 0) return
    const { delays } = this.options
    const { unstable, committed } = this.replica.raft.raft.log
    while (this.durableIndex < unstable.offset - 1) proposed.get(++this.durableIndex)?.times.durable(delays)
    while (this.committedIndex < committed) proposed.get(++this.committedIndex)?.times.committed(delays)
  }

  /** If the entry has been slow, tells its writes and those behind it what it has waited for. */
  private explain({ writes, times }: Proposed): void {
    const { clock, delays } = this.options
    const nowMs = clock.now()
    if (nowMs - times.proposedMs < delays.floorMs) return
    const stages = new EntryStages(times, this.replica.group, nowMs)
    for (const write of writes) write?.trace?.addStages(stages)
    delays.shareStages(this.replica.group, stages)
  }

  /** Counts rows that applying the entry has written, which its writes are charged for when they are settled. */
  noteRows({ index }: Entry, rows: number): void {
    const waiting = this.proposed.size === 0 ? undefined : this.proposed.get(index)
    if (waiting !== undefined) waiting.rows += rows
  }

  /** Settles the writes that were proposed at the index of an applied entry. `results` has one item per write of it. */
  applied(entry: Entry, results: readonly Applied[]): void {
    if (this.isWaitingForSpace) {
      this.stopWaitingForSpace()
      this.replica.noteBusy()
    }
    const waiting = this.proposed.size === 0 ? undefined : this.proposed.get(entry.index)
    if (waiting === undefined) return
    this.proposed.delete(entry.index)
    this.explain(waiting)
    // The entries behind a slow one have been waiting in line, and the line is moving.
    const tookMs = this.options.clock.now() - waiting.times.proposedMs
    if (tookMs >= backlogMsMin && this.proposed.size + this.queued.length > 0) this.replica.noteBusy()
    if (waiting.term === entry.term) this.options.backlog.noteCompleted(tookMs)
    const { writes, computed } = waiting
    chargeWrites(writes, 1, entry.data.length, waiting.rows)
    // Another term at this index means that the proposal was overwritten. It cannot commit at any other index.
    if (waiting.term !== entry.term || results.length < writes.length)
      reject(writes, this.replica.notLeader())
    else if (computed !== undefined) this.settleComputed(writes, computed, results)
    else for (let i = 0; i < writes.length; i++) writes[i]?.settle(settledOf(results[i]!))
  }

  /** Settles the next writes of a batch that was split, so that their replies need not stay in memory until its end. */
  appliedFirst(entry: Entry, results: readonly Applied[]): void {
    const waiting = this.proposed.get(entry.index)
    if (waiting?.term !== entry.term) return
    const writes = waiting.writes.splice(0, results.length)
    this.explain({ ...waiting, writes })
    chargeWrites(writes, 0, 0, waiting.rows)
    waiting.rows = 0
    if (this.options.clock.now() - waiting.times.proposedMs >= backlogMsMin) this.replica.noteBusy()
    for (const [i, result] of results.entries()) writes[i]?.settle(settledOf(result))
  }

  private settleComputed(
    writes: readonly (Write | null)[],
    computed: readonly EntryResult[],
    results: readonly Applied[],
  ): void {
    const outdated = writes.filter((_, i) => results[i]!.effects === 'outdated').filter(each => each !== null)
    // Every later write is still in the queue, so these keep their place in front of them.
    const isInOrder = this.runs.end(this.replica.appliedIndex)
    if (isInOrder) this.queued.unshift(...outdated)
    for (const [i, result] of results.entries())
      if (result.effects !== 'outdated')
        writes[i]?.settle(settledOf(result.effects === 'applied' ? computed[i]! : result))
    if (!isInOrder) reject(outdated, this.replica.notLeader())
  }

  /** Terms never decrease along a log, so no entry of an earlier term can commit after this one (Raft §5.3). */
  rejectOvertaken(committed: Entry): void {
    for (const [index, entry] of this.proposed.entries()) {
      const { term, writes } = entry
      if (index <= committed.index || term >= committed.term) continue
      this.proposed.delete(index)
      this.explain(entry)
      reject(writes, this.replica.notLeader())
    }
  }

  rejectQueued(error: RoundhouseError): void {
    reject(this.takeQueued(), error)
  }

  /** Ends the series, and removes the writes that are not in the log. The caller must reject them. */
  takeQueued(): Write[] {
    const writes = [...this.runs.abort(), ...this.queued, ...this.loading.takeAll()]
    this.queued = []
    this.stopWaitingForSpace()
    return writes
  }

  /** Takes the requests out of the queue that keep keys of other shards locked for as long as they wait. */
  private releaseTransactions(): void {
    const { replica } = this
    if (replica.rules.resolve === 'pass')
      this.queued = this.queued.filter(write => !(mayPass(write) && this.passWrite(write)))
    if (!this.runs.hasLongJob) return
    const steps = this.queued.filter(write => this.mustYield(write))
    if (steps.length === 0) return
    this.queued = this.queued.filter(write => !steps.includes(write))
    reject(steps, stalledError(replica.group))
  }

  private passWrite(write: Write): boolean {
    const { random, touch } = this.options
    touch()
    return this.pass(this.envelopeOf(write, { wallMs: 0, random }), [write]) !== null
  }

  /** Reports the outcome of the writes that were proposed up to an index as unknown. Their sessions can still tell. */
  abandonUpTo(indexMax: number, reason: string): void {
    for (const [index, entry] of this.proposed.entries()) {
      if (index > indexMax) continue
      this.proposed.delete(index)
      this.explain(entry)
      abandon(entry.writes, reason)
    }
  }

  /** Fails the writes whose deadline has passed. Those that were proposed may still be applied. */
  expire(nowMs: number): void {
    this.resume()
    this.runs.expire(nowMs)
    this.releaseTransactions()
    const late = this.queued.filter(({ deadline }) => deadline <= nowMs)
    if (late.length > 0) {
      this.queued = this.queued.filter(({ deadline }) => deadline > nowMs)
      if (this.queued.length === 0) this.noteJobQueued(false)
      const why = `the call timed out waiting for earlier writes in shard ${this.replica.group}`
      reject(late, new RoundhouseError('NOT_READY', { why }))
    }
    this.loading.expire(nowMs)
    for (const entry of this.proposed.values()) {
      const { writes } = entry
      if (late.length > 0 || writes.some(write => write !== null && write.deadline <= nowMs))
        this.explain(entry)
      for (let i = 0; i < writes.length; i++) {
        const write = writes[i]!
        if (write === null || write.deadline > nowMs) continue
        writes[i] = null
        abandon([write], `shard ${this.replica.group} did not commit in time`)
      }
    }
  }
}

const takesLocks = ({ operations }: Write) => operations[0]?.command === prepare.name
const isStep = ({ operations }: Write) => operations.some(holdsLocks)

/** Fails writes that may have been applied, or may still be. */
function abandon(writes: readonly (Write | null)[], why: string): void {
  const error = new RoundhouseError('OUTCOME_UNKNOWN', { why })
  for (const write of writes) write?.settle({ ok: false, error, isDefinite: false })
}
