/**
 * The one time quota of a thread, as in Seastar. A *turn* is one iteration of the event loop. Work that can grow runs in
 * increments, and starts no further increment once the turn's quota is spent. Timers, heartbeats and their responses need no
 * budget, so they wait for one quota and a few increments at most.
 *
 * The kinds of work that have something left over share the next turn by weight. Each kind always gets its first increment,
 * so none starves.
 *
 * Input from sockets is handled outside of the quota, and on an overloaded thread it can take most of every turn. Other nodes commit
 * entries however slowly this one applies them, so the shards then get as much time as the rest of a turn has exceeded the quota.
 *
 * The budget decides only when work runs, never what it does, so replicas stay deterministic.
 */
import type { Clock } from './clock.ts'
import { Fifo } from './fifo.ts'
import type { Pausable } from './pausable.ts'

export const turnLimits = {
  /** A small write needs three or four turns, and each may exceed the quota by a few increments. */
  ms: 4,
  /**
   * The longer quota for times when nearly all calls come from busy clients. Each turn has a fixed cost, such as a write to the journal.
   */
  relaxedMs: 10,
  /** Ends a turn if the clock stands still, as the simulator's does. */
  incrementsMax: 100_000,
  /** The most that the shards get in return for overlong turns. */
  owedMsMax: 40,
} as const

/** A shorter stretch of work is not worth remembering. */
export const stallMsMin = 100

const weights = {
  /** Everything that goes through `run`, `pause` and `later`: requests, replies and deliveries. */
  tasks: 0.4,
  /** Applying entries, running scripts and serving reads (shard/loop/host.ts). */
  shards: 0.4,
  /** Sweeps, eviction and retention (shard/upkeep/background.ts). */
  background: 0.2,
} as const

export type WorkKind = keyof typeof weights

const kinds = Object.keys(weights) as WorkKind[]

/** A stretch of work without a pause. `name` completes "busy with …", and contains no user data. */
export interface Stretch {
  readonly name: string
  readonly ms: number
}

interface Task {
  readonly name: string
  readonly run: () => void
}

const budgets = new WeakMap<Clock, TurnBudget>()

/** A thread has one clock, also if it runs several nodes, and each simulated process has its own. */
export function turnBudgetOf(clock: Clock): TurnBudget {
  let budget = budgets.get(clock)
  if (budget === undefined) {
    budget = new TurnBudget(clock)
    budgets.set(clock, budget)
  }
  return budget
}

export class TurnBudget {
  /** Until then, turns are longer (wire/shared/fair-shares.ts). */
  relaxedUntilMs = Number.NEGATIVE_INFINITY
  /** Is called at the start of each short turn that continues long work. Its time counts toward the quota. */
  onLongWork: () => void = () => {}
  private readonly clock: Clock
  private readonly tasks = new Fifo<Task>()
  private readonly shares = {
    tasks: { turn: -1, isWaiting: false },
    shards: { turn: -1, isWaiting: false },
    background: { turn: -1, isWaiting: false },
  }
  private turn = 0
  private turnUntilMs = Number.NEGATIVE_INFINITY
  /** The end of the tasks' share while they run, and otherwise Infinity. */
  private tasksUntilMs = Number.POSITIVE_INFINITY
  private idleMs = Number.NEGATIVE_INFINITY
  private increments = 0
  private isScheduled = false
  /** When the shards last left work over, and for how long they had to wait before that. */
  private readonly shardsWait = { sinceMs: 0, previousMs: 0 }
  private longest: (Stretch & { readonly endMs: number }) | null = null

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Called between increments. If it is true, the caller must continue through `later`. */
  get isSpent(): boolean {
    const nowMs = this.clock.now()
    if (++this.increments < turnLimits.incrementsMax && nowMs < Math.min(this.turnUntilMs, this.tasksUntilMs))
      return false
    if (!this.hasIdled(nowMs)) return true
    this.startTurn(nowMs)
    return false
  }

  /** Runs `work` now as far as the budget allows, and at least one increment. Returns a promise only if the work has paused. */
  run<Result>(name: string, work: Pausable<Result>): Result | Promise<Result> {
    const startMs = this.clock.now()
    let next = work.next()
    while (next.done !== true && this.tasks.length === 0 && !this.isSpent) next = work.next()
    this.note(name, startMs)
    return next.done === true ? next.value : this.runRest(name, work)
  }

