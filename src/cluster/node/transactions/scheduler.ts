/**
 * Runs the transactions that the queue releases (queue.ts), alone or in a shared commit, each within its own deadline.
 *
 * A transaction that needs a slow shard is *parked*: it holds no locks and leaves the queue, so that it delays no other. It returns
 * when the shard accepts writes. A shard is slow if it is stalled (shard/jobs/stalls.ts), or if a connection's batch has waited for it
 * beyond its *patience*. That only aborts an attempt, so safety never depends on it.
 */

import { isError, notReady, outcomeUnknown } from '../../../base/errors.ts'
import { RecentMinimum } from '../../../base/lib/recent-minimum.ts'
import { stalledError } from '../../shard/jobs/stalls.ts'
import { spanOf } from '../../shard/loop/delays.ts'
import { Component } from '../part.ts'
import { type BatchReport, newBatchReport } from '../ports.ts'
import { isPatient } from '../routing/busy-shards.ts'
import { type CallOutcome, type Failure, failureOf, notSent } from '../routing/call-outcome.ts'
import type { Coordinator, SplitRun } from './coordinator.ts'
import { type Job, runJobs } from './jobs.ts'
import { nodeWideKind, TransactionQueue } from './queue.ts'
import type { Resolver } from './resolver.ts'
import { isOutage, type StepsOptions } from './steps.ts'

/** A transaction fails if it meets a slow shard again after this many waits. */
const stallsMax = 3
/** A batch waits for a step this many times as long as commits usually take, but at least `leastMs`. Each wait doubles that. */
const patience = { factor: 4, leastMs: 100 } as const
/** The weight of the latest commit in `usualCommitMs`. */
const smoothing = 1 / 4

/** For each multiple of this in `idleWaitMs`, one more node-wide commit may run concurrently. */
const waitMsPerCommit = 10

/** A batch of this kind shares a commit only with those that have waited for the same keys. */
const apartKind = 'apart'

/** A job that is parked, and the shards that it still waits for. */
interface Parked {
  readonly job: Job
  readonly shards: Set<number>
  readonly sinceMs: number
}

export interface SchedulerOptions extends StepsOptions {
  readonly coordinator: Coordinator
  readonly resolver: Pick<Resolver, 'isLockedFor'>
}

export class Scheduler extends Component<SchedulerOptions> {
  readonly queue = new TransactionQueue<Job>({
    clock: this.options.clock,
    run: (jobs, onSlow) => this.run(jobs, onSlow).catch(error => failAll(jobs, error)),
    noteProgress: job => this.renew(job),
    // Behind a slow disk or link, one commit at a time would leave the thread idle.
    nodeWideMax: () => 1 + Math.floor((this.idleWaitMs.value ?? 0) / waitMsPerCommit),
    usualCommitMs: () => this.usualCommitMs,
  })
  /** The jobs of running commits whose short timeout may end before the commit does. */
  private readonly sharing = new Set<Job>()
  private readonly parked = new Set<Parked>()
  /** The batches that need a key which has been locked for longer than their patience. */
  private readonly lockedOut = new Set<Job>()
  private readonly slowShards = new Set<number>()
  /** The `settle` functions of the jobs that have timed out. A job can time out in a shared trial whose commit is still being repeated. */
  private readonly over = new WeakSet<Job['settle']>()
  private usualCommitMs = 0
  /** How long a write waits for the disk and the network. The period is long, because a saturated node measures its own queues too. */
  private readonly idleWaitMs = new RecentMinimum(600_000)

  add(job: Job): void {
    const { batch } = job.call
    if (batch === undefined) {
      this.queue.add(job)
      return
    }
    batch.mayBeApplied ??= false
    const settle = (outcome: CallOutcome<never>) => {
      batch.mayBeApplied ||= outcome.status === 'applied' || outcome.status === 'unknown'
      this.queue.gathering.noteReply()
      job.settle(outcome)
    }
    this.enqueue({ ...job, commitKind: commitKindOf(job, batch), settle } as Job)
  }

  /** A batch that must wait for a known lock or slow shard stays out of the queue, so that it joins no commit and locks nothing. */
  private enqueue(job: Job): void {
    if (!isOfConnection(job)) this.queue.add(job)
    else if (this.options.resolver.isLockedFor(job.locks, this.patienceMs)) this.lockedOut.add(job)
    else if (!this.park(job, this.slowShards)) this.queue.add(job)
  }

