/**
 * A backup yields to clients, as replica moves do: it works in short increments and pauses between them. A low priority is not
 * enough, because Linux applies it only among the processes of one session or container.
 */
import { cpus } from 'node:os'
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'

/** Called between increments with the last one's time on this thread, in ms. Resolves when the next may start. */
export type Pace = (workedMs: number) => Promise<void>

export const fullSpeed: Pace = () => nextTurn()

/** The share of one CPU that a backup uses while it must yield. */
export const processorShare = 0.2

/** The pace for a thread that also serves clients. The increments of all shards share one queue. */
export function sharingThread(
  share = () => processorShare,
  machine: Pick<Machine, 'now' | 'pause'> = thisMachine,
): Pace {
  let untilMs = 0
  return workedMs => {
    const nowMs = machine.now()
    untilMs = Math.max(untilMs, nowMs - workedMs) + workedMs / share()
    return machine.pause(untilMs - nowMs)
  }
}

/** Cumulative times in ms, from an arbitrary origin. */
export interface Machine {
  readonly processors: number
  now(): number
  /** The CPU time of this process, including all its threads. */
  ownMs(): number
  /** Summed over all CPUs. */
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

/** The interval between load samples. The kernel counts in steps of 10 ms. */
const pollMs = 500
/** Limits each pause, so that an abort signal takes effect soon even after a long increment. */
const restMsMax = 500

/** The pace for a separate process. It pauses only while other processes, such as nodes, keep the machine busy. */
export function sharingMachine(machine = thisMachine): Pace {
  /** The number of CPUs that the backup would use at full speed. */
  const wanted = Math.min(1.5, 0.75 * machine.processors)
  const sample = () => ({ atMs: machine.now(), freeMs: machine.idleMs() + machine.ownMs() })
  let seen = sample()
  let isLoaded = true
  let last = { atMs: machine.now(), ownMs: machine.ownMs() }
  const rest = async () => {
    if (machine.now() - seen.atMs >= pollMs) {
      const before = seen
      seen = sample()
      isLoaded = seen.freeMs - before.freeMs < wanted * (seen.atMs - before.atMs)
    }
    const ownMs = machine.ownMs()
    const restMs = (ownMs - last.ownMs) / processorShare - (machine.now() - last.atMs)
    if (isLoaded && restMs > 0) await machine.pause(Math.min(restMs, restMsMax))
    last = { atMs: machine.now(), ownMs }
  }
  let line = Promise.resolve()
  // Increments resume one per event loop turn, so that each accounts for the work of the previous one.
  return () => {
    line = line.then(() => nextTurn()).then(rest)
    return line
  }
}
