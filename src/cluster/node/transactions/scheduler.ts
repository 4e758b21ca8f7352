/**
 * Runs the transactions that the queue releases (queue.ts), alone or as a batch, each within its own deadline.
 *
 * A transaction that needs a stalled shard (shard/jobs/stalls.ts) is *parked*: it holds no locks and leaves the queue, so that it
 * delays no other. It runs again when the shard accepts writes.
 */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { atomicReply, repliesOf } from '../../../core/commands/server/atomic.ts'
import { nil } from '../../../core/commands/shared/replies.ts'
import { Split } from '../../../core/commands/transactions/split.ts'
import { stalledError } from '../../shard/jobs/stalls.ts'
import { spanOf } from '../../shard/loop/delays.ts'
import type { Call } from '../ports.ts'
import { applied, type CallOutcome, type Failure, failureOf, notSent } from '../routing/call-outcome.ts'
import type { ShardContext } from '../routing/context.ts'
import { SharedTrace } from '../slow-log/trace.ts'
import type { Coordinator, ProcedureRun, SplitResult, SplitRun } from './coordinator.ts'
import { type Queued, TransactionQueue } from './queue.ts'
import type { Steps } from './steps.ts'
import type { Procedure } from './trial/ports.ts'

interface SplitJob extends Queued {
  readonly kind: 'split'
  readonly call: Call
  readonly queuedMs: number
  readonly run: SplitRun
  /** Only the first call has an effect. */
  readonly settle: (outcome: CallOutcome<SplitResult>) => void
}

interface ProcedureJob extends Queued {
  readonly kind: 'procedure'
  readonly call: Call
  readonly queuedMs: number
  readonly run: ProcedureRun
  readonly settle: (outcome: CallOutcome) => void
}

type Job = SplitJob | ProcedureJob

/** A transaction fails if it meets a stalled shard again after this many waits. */
const stallsMax = 3

export class Scheduler {
  private readonly coordinator: Coordinator
  private readonly steps: Steps
  private readonly options: Pick<ShardContext, 'clock' | 'shardCount'>
  private readonly queue = new TransactionQueue<Job>(jobs =>
    this.run(jobs).catch(error => failAll(jobs, error)),
  )
  /** The members of running batches that may reach their deadline before their batch ends. */
  private readonly members = new Set<Job>()

  constructor(coordinator: Coordinator, steps: Steps) {
    this.coordinator = coordinator
    this.steps = steps
    this.options = steps.options
  }

  get queued(): number {
    return this.queue.size
  }

  add(job: Job): void {
    const { batch } = job.call
    if (batch === undefined) {
      this.queue.add(job)
      return
    }
    const settle = (outcome: CallOutcome<never>) => {
      batch.mayBeApplied ||= outcome.status === 'applied' || outcome.status === 'unknown'
      job.settle(outcome)
    }
    // Shards limit the steps of a connection's batch, so it shares no commit with a transaction that a client has asked for.
    const batchKind = batch.mayBeMerged
      ? job.batchKind && `${job.batchKind} of a connection ${batch.isStepwise}`
      : null
    this.queue.add({ ...job, batchKind, settle } as Job)
  }

  /** Fails the transactions that are out of time. Must be called every few ticks. */
  review(): void {
    this.queue.prune(job => {
      const isOver = this.failIfOver(job)
      if (isOver) this.dequeued(job)
      return isOver
    })
    const nowMs = this.options.clock.now()
    for (const job of this.members) {
      if (nowMs < job.run.deadline) continue
      this.members.delete(job)
      const why = 'the transaction did not commit in time'
      // The batch continues for its other members, and may still apply this one.
      job.settle(
        failureOf(
          new RoundhouseError(job.batchKind?.startsWith('read') ? 'NOT_READY' : 'OUTCOME_UNKNOWN', { why }),
        ),
      )
    }
  }

  /** The queue holds a transaction while earlier ones use its keys, as a lock would. */
  private dequeued({ call, queuedMs }: Job): void {
    const nowMs = this.options.clock.now()
    if (nowMs - queuedMs >= 1) call.trace?.add(spanOf('lock', null, queuedMs, nowMs))
  }

  private failIfOver({ call, run, queuedMs, settle }: Job): boolean {
    const untilMs = Math.min(run.deadline, queuedMs + (call.startWithinMs ?? Number.POSITIVE_INFINITY))
    if (call.signal?.aborted !== true && this.options.clock.now() < untilMs) return false
    settle(
      notSent(
        new RoundhouseError('NOT_READY', { why: 'the transaction timed out waiting for earlier calls' }),
      ),
    )
    return true
  }