  /** Fails the transactions that are out of time. Must be called every few ticks. */
  review(): void {
    this.queue.prune(job => {
      const isOver = this.failIfOver(job)
      if (isOver) this.dequeued(job)
      return isOver
    })
    for (const job of [...this.lockedOut]) {
      this.lockedOut.delete(job)
      if (this.failIfOver(job)) this.dequeued(job)
      else this.enqueue(job)
    }
    const nowMs = this.options.clock.now()
    const { shortestWaitMs } = this.options.host.delays
    if (shortestWaitMs > 0) this.idleWaitMs.note(shortestWaitMs, nowMs)
    for (const each of this.parked) {
      // As for a write in one shard, a caller waits for as long as the shard is busy, unless it has chosen a short timeout.
      if (this.isPatient(each.job) && each.job.call.signal?.aborted !== true) continue
      if (nowMs >= each.job.run.deadline || each.job.call.signal?.aborted === true)
        this.unpark(each, notSent(stalledError([...each.shards][0]!)))
    }
    for (const job of this.sharing) {
      if (nowMs < job.run.deadline) continue
      this.sharing.delete(job)
      const why = 'the transaction did not commit in time'
      const isRead = job.commitKind?.startsWith('read')
      // The commit continues for the other jobs, and may still apply this one.
      job.settle(failureOf(isRead ? notReady(why) : outcomeUnknown(why)))
    }
  }

  private isPatient({ call }: Job): boolean {
    return isPatient(call.timeoutMs, this.options.timeoutMsMax)
  }

  /** As in a busy shard, the time behind transactions that make progress does not count. */
  private renew(job: Job): void {
    if (!this.isPatient(job)) return
    const { clock, timeoutMsMax } = this.options
    job.run.deadline = Math.max(job.run.deadline, clock.now() + Math.min(job.call.timeoutMs, timeoutMsMax))
  }

  /** The queue holds a transaction while earlier ones use its keys, as a lock would. */
  private dequeued({ call, queuedMs }: Job): void {
    const nowMs = this.options.clock.now()
    if (nowMs - queuedMs >= 1) call.trace?.add(spanOf('lock', null, queuedMs, nowMs))
  }

  private readonly failIfOver = ({ call, run, queuedMs, settle }: Job): boolean => {
    if (this.over.has(settle)) return true
    const untilMs = Math.min(run.deadline, queuedMs + (call.startWithinMs ?? Number.POSITIVE_INFINITY))
    if (call.signal?.aborted !== true && this.options.clock.now() < untilMs) return false
    this.over.add(settle)
    settle(notSent(notReady('the transaction timed out waiting for earlier calls')))
    return true
  }

  /** Resolves with whether anything was applied. */
  private run(queued: readonly Job[], onSlow: () => void): Promise<boolean> {
    for (const job of queued) this.dequeued(job)
    // A shard may have become slow while the job was in the queue.
    const isParked = (job: Job) => isOfConnection(job) && this.park(job, this.slowShards)
    const committing = this.commit(queued.filter(job => !this.failIfOver(job) && !isParked(job)))
    if (queued[0]!.commitKind !== nodeWideKind) return committing
    // The abort of an attempt may have to wait for a failed shard too.
    return committing.finally(this.options.clock.after(1.25 * this.patienceMs, onSlow))
  }

  private async commit(jobs: readonly Job[]): Promise<boolean> {
    if (jobs.length === 0) return false
    const { clock, coordinator, sharding } = this.options
    // The commit takes the deadline and the session of its most patient job. An earlier deadline would fail the others
    // with it, and the session of a call that has returned may be acknowledged while the commit still needs it.
    const owner = jobs.reduce((latest, job) => (job.run.deadline > latest.run.deadline ? job : latest))
    for (const job of jobs) if (job !== owner && !this.isPatient(job)) this.sharing.add(job)
    const isNodeWide = jobs.length > 1 && owner.commitKind === nodeWideKind
    const own = owner.call.batch
    const batch = own && jobs.length > 1 ? newBatchReport(own) : own
    const { deadline, trace } = owner.run
    const scope = { deadline, trace, batch, isNodeWide, patienceMs: this.patienceOf(jobs) }
    const startedMs = clock.now()
    const run = { jobs, owner, scope, shardCount: sharding().shardCount, failIfOver: this.failIfOver }
    const failure = await runJobs(coordinator, run).finally(() => {
      for (const job of jobs) this.sharing.delete(job)
    })
    // Repeated waits for one lock or shard say nothing about the usual duration.
    const isFirstWait = batch !== undefined && batch.late.size > 0 && owner.waits === undefined
    if (scope.patienceMs !== undefined && (failure === null || isFirstWait))
      this.usualCommitMs += smoothing * (clock.now() - startedMs - this.usualCommitMs)
    if (failure === null) return true
    const rest = jobs.map(job => (job === owner && jobs.length > 1 ? withoutSession(job) : job))
    return await this.recover(rest, failure, batch)
  }

  private get patienceMs(): number {
    const usualMs = Math.max(this.usualCommitMs, this.options.host.delays.shortestWaitMs)
    return Math.max(patience.leastMs, patience.factor * usualMs)
  }

