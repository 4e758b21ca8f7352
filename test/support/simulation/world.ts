/**
 * Simulated time for unmodified nodes. It replaces the timers and clocks of the whole process, so that a
 * run does the same work however slowly it executes.
 *
 * Time advances in slots. All events of a slot run in one turn of the real event loop, as the ready sockets of one poll do.
 * Real asynchronous work, such as a worker's request, holds time still until it has finished.
 * Time also stands still while nothing would keep a real process alive, so that this one can exit.
 */
import type { TimerOptions } from 'node:timers'
import timers from 'node:timers/promises'
import { Prng } from '../../../src/base/lib/prng.ts'

const slotsPerMs = 10
export const epochMs = Date.UTC(2030, 0)
/** Before a long jump, Node.js gets this many turns for callbacks that it schedules internally, as its HTTP/2 client does. */
const quietTurnsMin = 3
/** A run that waits for something that never happens would otherwise go on forever. */
const runMsMax = 3_600_000

/** Reading the clock this often in one turn takes a slot, so that a busy wait ends. */
const readsPerSlot = 10_000
/** Node.js treats a longer delay as 1 ms. */
const timerMsMax = 2 ** 31 - 1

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
/** The keys of `slots`, latest first. */
const dueSlots: number[] = []
let slot = 0
/** The slot of the last event that keeps the process alive. */
let lastSlot = 0
let references = 0
let holds = 0
let reads = 0
let quietTurns = 0
/** The turns that must still pass without a callback before time continues after real work. */
let drainTurns = 0
let isTurnScheduled = false
let timersStarted = 0
/** The first `timersStarted` timers wait in `due`. */
let postponed: { readonly timersStarted: number; readonly due: (() => void)[] } | null = null

export const nowMs = (): number => slot / slotsPerMs

function readClock(): number {
  if (++reads % readsPerSlot === 0) slot++
  return nowMs()
}

/** Runs `event` after `ms`, and at least one slot from now. */
export function after(ms: number, event: () => void): void {
  lastSlot = Math.max(lastSlot, enqueue(ms, event))
  scheduleTurn()
}

/** Returns the event's slot. */
function enqueue(ms: number, event: () => void): number {
  // A rounding error in a difference of times must not add a slot.
  const due = slot + Math.max(1, Math.ceil(ms * slotsPerMs - 1e-6))
  const events = slots.get(due)
  if (events === undefined) {
    slots.set(due, [event])
    dueSlots.splice(dueSlots.findLastIndex(each => each > due) + 1, 0, due)
  } else events.push(event)
  return due
}

/** Keeps time running while it is open and referenced, as a handle of libuv keeps a process alive. */
export class Handle {
  private isOpen = false
  private isReferenced = true

  setOpen(isOpen: boolean): void {
    this.update(isOpen, this.isReferenced)
  }

  ref(): this {
    return this.update(this.isOpen, true)
  }

  unref(): this {
    return this.update(this.isOpen, false)
  }

  hasRef(): boolean {
    return this.isReferenced
  }

  private update(isOpen: boolean, isReferenced: boolean): this {
    references += Number(isOpen && isReferenced) - Number(this.isOpen && this.isReferenced)
    this.isOpen = isOpen
    this.isReferenced = isReferenced
    scheduleTurn()
    return this
  }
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

/** Settles as the real `work` does, but `ms` from now, however long the work takes. */
export function takes<Result>(ms: number, work: Promise<Result>): Promise<Result> {
  const resume = hold()
  work.then(resume, resume)
  return elapse(ms).then(() => work)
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
  if (holds > 0 || (references === 0 && nextDueSlot() > lastSlot)) return
  // Real work ends in an arbitrary turn. Everything that was scheduled meanwhile runs first, so that it does not matter in which.
  if (realRequests().length > 0) drainTurns = quietTurnsMin
  else if (drainTurns > 0) drainTurns--
  else advance()
  scheduleTurn()
}

function advance(): void {
  reads = 0
  slot = quietTurns++ < quietTurnsMin ? slot + 1 : Math.max(slot, nextDueSlot())
  if (nowMs() > runMsMax) throw new Error('the run has not ended after an hour of simulated time')
  while (nextDueSlot() <= slot) {
    const due = dueSlots.pop()!
    // One callback each, so that promises settle between them.
    for (const event of slots.get(due)!) nextTurn(event)
    slots.delete(due)
    quietTurns = 0
  }
}

const nextDueSlot = () => dueSlots.at(-1) ?? Number.POSITIVE_INFINITY

class Timer extends Handle {
  private readonly run: () => void
  private readonly ms: number
  private readonly isRepeated: boolean
  /** The value of `timersStarted` at the latest start, or 0 if the timer is closed. */
  private start = 0

