/**
 * Runs scripts and other potentially long writes at the leader, and replicates their effects (commands/effects).
 *
 * A replica has one series at a time. It starts when every entry of the log is applied, and all later writes wait until it
 * has ended. A series is therefore computed from the rows that it will be applied to, and the writes keep their order.
 * phases.ts has the states that a series goes through.
 *
 * Building the next series on uncommitted effects would save up to a round trip, but the leader would have to predict every
 * sweep, lock and session. Waiting also makes series grow with the load.
 */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { read } from '../../../core/commands/command.ts'
import { chunksMax, entriesOf, withPassed } from '../../../core/commands/effects/entry.ts'
import { type Effects, type Job, onlyResult, rejectionOf } from '../../../core/commands/effects/job.ts'
import { passedMax } from '../../../core/commands/effects/passing.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import { type Delays, spanOf } from '../loop/delays.ts'
import { hasSeries, type Run, seriesPhaseOf } from '../replica/phases.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import {
  latenessOf,
  reject,
  type Settled,
  settledOf,
  type UncommittedBudget,
  type Write,
} from '../writes/proposal.ts'
import { ComputedSeries, isUnbounded } from './computed-series.ts'
import type { LongRunner } from './long-runner.ts'
import {
  type LongWrite,
  type QueuedWrites,
  rejectForSpace,
  SeriesRunner,
  type SeriesRunnerOptions,
} from './series-runner.ts'
import { stallMs } from './stalls.ts'

export const leaderRunLimits = {
  /** The chunks of one shard that may be uncommitted. */
  chunksBytesMax: 2 * 1024 * 1024,
  /** How long effects wait for the log to accept their next entry. A long run has usually outlived its caller's deadline. */
  unsentMsMax: 10_000,
  /**
   * Each series costs its writes a commit. Where that is slow, a series may therefore outlast its share of the turn: for this fraction of
   * a commit, which adds little to the wait of any other call, and for at most this time.
   */
  commitShare: 1 / 4,
  seriesMsMax: 10,
} as const

export interface LeaderRunsOptions extends SeriesRunnerOptions {
  readonly longRunner: LongRunner
  readonly delays: Delays
  /** Schedules a turn for the replica. */
  readonly touch: () => void
}

export interface WriteQueue extends QueuedWrites {
  readonly onProposed: (index: number, series: ComputedSeries) => void
  readonly rejectQueued: (error: RoundhouseError) => void
  /** The node has too much uncommitted data. */
  readonly waitForSpace: () => void
}

const confirmation = read({
  name: 'CONFIRM',
  summary: 'Reads nothing',
  usage: '',
  keys: 'none',
  run: () => done,
})

export class LeaderRuns {
  private readonly replica: ReplicaView
  private readonly options: LeaderRunsOptions
  private readonly queue: WriteQueue
  private readonly runner: SeriesRunner
  /** The thread's idle time when the last series started. */
  private idleMs = 0
  /** When the current series started, on the monotonic clock, if it is a long job. */
  private longSinceMs: number | null = null

  constructor(replica: ReplicaView, options: LeaderRunsOptions, queue: WriteQueue) {
    this.replica = replica
    this.options = options
    this.queue = queue
    this.runner = new SeriesRunner(replica, options, queue)
  }

  /** Whether a series can start: nothing in the log can change the rows anymore. */
  get mayStart(): boolean {
    return this.replica.appliedIndex === this.replica.raft.lastIndex
  }

  get maySend(): boolean {
    const { phase } = this.replica
    if (phase.kind !== 'sending') return false
    const { uncommittedBytes, raft } = this.replica.raft
    const bytesMax = Math.min(leaderRunLimits.chunksBytesMax, raft.config.maxUncommittedEntriesSize)
    return uncommittedBytes === 0 || uncommittedBytes + phase.transfer.next.value.length <= bytesMax
  }

  get hasLongJob(): boolean {
    return this.longSinceMs !== null && hasSeries(this.replica.phase)
  }

  /** Whether a long job has had the shard for `stallMs`. */
  get isOverdue(): boolean {
    return this.hasLongJob && this.options.clock.now() - this.longSinceMs! >= stallMs
  }

