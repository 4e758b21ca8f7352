/** Computes a series on the main thread from the writes at the front of a replica's queue. leader-runs.ts replicates it. */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import { levelMin } from '../../../base/feature-levels.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Logger } from '../../../base/lib/logger.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import { type Effects, type Job, onlyResult, rejectionOf } from '../../../core/commands/effects/job.ts'
import { JobRunner } from '../../../core/commands/effects/runner.ts'
import type { Envelope } from '../../../core/commands/machine/envelope.ts'
import { isLargeWrite } from '../../../core/commands/machine/large-writes.ts'
import type { StateMachine } from '../../../core/commands/machine/machine.ts'
import type { SubscriberCounts } from '../../../core/commands/scripts/receivers.ts'
import { runsScript } from '../../../core/commands/scripts/run.ts'
import { decodeResult } from '../../../core/commands/shared/entry-result.ts'
import { lightUnitsMax } from '../../../core/commands/shared/work.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import { mustWithdraw, type Write, withdraw } from '../writes/proposal.ts'
import { bundledReplyBytesMax, type ComputedSeries, runsAtLeader } from './computed-series.ts'
import { runShort } from './short-runs.ts'

const jobSeriesLimits = {
  writesMax: 256,
  /** The rows that a series changes. It exceeds the largest value, so that the edits of one key can share a series. */
  changedBytesMax: 9 * 1024 * 1024,
  /** The size of the entry of a series, in multiples of Raft's message size. A larger write is sent in chunks of that size. */
  messagesMax: 4,
} as const

export interface SeriesRunnerOptions {
  readonly machine: StateMachine
  readonly table: CommandTable
  readonly clock: Clock
  readonly log: Logger
  readonly subscribers?: SubscriberCounts | undefined
}

/** The private parts of the replica's writes. */
export interface QueuedWrites {
  readonly queued: () => Write[]
  /** Throws the rejection of `Command.prepare`, and OOM. */
  readonly envelopeOf: (write: Write, stampMs: number) => Envelope
  readonly isOutOfSpace: () => boolean
  readonly mayShareSeries: (write: Write) => boolean
  readonly isDatabaseFull: (database: number) => boolean
}

/** A write that is too long or too large for a series. */
export interface LongWrite {
  readonly write: Write
  readonly job: Job
}

export function rejectForSpace(write: Write, shard: number): void {
  write.settle({ ok: false, error: new RoundhouseError('DISK_FULL', { shard }), isDefinite: true })
}

/** A command parses all its arguments before a supervisor sees its first row. */
export function startsInThread(operations: Job['operations']): boolean {
  return isLargeWrite(operations) || operations.some(({ args }) => args.length > lightUnitsMax)
}

export class SeriesRunner {
  private readonly replica: ReplicaView
  private readonly options: SeriesRunnerOptions
  private readonly queue: QueuedWrites
  private runner: JobRunner | null = null
  /** The queued writes that have turned out to be long, so that they are not tried here again. */
  private readonly long = new WeakSet<Write>()

  constructor(replica: ReplicaView, options: SeriesRunnerOptions, queue: QueuedWrites) {
    this.replica = replica
    this.options = options
    this.queue = queue
  }

  /**
   * Moves writes from the queue to the series: at least one, and no further ones after `untilMs`. If the first is long, it
   * is returned instead. Throws CORRUPT and STORAGE_FAILED.
   */
  fill(series: ComputedSeries, untilMs: number): LongWrite | null {
    this.runner ??= new JobRunner(this.replica.state, this.options.table)
    try {
      this.runner.start()
      return this.runQueued(series, this.runner, untilMs)
    } finally {
      this.runner.end()
    }
  }

