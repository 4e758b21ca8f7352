/**
 * Runs the scripts and commands that are too long for the main thread, in order of arrival, on a few threads.
 *
 * A run only computes effects. It can therefore be failed at any moment, without waiting for its thread, and whatever
 * happens to the thread affects no other call.
 */
import type { Effects } from '../../commands/effects/job.ts'
import { nameOfWrite } from '../../commands/effects/packed-write.ts'
import { internalNames } from '../../commands/scripts/run.ts'
import { atomic } from '../../commands/server/atomic.ts'
import { exec } from '../../commands/server/exec.ts'
import { type FactsOf, RoundhouseError } from '../../errors.ts'
import type { Clock } from '../../lib/clock.ts'
import type { Logger } from '../../lib/logger.ts'
import type { ScriptThreads } from '../../node/scripts/ports.ts'
import type { LongRun } from '../../shard/ports.ts'
import type { LmdbStateStore } from '../../storage/state/lmdb-state.ts'
import { packJob, type RunOutcome } from './messages.ts'
import { ScriptThread } from './thread.ts'

export const poolLimits = {
  threadsMax: 4,
  /** A thread takes about 25 MiB even without a run, so there is one for each such amount of memory for runs. */
  bytesPerThread: 80 * 1024 * 1024,
  /** The time for starting a thread and opening the view, which does not count toward the timeout. */
  startMsMax: 60_000,
} as const

export interface ThreadPoolOptions {
  readonly state: Pick<LmdbStateStore, 'environment' | 'withView' | 'declareLost'>
  readonly clock: Clock
  readonly log: Logger
  readonly timeoutMs: number
  readonly memoryBytesMax: number
}

interface Task {
  readonly run: LongRun
  readonly done: (outcome: Effects | RoundhouseError) => void
  /** Null while the task waits for a thread. */
  thread: ScriptThread | null
  cancelTimer: () => void
}

export class ThreadPool implements ScriptThreads {
  private readonly options: ThreadPoolOptions
  private readonly threads: readonly ScriptThread[]
  private readonly idle: Set<ScriptThread>
  /** The tasks whose callers are waiting, in order of arrival. A replica has at most one. */
  private readonly tasks = new Set<Task>()
  private startedCount = 0
  private stoppedCount = 0

  constructor(options: ThreadPoolOptions) {
    this.options = options
    const { state, memoryBytesMax, clock } = options
    const { threadsMax, bytesPerThread } = poolLimits
    const length = Math.max(1, Math.min(threadsMax, Math.floor(memoryBytesMax / bytesPerThread)))
    const shared = {
      environment: state.environment,
      memoryBytesMax,
      usages: new Int32Array(new SharedArrayBuffer(4 * length)),
    }
    this.threads = Array.from({ length }, (_, position) => new ScriptThread({ ...shared, position }, clock))
    this.idle = new Set(this.threads)
  }

  start(run: LongRun, done: Task['done']): () => void {
    const task: Task = { run, done, thread: null, cancelTimer: () => {} }
    this.tasks.add(task)
    this.startedCount++
    this.dispatch()
    return () => void this.remove(task)
  }

  killScripts(): number {
    const running = [...this.tasks].filter(({ thread, run }) => thread !== null && hasScript(run))
    for (const task of running) this.fail(task, new RoundhouseError('SCRIPT_KILLED', {}))
    return running.length
  }

  stats(): Record<string, number> {
    return {
      long_runs: this.startedCount,
      long_runs_stopped: this.stoppedCount,
      long_runs_active: this.tasks.size,
    }
  }

  /** Cancels all runs. No other may be started. */
  async close(): Promise<void> {
    for (const task of this.tasks) this.remove(task)
    await Promise.all(this.threads.map(thread => thread.close()))
  }

  private dispatch(): void {
    for (const task of this.tasks) {
      const idle = [...this.idle]
      const thread = idle.find(({ isAlive }) => isAlive) ?? idle[0]
      if (thread === undefined) return
      if (task.thread === null) void this.execute(task, thread)
    }
  }

  private async execute(task: Task, thread: ScriptThread): Promise<void> {
    const { state, timeoutMs } = this.options
    const { replica, job } = task.run
    this.idle.delete(thread)
    task.thread = thread
    this.limitTime(task, poolLimits.startMsMax)
    const outcome = await state
      .withView<RunOutcome>(replica, async view => {
        if (!this.tasks.has(task)) return { kind: 'stopped' }
        return await thread.run({ view, job: packJob(job) }, () => this.limitTime(task, timeoutMs))
      })
      .catch((error: Error): RunOutcome => ({ kind: 'fault', why: error.stack ?? error.message }))
    this.idle.add(thread)
    // After a cancellation the rows may have changed during the run, so its outcome means nothing.
    if (this.tasks.has(task)) this.settle(task, outcome)
    this.dispatch()
  }

  private limitTime(task: Task, ms: number): void {
    task.cancelTimer()
    if (this.tasks.has(task)) task.cancelTimer = this.options.clock.after(ms, () => this.exceed(task, 'time'))
  }

  private settle(task: Task, outcome: RunOutcome): void {
    const { group, replica } = task.run
    switch (outcome.kind) {
      case 'done':
        this.remove(task)
        task.done(outcome.effects)
        break
      case 'corrupt':
        this.options.state.declareLost(replica)
        this.fail(task, new RoundhouseError('CORRUPT', outcome.facts))
        break
      case 'fault':
        this.options.log.error('a script thread failed', { shard: group, why: outcome.why })
        this.exceed(task, 'fault')
        break
      case 'memory':
        this.exceed(task, 'memory')
        break
      case 'stopped':
        // Only `remove` stops a thread.
        break
    }
  }

  private exceed(task: Task, limit: FactsOf<'SCRIPT_LIMIT'>['limit']): void {
    const { operations } = task.run.job
    const name = operations.length === 1 ? nameOfWrite(operations[0]!) : atomic.name
    const what = name === atomic.name || name === exec.name ? 'transaction' : name
    this.fail(task, new RoundhouseError('SCRIPT_LIMIT', hasScript(task.run) ? { limit } : { limit, what }))
  }

  private fail(task: Task, error: RoundhouseError): void {
    this.remove(task)
    this.stoppedCount++
    this.options.log.warn('a long script or command was stopped', {
      shard: task.run.group,
      why: error.message,
    })
    task.done(error)
  }

  private remove(task: Task): void {
    // Once the task is gone, its thread may be running another.
    if (!this.tasks.delete(task)) return
    task.cancelTimer()
    task.thread?.stop()
  }
}

const hasScript = ({ job }: LongRun) =>
  job.operations.some(({ command }) => command === internalNames.run || command === internalNames.read)