  /** Commits are also slow on a saturated thread, so only the time that it has been idle since the last series counts. */
  private slowCommitUntilMs(): number {
    const { clock, delays } = this.options
    const idleMs = clock.idleMs?.() ?? clock.now()
    const waitMs = Math.min(delays.shortestWaitMs, idleMs - this.idleMs)
    this.idleMs = idleMs
    return clock.now() + Math.min(leaderRunLimits.seriesMsMax, leaderRunLimits.commitShare * waitMs)
  }

  /** Runs writes from the front of the queue: at least one, and no further ones after `untilMs` unless commits are slow. */
  start(untilMs: number): void {
    const { replica } = this
    const stampMs = replica.stampMs()
    if (stampMs === null) {
      this.queue.rejectQueued(replica.clockUnknown())
      return
    }
    const series = new ComputedSeries(stampMs, this.options.machine.revision + 1)
    this.longSinceMs = null
    let long: LongWrite | null
    try {
      long = this.runner.fill(series, Math.max(untilMs, this.slowCommitUntilMs()))
    } catch (error) {
      if (!isError(error, 'CORRUPT')) throw error
      replica.halt(error.message)
      reject(series.callers, new RoundhouseError('QUARANTINED', { shard: replica.group, why: error.message }))
      return
    }
    if (long !== null) this.startLong(long)
    else if (series.writes.length > 0) this.finish(series, replica.appliedIndex, null)
  }

  private startLong({ write, job: short }: LongWrite): void {
    const { replica } = this
    const { longRunner, clock, delays } = this.options
    // Readers see the revisions of the chunks and of the entries that pass first, so the write must have a higher one.
    const job = { ...short, revision: short.revision + chunksMax + passedMax }
    const { appliedIndex, group, id, state: rows } = replica
    const run: Run = { write, cancel: () => {} }
    replica.advance({ kind: 'runStarted', run })
    const sinceMs = clock.now()
    this.longSinceMs = sinceMs
    const endSpan = delays.start('long_write', group)
    const ended = () => {
      endSpan()
      delays.end(write.trace, 'execution', group, sinceMs)
    }
    let hasWaited = false
    const checkRows = () => (hasWaited ? latenessOf(write) : null)
    const isBounded = !isUnbounded(job.operations, this.options.table)
    const onSpent = (us: number) => replica.work.noteThread('job', us, write.trace)
    const cancel = longRunner.start(
      { group, replica: id, rows, job, isBounded, checkRows, onSpent },
      outcome => {
        ended()
        const { phase } = replica
        if (phase.kind === 'running' && phase.run === run) this.endLong(write, job, appliedIndex, outcome)
      },
    )
    hasWaited = true
    run.cancel = () => {
      ended()
      cancel()
    }
  }

  private endLong(write: Write, job: Job, index: number, outcome: Effects | RoundhouseError): void {
    const { replica } = this
    const { table, touch } = this.options
    touch()
    // A failure does not depend on the rows. If it were outdated, a script that was killed would run again.
    const isFailed = outcome instanceof Error
    const effects = isFailed ? onlyResult(rejectionOf(outcome, job.revision), true) : outcome
    if (isError(outcome, 'CORRUPT')) replica.halt(outcome.message)
    // The write is retried, so no session may store these, and no later write may overtake it.
    else if (isError(outcome, 'STORAGE_FAILED') || isError(outcome, 'OVERLOADED'))
      this.queue.rejectQueued(outcome)
    else if (isError(outcome, 'NOT_READY')) {
      replica.advance({ kind: 'ended' })
      reject([write], outcome)
    } else if (!effects.isFreeing && this.queue.isOutOfSpace()) {
      replica.advance({ kind: 'ended' })
      rejectForSpace(write, replica.group)
    } else {
      if (isFailed) replica.advance({ kind: 'ended' })
      const series = new ComputedSeries(job.nowMs, job.revision)
      series.add(write, effects, table)
      // A failure has changed nothing, and without `needsEntry` no copy of the call can run later. That is true even at a
      // replaced leader, so it needs no confirmation, which a change of leader would turn into a retry.
      if (isFailed && !series.needsEntry) write.settle(settledOf(series.results[0]!))
      else
        this.finish(series, isFailed ? replica.raft.lastIndex : index, replica.raft.raft.config.maxSizePerMsg)
    }
  }