  private runQueued(series: ComputedSeries, runner: JobRunner, untilMs: number): LongWrite | null {
    const { table, clock } = this.options
    const bytesMax = jobSeriesLimits.messagesMax * this.replica.raft.raft.config.maxSizePerMsg
    const isOutOfSpace = this.queue.isOutOfSpace()
    for (let write = this.queue.queued()[0]; write !== undefined; write = this.queue.queued()[0]) {
      const isFirst = series.writes.length === 0
      const isShared = this.queue.mayShareSeries(write)
      if (!isShared && (!isFirst || !runsAtLeader(write, table))) break
      const job = this.jobOf(write, series, isOutOfSpace)
      if (job === null) continue
      const steps = this.replica.work.startRun()
      const effects = this.resultInSession(write, job) ?? this.run(runner, write, job)
      this.replica.work.endJob(steps, write.trace)
      if (
        effects === null ||
        (write.isRead !== true &&
          effects.isFinal &&
          effects.changes.length + effects.result.length > bytesMax)
      ) {
        this.long.add(write)
        return isFirst ? { write: this.queue.queued().shift()!, job } : null
      }
      this.queue.queued().shift()
      if (isOutOfSpace && !effects.isFreeing) {
        // The next write may get its result from its session. Without a run of its own, it would keep these changes.
        runner.drop()
        rejectForSpace(write, this.replica.group)
      } else {
        runner.keep()
        series.add(write, effects, table)
      }
      const isFull =
        series.bytes >= bytesMax ||
        runner.keptBytes >= jobSeriesLimits.changedBytesMax ||
        series.writes.length === jobSeriesLimits.writesMax
      if (isFull || !isShared || clock.now() >= untilMs) break
    }
    return null
  }

  /** Returns null if the write was rejected and has left the queue. */
  private jobOf(write: Write, series: ComputedSeries, isOutOfSpace: boolean): Job | null {
    try {
      if (mustWithdraw(write)) {
        withdraw(this.queue.queued().shift()!)
        return null
      }
      const { timestampMs: nowMs, nextRevision: revision } = series
      const envelope = this.queue.envelopeOf(write, nowMs)
      const { operations, isIndependent = false, database = 0, level = levelMin } = envelope
      const { logClockMs } = this.options.machine
      const { term } = this.replica.raft
      const subscribers = operations.some(runsScript) ? this.options.subscribers : undefined
      return {
        operations,
        isIndependent,
        database,
        level,
        writeMebibytes: envelope.writeMebibytes,
        revision,
        term,
        nowMs,
        logClockMs,
        isOutOfSpace,
        isDatabaseFull: this.queue.isDatabaseFull(database),
        subscribers,
      }
    } catch (error) {
      if (!isError(error)) throw error
      this.queue.queued().shift()!.settle({ ok: false, error, isDefinite: true })
      return null
    }
  }

  /** Returns null unless the session has already applied or rejects the write. */
  private resultInSession({ session }: Write, { nowMs, revision }: Job): Effects | null {
    const check = session === null ? null : this.options.machine.checkSession(session, nowMs)
    if (check === null || check.kind === 'new') return null
    return onlyResult(check.kind === 'repeated' ? check.result : rejectionOf(check.error, revision), false)
  }

  /** Returns null if the write must run in another thread. */
  private run(runner: JobRunner, write: Write, job: Job): Effects | null {
    if (write.isRead === true) return this.runRead(runner, job)
    return this.long.has(write) || startsInThread(job.operations) ? null : this.runShort(runner, job)
  }

  /** Declines a read that is better served outside of the log, where it holds up no write and takes no space. */
  private runRead(runner: JobRunner, job: Job): Effects {
    const effects = job.isOutOfSpace ? null : this.runShort(runner, job)
    // A read changes nothing, not even a key that it finds expired.
    runner.drop()
    if (
      effects?.isFinal === true &&
      effects.result.length <= bundledReplyBytesMax &&
      decodeResult(effects.result).kind === 'replies'
    )
      return { ...onlyResult(effects.result, true), needsClock: effects.needsClock }
    const declined = new RoundhouseError('REPLY_TOO_LARGE', {
      max: bundledReplyBytesMax,
      hint: 'read it alone',
    })
    return onlyResult(rejectionOf(declined, job.revision), true)
  }

  /** Returns null if the job is too long for the main thread. */
  private runShort(runner: JobRunner, job: Job): Effects | null {
    const outcome = runShort(this.options, this.replica.group, supervisor => runner.run(job, supervisor))
    if (!(outcome instanceof Error)) return outcome
    runner.drop()
    return onlyResult(rejectionOf(outcome, job.revision), true)
  }
}