  constructor(run: () => void, ms: number, isRepeated: boolean) {
    super()
    this.run = run
    this.ms = ms >= 1 && ms <= timerMsMax ? ms : 1
    this.isRepeated = isRepeated
    this.refresh()
  }

  refresh(): this {
    const start = ++timersStarted
    this.start = start
    this.setOpen(true)
    // Timers fire on whole milliseconds, as those of Node.js do.
    enqueue(Math.floor(nowMs() + this.ms) - nowMs(), () => this.fire(start))
    return this
  }

  private fire(start: number): void {
    if (start !== this.start) return
    if (postponed !== null && start <= postponed.timersStarted)
      postponed.due.push(this.fire.bind(this, start))
    else {
      if (this.isRepeated) this.refresh()
      else this.close()
      this.run()
    }
  }

  close(): void {
    this.start = 0
    this.setOpen(false)
  }
}

/** `setTimeout` of `node:timers/promises`. */
function delay<Value>(ms = 1, value?: Value, { signal, ref = true }: TimerOptions = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const abort = () => {
      timer.close()
      const error = new Error('The operation was aborted', { cause: signal!.reason })
      reject(Object.assign(error, { name: 'AbortError', code: 'ABORT_ERR' }))
    }
    const end = () => {
      signal?.removeEventListener('abort', abort)
      resolve(value)
    }
    const timer = new Timer(end, ms, false)
    if (!ref) timer.unref()
    if (signal?.aborted === true) abort()
    else signal?.addEventListener('abort', abort, { once: true })
  })
}

function timeoutSignal(ms: number): AbortSignal {
  const controller = new AbortController()
  const reason = () => new DOMException('The operation was aborted due to timeout', 'TimeoutError')
  new Timer(() => controller.abort(reason()), ms, false).unref()
  return controller.signal
}

/** Its instances are plain dates, so they compare equal to those that Node.js creates. */
function simulatedDate(): DateConstructor {
  const RealDate = Date
  const now = () => epochMs + Math.floor(readClock())
  function SimulatedDate(...args: unknown[]): Date {
    return Reflect.construct(RealDate, args.length === 0 ? [now()] : args)
  }
  return Object.setPrototypeOf(Object.assign(SimulatedDate, { prototype: RealDate.prototype, now }), RealDate)
}

/** Call it before the nodes' code is loaded. */
export function simulateTime(): void {
  const timer =
    (isRepeated: boolean) =>
    (run: (...args: unknown[]) => void, ms = 1, ...args: unknown[]) =>
      new Timer(args.length === 0 ? run : () => run(...args), ms, isRepeated)
  const clear = (each?: Timer | null) => each?.close()
  Object.assign(globalThis, {
    setTimeout: timer(false),
    setInterval: timer(true),
    clearTimeout: clear,
    clearInterval: clear,
    setImmediate(run: (...args: unknown[]) => void, argument: unknown, ...more: unknown[]) {
      quietTurns = 0
      if (drainTurns > 0) drainTurns = quietTurnsMin
      return argument === undefined ? nextTurn(run) : nextTurn(run, argument, ...more)
    },
    Date: simulatedDate(),
  })
  AbortSignal.timeout = timeoutSignal
  // Like the real one, it never returns an integer, for which V8 would compile other code.
  performance.now = () => readClock() + 2 ** -10
  // Computing takes no simulated time, so all of it is idle.
  Object.defineProperty(performance.nodeTiming, 'idleTime', { get: () => performance.now() })
  process.hrtime.bigint = () => BigInt(Math.round(nowMs() * 1e6))
  process.uptime = () => nowMs() / 1_000
  Object.assign(timers, {
    setTimeout: delay,
    setImmediate: () => new Promise(resolve => setImmediate(resolve)),
  })
}