  /** `index` is the last entry that the series has seen. */
  private finish(series: ComputedSeries, index: number, chunkBytes: number | null): void {
    if (series.needsEntry) {
      const origin = { index, term: this.replica.raft.term, isFreeing: series.isFreeing }
      const entries = entriesOf(origin, series, chunkBytes)
      const transfer = { series, entries, next: entries.next(), sinceMs: this.options.clock.now() }
      this.replica.advance({ kind: 'computed', transfer })
    } else this.confirm(series)
  }

  /** A leader that has been replaced without knowing it has computed the results from old rows (thesis §6.4). */
  private confirm(series: ComputedSeries): void {
    this.replica.advance({ kind: 'unchanged', series })
    const settle = (confirmed: Settled) => {
      const phase = seriesPhaseOf(this.replica.phase)
      if (phase.kind !== 'confirming' || phase.series !== series) return
      this.options.touch()
      if (!confirmed.ok) return this.queue.rejectQueued(this.replica.notLeader())
      this.replica.advance({ kind: 'ended' })
      // The revisions that the writes were given stay unused.
      for (const [i, result] of series.results.entries())
        series.callers[i]!.settle(
          settledOf({ ...result, revision: Math.min(result.revision, confirmed.index) }),
        )
    }
    const deadline = series.callers.reduce((latest, each) => Math.max(latest, each.deadline), 0)
    this.replica.enqueueRead({ command: confirmation, args: [], deadline, settle })
  }

  /** Proposes as many entries of the series as the log and the turn have space for. Their bytes are subtracted from `budget`. */
  send(budget: UncommittedBudget): void {
    const { raft } = this.replica
    for (let { phase } = this.replica; phase.kind === 'sending' && this.maySend; phase = this.replica.phase) {
      const { transfer, passed } = phase
      const { value, done: isLast } = transfer.next
      // The disks' reserves are not meant for a whole large write. The next entry deletes the chunks so far.
      if (isLast !== true && !transfer.series.isFreeing && this.queue.isOutOfSpace()) {
        for (const write of this.abort()) rejectForSpace(write, this.replica.group)
        return
      }
      if (budget.bytesLeft <= 0) {
        this.queue.waitForSpace()
        return
      }
      if (raft.propose(withPassed(value, passed)) !== 'ok') {
        this.queue.rejectQueued(this.replica.notLeader())
        return
      }
      budget.bytesLeft -= value.length
      if (isLast === true) {
        this.replica.advance({ kind: 'proposed', index: raft.lastIndex })
        this.queue.onProposed(raft.lastIndex, transfer.series)
      } else {
        transfer.next = transfer.entries.next()
        const nowMs = this.options.clock.now()
        this.options.delays.share(spanOf('replicas', this.replica.group, transfer.sinceMs, nowMs))
        transfer.sinceMs = nowMs
        this.replica.noteBusy()
        // Cutting a chunk visits each of its changes. `maySend` brings the replica back in the next turn.
        if (turnBudgetOf(this.options.clock).isSpent) return
      }
    }
  }

  /** Fails a series that cannot be sent. A leader stays in office while its followers respond, even if they store nothing. */
  expire(nowMs: number): void {
    const { phase } = this.replica
    if (phase.kind !== 'sending' || nowMs < phase.transfer.sinceMs + leaderRunLimits.unsentMsMax) return
    const why = `the call timed out waiting for space in the log of shard ${this.replica.group}`
    // The later writes must not overtake those of the series.
    this.queue.rejectQueued(new RoundhouseError('NOT_READY', { why }))
  }

  /** Ends the series whose last entry has been applied. Returns false if it was aborted before. */
  end(index: number): boolean {
    const { phase } = this.replica
    const isCurrent = phase.kind === 'committing' && phase.index === index
    if (isCurrent) this.replica.advance({ kind: 'ended' })
    return isCurrent
  }

  /** Ends the series, and returns its writes unless their last entry has been proposed. They will never be applied. */
  abort(): readonly Write[] {
    const phase = seriesPhaseOf(this.replica.phase)
    this.replica.advance({ kind: 'ended' })
    switch (phase.kind) {
      case 'running':
        phase.run.cancel()
        return [phase.run.write]
      case 'sending':
        return phase.transfer.series.callers
      case 'confirming':
        return phase.series.callers
      default:
        return []
    }
  }
}
