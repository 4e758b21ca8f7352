/** The transactions in a node's queue, and how several of them run as one. */

import type { Reply } from '../../../core/commands/command.ts'
import { atomicReply, repliesOf } from '../../../core/commands/server/atomic.ts'
import { nil } from '../../../core/commands/shared/replies.ts'
import { Split } from '../../../core/commands/transactions/split.ts'
import type { Call, CallResult } from '../ports.ts'
import { applied, type CallOutcome, type Failure } from '../routing/call-outcome.ts'
import { SharedTrace } from '../slow-log/trace.ts'
import type { Coordinator, ProcedureRun, SplitResult, SplitRun } from './coordinator.ts'
import type { Queued } from './queue.ts'
import type { StepScope } from './steps.ts'
import type { Procedure } from './trial/ports.ts'

interface Scheduled<Run, Result> extends Queued {
  readonly call: Call
  readonly queuedMs: number
  readonly run: Run
  /** The shards of its declared keys. */
  readonly shards: Pick<ReadonlySet<number>, 'has'>
  /** Only the first call has an effect. */
  readonly settle: (outcome: CallOutcome<Result>) => void
  /** How often it has given way to a slow shard. */
  readonly waits?: number
}

type SplitJob = { readonly kind: 'split' } & Scheduled<SplitRun, SplitResult>
type ProcedureJob = { readonly kind: 'procedure' } & Scheduled<ProcedureRun, CallResult>

export type Job = SplitJob | ProcedureJob

export interface SharedRun {
  /** Jobs of one kind. They take effect in this order, at the same instant. */
  readonly jobs: readonly Job[]
  /** The job whose session the commit uses. */
  readonly owner: Job
  readonly scope: StepScope
  readonly shardCount: number
  /** Fails a job that is out of time, and returns whether it did. */
  readonly failIfOver: (job: Job) => boolean
}

/** Settles the jobs if they are applied, and otherwise returns the failure. */
export function runJobs(coordinator: Coordinator, run: SharedRun): Promise<Failure | null> {
  const { jobs, scope } = run
  if (jobs.length > 1) scope.trace = new SharedTrace(jobs.map(({ call }) => call.trace))
  return run.owner.kind === 'split' ? runSplits(coordinator, run) : runProcedures(coordinator, run)
}

async function runSplits(coordinator: Coordinator, run: SharedRun): Promise<Failure | null> {
  const jobs = run.jobs as readonly SplitJob[]
  const own = { ...(run.owner as SplitJob).run, ...run.scope }
  if (jobs.length > 1) {
    const statements = jobs.flatMap(({ run }) => run.split.statements)
    Object.assign(own, {
      split: new Split(statements, run.shardCount),
      isIndependent: true,
      takes: true,
      steps: stepsOf(jobs),
    })
  }
  const outcome = await coordinator.runSplit(own)
  if (outcome.status !== 'applied') return outcome
  const { result } = outcome
  let next = 0
  for (const job of jobs) {
    const from = next
    next += job.run.split.statements.length
    const replies = result.replies?.slice(from, next) ?? null
    settleInOrder(job, job.shards, { ...result, replies }, run.scope)
  }
  return null
}

/** Numbers the steps of several batches consecutively. */
function stepsOf(jobs: readonly SplitJob[]): number[] | undefined {
  if (jobs.every(({ run }) => run.steps === undefined)) return undefined
  const steps: number[] = []
  for (const { run } of jobs) {
    const first = steps.length
    for (const i of run.split.statements.keys()) steps.push(first + (run.steps?.[i] ?? i))
  }
  return steps
}

async function runProcedures(coordinator: Coordinator, run: SharedRun): Promise<Failure | null> {
  const jobs = run.jobs as readonly ProcedureJob[]
  /** For each job, the shards of its commands in the latest pass. A script can use keys that it has not declared. */
  const used: ReadonlySet<number>[] = []
  const procedure: Procedure = async trial => {
    const replies: Reply[] = []
    // All earlier attempts were aborted, so a job that is left out has definitely not been applied.
    for (const [i, job] of jobs.entries()) {
      replies.push(run.failIfOver(job) ? nil : await job.run.procedure(trial))
      used[i] = trial.takeUsedShards()
    }
    return atomicReply(replies)
  }
  const isShared = jobs.length > 1
  const outcome = await coordinator.runProcedure({
    ...jobs[0]!.run,
    ...run.scope,
    ...(isShared && { procedure }),
  })
  if (outcome.status !== 'applied') return outcome
  const { result } = outcome
  const replies = isShared ? repliesOf(result.reply) : [result.reply]
  for (const [i, job] of jobs.entries())
    settleInOrder(job, used[i] ?? null, { ...result, reply: replies[i]! }, run.scope)
  return null
}

/** A batch gets its result once no later write can pass it in its `own` shards (finisher.ts). Null stands for all. */
function settleInOrder<Result>(
  job: Scheduled<unknown, Result>,
  own: Job['shards'] | null,
  result: Result,
  { batch }: StepScope,
): void {
  const awaited: Promise<unknown>[] = []
  for (const { shards, placed } of batch?.placing ?? [])
    if (own === null || shards.some(shard => own.has(shard))) awaited.push(placed)
  if (awaited.length === 0) job.settle(applied(result))
  else void Promise.all(awaited).then(() => job.settle(applied(result)))
}