  private patienceOf(jobs: readonly Job[]): number | undefined {
    if (!isOfConnection(jobs[0]!)) return undefined
    return this.patienceMs * 2 ** Math.min(...jobs.map(({ waits = 0 }) => waits))
  }

  /** One job must not fail or delay the others, so those that may have caused the failure run without them. */
  private async recover(
    jobs: readonly Job[],
    failure: Failure,
    batch: BatchReport | undefined,
  ): Promise<boolean> {
    const { status, error } = failure
    const slow = new Set(batch?.late)
    batch?.late.clear()
    const isSlow = status === 'notSent' && isError(error, 'STALLED')
    if (isSlow) slow.add(error.facts.shard)
    if (status === 'unknown' || (jobs.length === 1 && !isSlow)) {
      for (const job of jobs) job.settle(failure)
      return false
    }
    const blamed =
      isSlow || batch === undefined ? [...slow] : [...batch.locked, ...batch.unavailable, ...batch.oversized]
    const needsBlamed = (job: Job) => blamed.some(shard => job.shards.has(shard))
    // A script may have used a shard that none of its keys names.
    const isKnown = jobs.some(needsBlamed)
    let isApplied = false
    for (const job of jobs) {
      const waits = (job.waits ?? 0) + 1
      if (isKnown && !needsBlamed(job)) this.enqueue(job)
      else if (isSlow && waits > stallsMax) job.settle(failure)
      else if (isSlow) this.park({ ...apart(job), waits }, slow, !isKnown)
      else if (job.commitKind === nodeWideKind) this.enqueue(apart(job))
      else if (!this.failIfOver(job)) isApplied = (await this.commit([job])) || isApplied
    }
    return isApplied
  }

  /** Parks the job until the slow shards that it needs accept writes. Returns false if it needs none of them. */
  private park(job: Job, slow: ReadonlySet<number>, needsAll = false): boolean {
    if (slow.size === 0) return false
    const shards = new Set([...slow].filter(shard => needsAll || job.shards.has(shard)))
    if (shards.size === 0) return false
    this.parked.add({ job, shards, sinceMs: this.options.clock.now() })
    for (const shard of shards) if (!this.slowShards.has(shard)) void this.awaitShard(shard)
    return true
  }

  private async awaitShard(shard: number): Promise<void> {
    this.slowShards.add(shard)
    const outcome = await this.options.steps.awaitWritable(shard)
    this.slowShards.delete(shard)
    for (const each of [...this.parked]) {
      if (!each.shards.delete(shard)) continue
      if (isOutage(outcome)) each.job.call.batch?.unavailable.add(shard)
      if (outcome.status !== 'applied') this.unpark(each, notSent(stalledError(shard)))
      else if (each.shards.size === 0) this.unpark(each, null)
    }
  }

  /** The time behind a slow shard does not count toward the deadline of a patient caller. */
  private unpark(parked: Parked, failure: Failure | null): void {
    const { job, sinceMs } = parked
    this.parked.delete(parked)
    const nowMs = this.options.clock.now()
    job.call.trace?.add(spanOf('lock', null, sinceMs, nowMs))
    if (this.isPatient(job)) job.run.deadline += nowMs - sinceMs
    if (failure === null) this.enqueue(job)
    else job.settle(failure)
  }
}

/** Whether the job is a batch that this node has formed. A client forms its own under a session, and keeps its own time. */
const isOfConnection = ({ call }: Job) => call.batch !== undefined && call.isSessionOwn === true

/** Shards limit the steps of a batch, so a batch shares no commit with a transaction that a client has requested. */
function commitKindOf(job: Job, { mayBeMerged }: BatchReport): string | null {
  if (!mayBeMerged || job.commitKind === null) return null
  const isPlainWrite = job.kind === 'split' && job.commitKind === 'write'
  if (isPlainWrite) return needsOneRound(job.run) ? nodeWideKind : apartKind
  return `${job.commitKind} of a connection`
}

/** Only a parallel commit can be withdrawn from a shard that fails. Draws need a round before it, and checked replies rule it out. */
function needsOneRound({ split, steps }: SplitRun): boolean {
  const isChecked = split.mayOverflow && steps !== undefined
  return !isChecked && split.statements.every(({ command }) => command.draws === undefined)
}

function apart(job: Job): Job {
  return job.commitKind === nodeWideKind ? { ...job, commitKind: apartKind } : job
}

/** The job's session may have stored the rejection of the shared commit. */
function withoutSession(job: Job): Job {
  return job.kind === 'split' ? { ...job, run: { ...job.run, session: null } } : job
}

/** Only a bug gets here. The queue must still release the keys. */
function failAll(jobs: readonly Job[], error: Error): false {
  for (const { settle } of jobs) settle(failureOf(error, false))
  return false
}