  private runRest<Result>(name: string, work: Pausable<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      const increment = () => {
        try {
          const next = work.next()
          if (next.done === true) resolve(next.value)
          else this.later(name, increment)
        } catch (error) {
          reject(error)
        }
      }
      this.later(name, increment)
    })
  }

  /** For asynchronous code: resolves when the caller may run its next increment, which lasts until its next `await`. */
  pause(name: string): Promise<void> {
    return new Promise(resolve => this.later(name, resolve))
  }

  /** Queues one increment, which must not throw. Tasks take turns, so one that needs more queues itself again. */
  later(name: string, run: () => void): void {
    this.tasks.push({ name, run })
    if (!this.isScheduled) this.schedule()
  }

  /** Returns the end of the share of a kind of work, on the monotonic clock. Each kind calls this at most once per turn. */
  take(kind: WorkKind): number {
    const nowMs = this.clock.now()
    const share = this.shares[kind]
    if (share.turn === this.turn || (nowMs >= this.turnUntilMs && this.hasIdled(nowMs))) this.startTurn(nowMs)
    share.turn = this.turn
    let total = weights[kind]
    for (const other of kinds)
      if (this.shares[other].isWaiting && this.shares[other].turn !== this.turn) total += weights[other]
    const ms = Math.max(weights[kind] * turnLimits.ms, ((this.turnUntilMs - nowMs) * weights[kind]) / total)
    return nowMs + ms + (kind === 'shards' ? this.takeOwedMs(nowMs) : 0)
  }

  /** It takes two overlong turns in a row, so that a single pause is not followed by another. */
  private takeOwedMs(nowMs: number): number {
    const { shardsWait } = this
    const waitedMs = this.shares.shards.isWaiting ? nowMs - shardsWait.sinceMs : 0
    const excessMs = Math.min(waitedMs, shardsWait.previousMs) - turnLimits.ms
    shardsWait.previousMs = waitedMs
    return Math.min(turnLimits.owedMsMax, Math.max(0, excessMs))
  }

  /** Records whether a kind of work has something left to do. If so, the kinds that run before it in a turn leave its share unused. */
  setWaiting(kind: WorkKind, isWaiting: boolean): void {
    this.shares[kind].isWaiting = isWaiting
    if (isWaiting && kind === 'shards') this.shardsWait.sinceMs = this.clock.now()
  }

  /** Records a stretch of work that ends now, so that a stall can be explained. */
  note(name: string, startMs: number, endMs = this.clock.now()): void {
    const ms = endMs - startMs
    if (ms < stallMsMin) return
    const { longest } = this
    // A stall is noticed as soon as it ends, so only a stretch that has just ended can compete with this one.
    if (longest !== null && longest.ms > ms && startMs - longest.endMs < longest.ms) return
    this.longest = { name, ms, endMs }
  }

  /** The longest recent stretch of at least `stallMsMin` that has ended after `sinceMs`, if any. */
  longestSince(sinceMs: number): Stretch | null {
    return this.longest !== null && this.longest.endMs > sinceMs ? this.longest : null
  }

  /**
   * Whether the thread has been idle since the turn started. On a clock without `idleMs`, computing takes no time, so all time that passes
   * counts as idle.
   */
  private hasIdled(nowMs: number): boolean {
    return (this.clock.idleMs?.() ?? nowMs) !== this.idleMs
  }

  private startTurn(nowMs: number): void {
    this.turn++
    const isRelaxed = nowMs < this.relaxedUntilMs
    this.turnUntilMs = nowMs + (isRelaxed ? turnLimits.relaxedMs : turnLimits.ms)
    this.idleMs = this.clock.idleMs?.() ?? nowMs
    this.increments = 0
    if (!isRelaxed && (this.shares.tasks.isWaiting || this.shares.shards.isWaiting)) this.onLongWork()
  }

  private schedule(): void {
    this.isScheduled = true
    this.setWaiting('tasks', true)
    const run = () => void this.runTasks()
    if (this.clock.immediately === undefined) this.clock.after(0, run)
    else this.clock.immediately(run)
  }

  private async runTasks(): Promise<void> {
    const { tasks, clock } = this
    this.tasksUntilMs = this.take('tasks')
    let startMs = clock.now()
    do {
      const { name, run } = tasks.shift()!
      run()
      // A caller of `pause` continues here, so its time counts.
      await undefined
      const endMs = clock.now()
      this.note(name, startMs, endMs)
      startMs = endMs
    } while (tasks.length > 0 && startMs < this.tasksUntilMs && ++this.increments < turnLimits.incrementsMax)
    this.tasksUntilMs = Number.POSITIVE_INFINITY
    this.isScheduled = false
    this.setWaiting('tasks', false)
    if (tasks.length > 0) this.schedule()
  }
}