  private async run(queued: readonly Job[]): Promise<void> {
    for (const job of queued) this.dequeued(job)
    const jobs = queued.filter(job => !this.failIfOver(job))
    if (jobs.length <= 1) return jobs[0] && this.runAlone(jobs[0])
    // The batch takes the deadline and the session of its most patient member. An earlier deadline would fail the others
    // with it, and the session of a call that has returned may be acknowledged while the batch still needs it.
    const owner = jobs.reduce((latest, job) => (job.run.deadline > latest.run.deadline ? job : latest))
    for (const job of jobs) if (job !== owner) this.members.add(job)
    const running =
      owner.kind === 'split'
        ? this.runSplits(jobs as SplitJob[], owner)
        : this.runProcedures(jobs as ProcedureJob[], owner)
    const failure = await running.finally(() => {
      for (const job of jobs) this.members.delete(job)
    })
    if (failure === null) return
    for (const job of jobs) {
      if (failure.status === 'unknown') job.settle(failure)
      // Nothing was applied. One member must not fail the others, so each gets its own run.
      else if (!this.failIfOver(job)) await this.runAlone(job === owner ? withoutSession(job) : job)
    }
  }

  private async runAlone(job: Job): Promise<void> {
    const stalled = await this.runUnlessStalled(job, true)
    if (stalled !== null) void this.runParked(job, stalled).catch(error => failAll([job], error))
  }

  /** Returns the shard that is stalled, or null if the job is settled. */
  private async runUnlessStalled(job: Job, mayWait: boolean): Promise<number | null> {
    const settle = <Result>(outcome: CallOutcome<Result>, done: (outcome: CallOutcome<Result>) => void) => {
      if (mayWait && outcome.status === 'notSent' && isError(outcome.error, 'STALLED'))
        return outcome.error.facts.shard
      done(outcome)
      return null
    }
    return job.kind === 'procedure'
      ? settle(await this.coordinator.runProcedure(job.run), job.settle)
      : settle(await this.coordinator.runSplit(job.run), job.settle)
  }

  /** As for a write in one shard, the time behind a long job does not count toward the deadline. */
  private async runParked(job: Job, first: number): Promise<void> {
    const { clock } = this.options
    const leftMs = job.run.deadline - clock.now()
    for (let waits = 1, stalled: number | null = first; stalled !== null; waits++) {
      const waited = await this.steps.awaitWritable(stalled, job.call)
      if (waited.status !== 'applied') return job.settle(notSent(stalledError(stalled)))
      const resumed = { ...job, run: { ...job.run, deadline: clock.now() + leftMs } } as Job
      if (this.failIfOver(resumed)) return
      stalled = await this.runUnlessStalled(resumed, waits < stallsMax)
    }
  }

  /** Commits the transactions as one. They take effect in order, at the same instant. */
  private async runSplits(jobs: readonly SplitJob[], owner: SplitJob): Promise<Failure | null> {
    const statements = jobs.flatMap(({ run }) => run.split.statements)
    const split = new Split(statements, this.options.shardCount()!)
    const trace = traceOf(jobs)
    const outcome = await this.coordinator.runSplit({
      ...owner.run,
      split,
      isIndependent: true,
      takes: true,
      trace,
    })
    if (outcome.status !== 'applied') return outcome
    const { result } = outcome
    const left = result.replies && [...result.replies]
    for (const job of jobs)
      job.settle(applied({ ...result, replies: left?.splice(0, job.run.split.statements.length) ?? null }))
    return null
  }

  private async runProcedures(jobs: readonly ProcedureJob[], owner: ProcedureJob): Promise<Failure | null> {
    const procedure: Procedure = async trial => {
      const replies: Reply[] = []
      // All earlier attempts were aborted, so a member that is left out has definitely not been applied.
      for (const job of jobs) replies.push(this.failIfOver(job) ? nil : await job.run.procedure(trial))
      return atomicReply(replies)
    }
    const { keys = [] } = jobs[0]!.run
    const outcome = await this.coordinator.runProcedure({
      procedure,
      keys,
      retried: null,
      deadline: owner.run.deadline,
      trace: traceOf(jobs),
      batch: owner.run.batch,
    })
    if (outcome.status !== 'applied') return outcome
    const { result } = outcome
    for (const [i, reply] of repliesOf(result.reply).entries()) jobs[i]!.settle(applied({ ...result, reply }))
    return null
  }
}

const traceOf = (jobs: readonly Job[]) => new SharedTrace(jobs.map(({ call }) => call.trace))

/** The job's session may have stored the rejection of its batch. */
function withoutSession(job: Job): Job {
  return job.kind === 'split' ? { ...job, run: { ...job.run, session: null } } : job
}

/** Only a bug gets here. The queue must still release the keys. */
function failAll(jobs: readonly Job[], error: Error): void {
  for (const { settle } of jobs) settle(failureOf(error, false))
}
