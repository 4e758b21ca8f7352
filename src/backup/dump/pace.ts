/**
 * A backup gives way to clients, as moves of replicas do: it works in short steps, and rests between them. A low priority alone
 * does not do, for Linux weighs it only among the processes of one session or container.
 */
import { cpus } from 'node:os'
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'

/** Called between two steps with what the last one took of this thread, ms. Resolves when the next may begin. */
export type Pace = (workedMs: number) => Promise<void>

export const fullSpeed: Pace = () => nextTurn()

/** Of one processor, where it has to give way. */
export const processorShare = 0.2

/** For a thread that serves clients as well. The steps of all shards stand in one line. */
export function sharingThread(machine: Pick<Machine, 'now' | 'pause'> = thisMachine): Pace {
  let untilMs = 0
  return workedMs => {
    const nowMs = machine.now()
    untilMs = Math.max(untilMs, nowMs - workedMs) + workedMs / processorShare
    return machine.pause(untilMs - nowMs)
  }
}

/** All in ms, since any time. */
export interface Machine {
  readonly processors: number
  now(): number
  /** Processor time of this process, with all its threads. */
  ownMs(): number
  /** Of all processors together. */
  idleMs(): number
  pause(ms: number): Promise<void>
}

const thisMachine: Machine = {
  get processors() {
    return cpus().length
  },
  now: () => performance.now(),
  ownMs: () => {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1000
  },
  idleMs: () => cpus().reduce((sum, { times }) => sum + times.idle, 0),
  pause,
}

/** Between two looks at the machine, which counts in steps of 10 ms. */
const lookMs = 500
/** So that a signal is heeded soon, whatever a step took. */
const restMsMax = 500

/** For a process of its own: it rests only while others keep the machine busy, which may be nodes. */
export function sharingMachine(machine = thisMachine): Pace {
  /** What it would take at full speed, in processors. */
  const wanted = Math.min(1.5, 0.75 * machine.processors)
  const look = () => ({ atMs: machine.now(), freeMs: machine.idleMs() + machine.ownMs() })
  let seen = look()
  let isBusy = true
  let last = { atMs: machine.now(), ownMs: machine.ownMs() }
  const rest = async () => {
    if (machine.now() - seen.atMs >= lookMs) {
      const before = seen
      seen = look()
      isBusy = seen.freeMs - before.freeMs < wanted * (seen.atMs - before.atMs)
    }
    const ownMs = machine.ownMs()
    const restMs = (ownMs - last.ownMs) / processorShare - (machine.now() - last.atMs)
    if (isBusy && restMs > 0) await machine.pause(Math.min(restMs, restMsMax))
    last = { atMs: machine.now(), ownMs }
  }
  let line = Promise.resolve()
  // One at a time, and a turn of the event loop apart: each pays for what the one before it has done.
  return () => {
    line = line.then(() => nextTurn()).then(rest)
    return line
  }
}
