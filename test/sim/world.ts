import type { Clock } from '../../src/base/lib/clock.ts'
import { Prng } from '../../src/base/lib/prng.ts'

/**
 * The time and randomness of a simulated cluster: one event queue and one seed. Only scheduled events happen, so the
 * same seed gives the same run. All promises settle after each event, before the next one runs.
 */
interface Event {
  readonly atMs: number
  readonly sequence: number
  readonly run: () => void
}

const retryMs = 25
const tickMs = 50

/** Each turn of the Node.js event loop costs a system call, but signals and uncaught errors are seen only there. */
const eventsBetweenTurns = 100
/** Runs all pending promise callbacks. It is undocumented, but awaiting a tick after each event makes a campaign 8% slower. */
const settlePromises = (process as unknown as { _tickCallback: () => void })._tickCallback

/** The Unix time at which simulated time starts. */
const epochMs = Date.UTC(2026, 0, 1)

export class World {
  readonly random: Prng
  nowMs = 0
  /** The number of events run and a rolling hash of what happened when. Together they are the run's fingerprint. */
  eventCount = 0
  hash = 0x811c9dc5
  /** The owner of the running event, or null. Observers check that process after the event. */
  current: object | null = null
  /** Called after each event, when all promises have settled. */
  onEvent: (() => void) | null = null
  /** Called with a process that threw an uncaught exception. */
  onCrash: ((owner: object, error: Error) => void) | null = null
  /** Called before each event. True ends the run, whatever it is waiting for. */
  isOver: (() => boolean) | null = null
  private readonly heap: Event[] = []
  private sequence = 0

  constructor(seed: number) {
    this.random = new Prng(seed)
  }

  get wallMs(): number {
    return epochMs + this.nowMs
  }

  /** Records an observable event, so that two runs can be compared. */
  note(text: string): void {
    for (let i = 0; i < text.length; i++)
      this.hash = Math.imul(this.hash ^ text.charCodeAt(i), 0x01000193) >>> 0
  }

  /** The number of pending events. */
  get waiting(): number {
    return this.heap.length
  }

  /** Runs code whose uncaught exception crashes the owning process. */
  guard(owner: object, run: () => void): void {
    try {
      run()
    } catch (error) {
      if (this.onCrash === null) throw error
      this.onCrash(owner, error as Error)
    }
  }

  at(delayMs: number, run: () => void): void {
    this.push({ atMs: this.nowMs + Math.max(0, delayMs), sequence: this.sequence++, run })
  }

  /** Runs events until `isDone` or until simulated `untilMs` has passed. Returns true if done. */
  async run(untilMs: number, isDone: () => boolean = () => false): Promise<boolean> {
    const outcome = this.step(untilMs, isDone)
    if (outcome !== null) return outcome
    return new Promise((resolve, reject) => {
      // Promises cannot be settled from within one, so the other events run in turns of the event loop.
      const turn = () => {
        try {
          for (let i = 0; i < eventsBetweenTurns; i++) {
            settlePromises()
            this.onEvent?.()
            const outcome = this.step(untilMs, isDone)
            if (outcome !== null) return resolve(outcome)
          }
          setImmediate(turn)
        } catch (error) {
          reject(error)
        }
      }
      setImmediate(turn)
    })
  }

  /** Runs the next event and returns null, or returns the result of `run`. */
  private step(untilMs: number, isDone: () => boolean): boolean | null {
    if (isDone()) return true
    if (this.isOver?.() === true) return false
    const event = this.heap[0]
    if (event === undefined || event.atMs > untilMs) {
      this.nowMs = Math.max(this.nowMs, untilMs)
      return isDone()
    }
    this.pop()
    this.nowMs = event.atMs
    this.eventCount++
    this.hash = Math.imul(this.hash ^ ((event.sequence * 31 + event.atMs * 1000) | 0), 0x01000193) >>> 0
    this.current = null
    event.run()
    return null
  }

  /**
   * Like `run`, for a condition that costs more than an event and is only polled. Events continue briefly afterward, or
   * the next step would always coincide with the nodes' ticks.
   */
  async runPatiently(untilMs: number, isDone: () => boolean): Promise<boolean> {
    let nextMs = this.nowMs
    const isEnded = await this.run(untilMs, () => {
      if (this.nowMs < nextMs) return false
      nextMs = this.nowMs + retryMs
      return isDone()
    })
    await this.run(this.nowMs + this.random.next() * tickMs)
    return isEnded
  }

  private push(event: Event): void {
    const { heap } = this
    let i = heap.push(event) - 1
    while (i > 0) {
      const parent = (i - 1) >> 1
      if (!isBefore(event, heap[parent]!)) break
      heap[i] = heap[parent]!
      i = parent
    }
    heap[i] = event
  }

  private pop(): void {
    const { heap } = this
    const last = heap.pop()!
    if (heap.length === 0) return
    let i = 0
    for (;;) {
      let child = 2 * i + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && isBefore(heap[child + 1]!, heap[child]!)) child++
      if (!isBefore(heap[child]!, last)) break
      heap[i] = heap[child]!
      i = child
    }
    heap[i] = last
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.sequence < b.sequence)
}

/** The faults of a machine's clocks. */
export interface ClockFaults {
  /** Local seconds per true second. */
  rate: number
  /** The mean of the exponentially distributed delay of a timer. */
  lateMeanMs: number
  /** The probability that a timer is very late, as when a process is descheduled, and the maximum delay. */
  stallRate: number
  stallMsMax: number
}

export const goodClock: Readonly<ClockFaults> = { rate: 1, lateMeanMs: 0, stallRate: 0, stallMsMax: 0 }

/** The clock of one process, whose timers die with it. `wallOffsetMs` is the error of its wall clock. */
export class ProcessClock implements Clock {
  wallOffsetMs = 0
  isAlive = true
  /** While true, timers are deferred, as if the process had received SIGSTOP. */
  isPaused = false
  private readonly held: (() => void)[] = []
  private readonly world: World
  private readonly faults: Readonly<ClockFaults>
  /** The owner of its events, which is `world.current` while they run. */
  private readonly owner: object | null
  private readonly random: Prng | null

  constructor(world: World, faults: Readonly<ClockFaults> = goodClock, owner: object | null = null) {
    this.world = world
    this.faults = faults
    this.owner = owner
    this.random = faults.lateMeanMs > 0 || faults.stallRate > 0 ? world.random.fork() : null
  }

  now(): number {
    return this.world.nowMs * this.faults.rate
  }

  wall(): number {
    return this.world.wallMs + this.world.nowMs * (this.faults.rate - 1) + this.wallOffsetMs
  }

  after(ms: number, run: () => void): () => void {
    let isCanceled = false
    this.soon(ms / this.faults.rate + this.lateness(), () => {
      if (!isCanceled) run()
    })
    return () => {
      isCanceled = true
    }
  }

  private lateness(): number {
    if (this.random === null) return 0
    const { lateMeanMs, stallRate, stallMsMax } = this.faults
    const late = -lateMeanMs * Math.log(1 - this.random.next())
    return this.random.next() < stallRate ? late + this.random.next() * stallMsMax : late
  }

  /** Runs a callback in this process after `ms`, if it is still alive. */
  soon(ms: number, run: () => void): void {
    this.world.at(ms, () => {
      if (!this.isAlive) return
      if (this.isPaused) this.held.push(run)
      else {
        this.world.current = this.owner
        if (this.owner === null) run()
        else this.world.guard(this.owner, run)
      }
    })
  }

  resume(): void {
    this.isPaused = false
    const held = this.held.splice(0)
    for (const run of held) this.soon(0, run)
  }
}
