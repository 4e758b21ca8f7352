/** Lowers the CPU priority of threads. Only Linux has a priority for each thread, so nothing changes on other systems. */
import { opendirSync } from 'node:fs'
import { constants, getPriority, setPriority } from 'node:os'

/** Node.js starts a timer thread and then V8's helpers, before any other thread. Before version 24, they have no names. */
const helperThreads = { first: 2, count: 4 } as const
/** The four helpers together then weigh as much as two ordinary threads. With less, a busy machine runs unoptimized code for longer. */
const helperNiceness = 3

/** Lowers the priority of the calling thread. */
export function stepBack(): void {
  whereAllowed(() => setPriority(0, constants.priority.PRIORITY_BELOW_NORMAL))
}

/**
 * V8 compiles and collects on helper threads. A new kind of load makes all of them busy for a second or two, and on a machine
 * with few cores they would leave the main thread less than half of one. With spare cores, their priority has no effect.
 */
export function lowerHelperPriority(): void {
  // With another number of helpers, the same positions could be those of the threads that sync the journal.
  if (/v8.pool.size/.test(`${process.execArgv} ${process.env.NODE_OPTIONS}`)) return
  whereAllowed(() => {
    const { first, count } = helperThreads
    const niceness = Math.min(constants.priority.PRIORITY_LOW, getPriority() + helperNiceness)
    for (const thread of threadIds().slice(first, first + count)) setPriority(thread, niceness)
  })
}

/** The threads of this process in the order of their start, which `readdir` would lose by sorting. */
export function threadIds(): number[] {
  const directory = opendirSync('/proc/self/task')
  const ids: number[] = []
  for (let entry = directory.readSync(); entry !== null; entry = directory.readSync())
    ids.push(Number(entry.name))
  directory.closeSync()
  return ids
}

function whereAllowed(change: () => void): void {
  if (process.platform !== 'linux') return
  try {
    change()
  } catch {
    // A sandbox may forbid it.
  }
}
