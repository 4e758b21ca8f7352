/**
 * Runs the scripts and commands that are too long for the main thread on a few threads. Reads leave one thread to writes if there
 * are several, because a shard waits for its write. While no read runs, the order is that of arrival, and after each read the
 * other reads go to the back. A write therefore waits for at most one read, and a read for one round of writes and one read of
 * every other client.
 *
 * A bounded read must not fail for its memory, which is unknown until it has run. So only as many run at once as would fit if each
 * had the largest reply.
 *
 * A run only computes effects. It can therefore be failed at any moment, without waiting for its thread, and whatever
 * happens to the thread affects no other call.
 */

import { type FactsOf, RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { disposable } from '../../base/lib/disposable.ts'
import type { Logger } from '../../base/lib/logger.ts'
import type { ScriptThreads } from '../../cluster/node/scripts/ports.ts'
import type { LongRun } from '../../cluster/shard/jobs/long-runner.ts'
import { type Effects, isReadJob } from '../../core/commands/effects/job.ts'
import { nameOfWrite } from '../../core/commands/effects/packed-write.ts'
import { internalNames } from '../../core/commands/scripts/run.ts'
import { atomic } from '../../core/commands/server/atomic.ts'
import { exec } from '../../core/commands/server/exec.ts'
import { threadCursors } from '../../core/commands/shared/numeric-cursors.ts'
import type { LmdbStateStore } from '../../storage/state/lmdb/lmdb-state.ts'
import type { ViewSource } from '../../storage/state/lmdb/read-view.ts'
import { viewersMax } from '../../storage/state/upkeep/read-marks.ts'
import { packJob, type RunOutcome } from './messages.ts'
import { ScriptThread } from './thread.ts'

export const poolLimits = {
  threadsMax: viewersMax,
  /** A thread takes about 25 MiB even without a run, so there is one for each such amount of memory for runs. */
  bytesPerThread: 80 * 1024 * 1024,
  /** What a read with the largest reply takes: its rows, the reply, the copy of the memtables and their garbage. */
  bytesPerRead: 320 * 1024 * 1024,
  /** The time for starting a thread and opening the view, which does not count toward the timeout. */
  startMsMax: 60_000,
  /** How long a thread is kept for a run that is not ready. What the run waits for may itself need the thread. */
  readyMs: 100,
} as const

export interface ThreadPoolOptions {
  readonly state: Pick<LmdbStateStore, 'environment' | 'withView' | 'withSnapshot' | 'declareLost'>
  readonly clock: Clock
  readonly log: Logger
  /** The limit on a run, and separately on its wait for a thread. */
  readonly timeoutMs: number
  readonly memoryBytesMax: number
}

interface Task {
  readonly run: LongRun
  readonly done: (outcome: Effects | RoundhouseError) => void
  /** Null while the task waits for a thread. */
  thread: ScriptThread | null
  /** Set while it waits for `whenReady`. */
  isUnready: boolean
  /** When the thread started the run. */
  startedMs: number | null
  cancelTimer: () => void
}

export class ThreadPool implements ScriptThreads {
  private readonly options: ThreadPoolOptions
  private readonly threads: readonly ScriptThread[]
  private readonly idle: Set<ScriptThread>
  /** The tasks whose callers are waiting, in the order in which they get a thread. */
  private readonly tasks = new Set<Task>()
  /** The task that is not ready and for which the idle threads wait, if any. */
  private awaited: Task | null = null
  private startedCount = 0
  private stoppedCount = 0
  /** The bounded runs that have got a thread. */
  private boundedCount = 0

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
    const task: Task = { run, done, thread: null, isUnready: false, startedMs: null, cancelTimer: () => {} }
    this.tasks.add(task)
    this.startedCount++
    if (run.isBounded !== true) this.limitWait(task)
    this.dispatch()
    return () => void this.remove(task)
  }

  killScripts(): number {
    const scripts = [...this.tasks].filter(({ run }) => hasScript(run))
    for (const task of scripts) this.fail(task, new RoundhouseError('SCRIPT_KILLED', {}))
    return scripts.length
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

  /** Bounded runs end by themselves, so a task that waits behind them is in a queue that moves. */
  private limitWait(task: Task): void {
    const { clock, timeoutMs } = this.options
    const { boundedCount } = this
    const facts = { what: 'long scripts and commands at once', max: this.threads.length }
    task.cancelTimer = clock.after(timeoutMs, () => {
      const isBehindBounded = [...this.tasks].some(
        ({ run, thread }) => run.isBounded === true && thread !== null,
      )
      if (isBehindBounded || this.boundedCount > boundedCount) this.limitWait(task)
      else this.fail(task, new RoundhouseError('OVERLOADED', facts))
    })
  }

  private dispatch(): void {
    for (let task = this.nextTask(); task !== undefined; task = this.nextTask()) {
      if (task.run.whenReady === undefined) this.assign(task)
      else this.assignWhenReady(task)
    }
  }

  private assignWhenReady(task: Task): void {
    let isNow = true
    let cancelTimer = () => {}
    task.isUnready = true
    this.awaited = task
    task.run.whenReady!(() => {
      cancelTimer()
      task.isUnready = false
      if (this.awaited === task) {
        this.awaited = null
        // The moment may be over when this callback returns. No other task has started meanwhile, so the thread is still idle.
        if (this.tasks.has(task)) this.assign(task)
      }
      if (!isNow) this.dispatch()
    })
    isNow = false
    if (!task.isUnready) return
    cancelTimer = this.options.clock.after(poolLimits.readyMs, () => {
      if (this.awaited === task) this.awaited = null
      this.moveToBack(isRead)
      this.dispatch()
    })
  }

  private assign(task: Task): void {
    const idle = [...this.idle]
    const error = task.run.checkRows?.() ?? null
    if (error === null) void this.execute(task, idle.find(({ isAlive }) => isAlive) ?? idle[0]!)
    else {
      this.remove(task)
      task.done(error)
    }
  }

  /** Returns the task that gets an idle thread now, if any. */
  private nextTask(): Task | undefined {
    if (this.idle.size === 0 || this.awaited !== null) return undefined
    const tasks = [...this.tasks]
    const running = tasks.filter(({ thread }) => thread !== null)
    const bytes = (running.filter(isBoundedRead).length + 1) * poolLimits.bytesPerRead
    const isFull = bytes > Math.max(poolLimits.bytesPerRead, this.options.memoryBytesMax)
    const waiting = tasks.filter(
      task => task.thread === null && !task.isUnready && !(isFull && isBoundedRead(task)),
    )
    const reading = running.filter(isRead).length
    if (reading === 0) return waiting[0]
    return waiting.find(task => !isRead(task)) ?? (reading < this.threads.length - 1 ? waiting[0] : undefined)
  }

  private async execute(task: Task, thread: ScriptThread): Promise<void> {
    const { state, timeoutMs } = this.options
    const { replica, job, isBounded = false } = task.run
    if (isBounded) this.boundedCount++
    this.idle.delete(thread)
    task.thread = thread
    this.limitTime(task, poolLimits.startMsMax)
    const run = async (view: ViewSource, onOpen = () => {}): Promise<RunOutcome> => {
      if (!this.tasks.has(task)) return { kind: 'stopped' }
      return await thread.run(
        { view, job: packJob(job), limitsMemory: !isBoundedRead(task), positions: threadCursors.recent() },
        () => {
          onOpen()
          task.startedMs = this.options.clock.now()
          if (isBounded) task.cancelTimer()
          else this.limitTime(task, timeoutMs)
        },
      )
    }
    const start = async () => {
      thread.prepare()
      return await (isRead(task) ? state.withSnapshot(replica, run) : state.withView(replica, run))
    }
    const outcome = await start().catch(
      (error: Error): RunOutcome => ({ kind: 'fault', why: error.stack ?? error.message }),
    )
    this.idle.add(thread)
    if (isRead(task)) {
      this.moveToBack(isRead)
      this.moveToBack(each => isRead(each) && each.run.client === task.run.client)
    }
    // After a cancellation the rows may have changed during the run, so its outcome means nothing.
    if (this.tasks.has(task)) this.settle(task, outcome)
    this.dispatch()
  }

  private moveToBack(isMoved: (task: Task) => boolean): void {
    for (const task of [...this.tasks].filter(isMoved)) if (this.tasks.delete(task)) this.tasks.add(task)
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
        // Only the one reply of a read refers to this buffer.
        if (isRead(task)) disposable(new Uint8Array(outcome.effects.result.buffer))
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
    // The caller of an earlier task may have canceled this one.
    if (!this.tasks.has(task)) return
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
    if (task.startedMs !== null)
      task.run.onSpent?.(Math.round(1_000 * (this.options.clock.now() - task.startedMs)))
  }
}

const isRead = ({ run }: Task) => isReadJob(run.job)

const isBoundedRead = (task: Task) => isRead(task) && task.run.isBounded === true

const hasScript = ({ job }: LongRun) =>
  job.operations.some(({ command }) => command === internalNames.run || command === internalNames.read)
