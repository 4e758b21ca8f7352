/**
 * Simulated time for unmodified nodes. It replaces the timers and clocks of the whole process, so that a
 * run does the same work however slowly it executes.
 *
 * Time advances in slots. All events of a slot run in one turn of the real event loop, as the ready sockets of one poll do.
 * Real asynchronous work, such as a worker's request, holds time still until it has finished.
 */
import timers from 'node:timers/promises'
import { Prng } from '../../src/base/lib/prng.ts'

const slotsPerMs = 10
const epochMs = Date.UTC(2030, 0)
/** Before a long jump, Node.js gets this many turns for callbacks that it schedules internally, as its HTTP/2 client does. */
const quietTurnsMin = 3
/** A run that waits for something that never happens would otherwise go on forever. */
const runMsMax = 3_600_000

const nextTurn = setImmediate
const realRequests = () => (process as unknown as { _getActiveRequests(): unknown[] })._getActiveRequests()

/** The source of latencies and keys. */
export let random = new Prng(0)
/** The nodes have their own, so that a change in their code does not shift the latencies and keys. */
export let nodesRandom = new Prng(1)

/** Makes what follows independent of how many numbers were drawn before. */
export function reseed(seed: number): void {
  random = new Prng(seed)
  nodesRandom = random.fork()
}

const slots = new Map<number, (() => void)[]>()
let slot = 0
let holds = 0
let quietTurns = 0
/** The turns that must still pass without a callback before time continues after real work. */
let drainTurns = 0
let isTurnScheduled = false
let timersStarted = 0
/** The first `timersStarted` timers wait in `due`. */
let postponed: { readonly timersStarted: number; readonly due: (() => void)[] } | null = null

export const nowMs = (): number => slot / slotsPerMs

/** Runs `event` after `ms`, and at least one slot from now. */
export function after(ms: number, event: () => void): void {
  // A rounding error in a difference of times must not add a slot.
  const due = slot + Math.max(1, Math.ceil(ms * slotsPerMs - 1e-6))
  const events = slots.get(due)
  if (events === undefined) slots.set(due, [event])
  else events.push(event)
}

export const elapse = (ms: number): Promise<void> => new Promise(resolve => after(ms, resolve))

/** Stops time until the result is called. */
export function hold(): () => void {
  holds++
  drainTurns = quietTurnsMin
  return () => {
    holds--
    scheduleTurn()
  }
}

/** Keeps the timers that are running now from firing until the result is called. Timers that start later are not affected. */
export function postponeTimers(): () => void {
  const due: (() => void)[] = []
  postponed = { timersStarted, due }
  return () => {
    postponed = null
    for (const fire of due) after(0, fire)
  }
}

function scheduleTurn(): void {
  if (!isTurnScheduled) nextTurn(turn)
  isTurnScheduled = true
}

function turn(): void {
  isTurnScheduled = false
  if (holds > 0) return
  // Real work ends in an arbitrary turn. Everything that was scheduled meanwhile runs first, so that it does not matter in which.
  if (realRequests().length > 0) drainTurns = quietTurnsMin
  else if (drainTurns > 0) drainTurns--
  else advance()
  scheduleTurn()
}

function advance(): void {
  if (quietTurns++ < quietTurnsMin) slot++
  else {
    slot = Number.POSITIVE_INFINITY
    for (const due of slots.keys()) slot = Math.min(slot, due)
  }
  const events = slots.get(slot)
  if (events === undefined) return
  if (nowMs() > runMsMax) throw new Error('the run has not ended after an hour of simulated time')
  slots.delete(slot)
  quietTurns = 0
  // One callback each, so that promises settle between them.
  for (const event of events) nextTurn(event)
}

class Timer {
  private readonly run: () => void
  private readonly ms: number
  private readonly isRepeated: boolean
  /** The value of `timersStarted` at the latest start, or 0 if the timer is closed. */
  private start = 0

  constructor(run: () => void, ms: number, isRepeated: boolean) {
    this.run = run
    this.ms = Math.max(1, ms)
    this.isRepeated = isRepeated
    this.refresh()
  }

  refresh(): this {
    const start = ++timersStarted
    this.start = start
    // Timers fire on whole milliseconds, as those of Node.js do.
    after(Math.floor(nowMs() + this.ms) - nowMs(), () => this.fire(start))
    return this
  }

  private fire(start: number): void {
    if (start !== this.start) return
    if (postponed !== null && start <= postponed.timersStarted)
      postponed.due.push(this.fire.bind(this, start))
    else {
      if (this.isRepeated) this.refresh()
      this.run()
    }
  }

  close(): void {
    this.start = 0
  }

  ref(): this {
    return this
  }

  unref(): this {
    return this
  }
}

/** Call it before the nodes' code is loaded. */
export function simulateTime(): void {
  const timer =
    (isRepeated: boolean) =>
    (run: (...args: unknown[]) => void, ms = 1, ...args: unknown[]) =>
      new Timer(args.length === 0 ? run : () => run(...args), ms, isRepeated)
  const clear = (each?: Timer | null) => each?.close()
  const wallMs = () => epochMs + Math.floor(nowMs())
  Object.assign(globalThis, {
    setTimeout: timer(false),
    setInterval: timer(true),
    clearTimeout: clear,
    clearInterval: clear,
    setImmediate(run: (argument: unknown) => void, argument: unknown) {
      quietTurns = 0
      if (drainTurns > 0) drainTurns = quietTurnsMin
      return argument === undefined ? nextTurn(run as () => void) : nextTurn(run, argument)
    },
    Date: class extends Date {
      static override now = wallMs

      constructor(time: number = wallMs()) {
        super(time)
      }
    },
  })
  // Like the real one, it never returns an integer, for which V8 would compile other code.
  performance.now = () => nowMs() + 2 ** -10
  // Computing takes no simulated time, so all of it is idle.
  Object.defineProperty(performance.nodeTiming, 'idleTime', { get: () => performance.now() })
  process.hrtime.bigint = () => BigInt(Math.round(nowMs() * 1e6))
  Object.assign(timers, {
    setTimeout: elapse,
    setImmediate: () => new Promise(resolve => setImmediate(resolve)),
  })
  scheduleTurn()
}
