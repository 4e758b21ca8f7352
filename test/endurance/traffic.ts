/** Runs the workloads of the endurance run at their rates, and counts what happens to them. */
import { AssertionError } from 'node:assert'
import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { pause } from '../../src/base/lib/clock.ts'
import type { Client } from '../../src/client/entry.ts'

/** A loop with one step in flight. A step that throws fails the run. */
export interface Task {
  /** Tasks with the same name are reported together. */
  readonly name: string
  /** Steps per second at `--load 1`. */
  readonly perSecond: number
  /** `n` counts from 0. */
  step(n: number): Promise<unknown>
}

export interface Workload {
  readonly tasks: readonly Task[]
  /** Runs after the last step. It checks the writes that were still in progress, and leaves data that no longer changes. */
  finish?(): Promise<void>
  /** Checks the remaining data against what was acknowledged, in the cluster and again in its restored copy. */
  check?(client: Client): Promise<void>
}

/** The cluster always has a quorum, so no call may take this long, with all its retries. */
export const callMsMax = 60_000
const retryPauseMs = 200
/** A task that is further behind its schedule skips the time, so that a fault is not followed by a long burst. */
const backlogMsMax = 1_000
const errorKindsMax = 50

export class Traffic {
  readonly client: Client
  /** The address of the node that is never restarted. Most connections go there, because its leaks add up. */
  readonly address: string
  readonly steps = new Map<string, number>()
  readonly plannedPerSecond = new Map<string, number>()
  /** The errors after which a client has tried again. */
  readonly errors = new Map<string, number>()
  /** The time from `run` to `stop`. */
  elapsedMs = 0
  private readonly stopping = new AbortController()
  private readonly latenciesMs: number[] = []
  private latenciesSinceMs = 0
  private startMs = 0

  constructor(client: Client, address: string) {
    this.client = client
    this.address = address
    setMaxListeners(0, this.stopping.signal)
  }

  get port(): number {
    return Number(this.address.split(':')[1])
  }

  get isStopped(): boolean {
    return this.stopping.signal.aborted
  }

  /** Resolves after `stop`, and rejects as soon as a step fails. */
  async run(tasks: readonly Task[], load: number): Promise<void> {
    for (const { name, perSecond } of tasks)
      this.plannedPerSecond.set(name, (this.plannedPerSecond.get(name) ?? 0) + perSecond * load)
    this.startMs = performance.now()
    await Promise.all(tasks.map(task => this.loop(task, 1_000 / (task.perSecond * load))))
  }

  stop(): void {
    if (!this.isStopped) this.elapsedMs = performance.now() - this.startMs
    this.stopping.abort()
  }

  /** Waits, but not beyond `stop`. */
  hold(ms: number): Promise<void> {
    return pause(ms, this.stopping.signal)
  }

  /** Repeats work that is safe to repeat, for clients that do not retry by themselves. A failed assertion is final. */
  async retried<Result>(name: string, work: () => Promise<Result>): Promise<Result> {
    const untilMs = performance.now() + callMsMax
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (error instanceof AssertionError || performance.now() > untilMs) throw error
        this.noteError(name, error as Error)
        await sleep(retryPauseMs)
      }
    }
  }

  noteError(name: string, { message }: Error): void {
    const text = `${name}: ${message.replaceAll(/\d+/g, 'N').slice(0, 120)}`
    const kind = this.errors.has(text) || this.errors.size < errorKindsMax ? text : 'other errors'
    this.errors.set(kind, (this.errors.get(kind) ?? 0) + 1)
  }

  async timed<Result>(call: () => Promise<Result>): Promise<Result> {
    const startMs = performance.now()
    const result = await call()
    if (startMs >= this.latenciesSinceMs) this.latenciesMs.push(performance.now() - startMs)
    return result
  }

  /** Returns the latencies since the last call, and leaves the calls in flight out of the next. */
  takeLatencies(): number[] {
    this.latenciesSinceMs = performance.now()
    return this.latenciesMs.splice(0)
  }

  private async loop({ name, step }: Task, intervalMs: number): Promise<void> {
    let dueMs = performance.now()
    for (let n = 0; !this.isStopped; n++) {
      // A step that hangs would otherwise only lower the load, which hides a leak instead of reporting a fault.
      await within(3 * callMsMax, step(n)).catch((cause: Error) => {
        throw new Error(`${name}, step ${n}: ${cause.message}`, { cause })
      })
      this.steps.set(name, (this.steps.get(name) ?? 0) + 1)
      dueMs = Math.max(dueMs + intervalMs, performance.now() - backlogMsMax)
      await this.hold(Math.max(0, dueMs - performance.now()))
    }
  }
}

function within<Result>(ms: number, work: Promise<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(`no result within ${ms / 1_000} s`)), ms)
    void work.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}
