import { constants, setPriority } from 'node:os'

/** Lowers the CPU priority of the calling thread. Only Linux has a priority for each thread, so nothing changes on other systems. */
export function stepBack(): void {
  if (process.platform !== 'linux') return
  try {
    setPriority(0, constants.priority.PRIORITY_BELOW_NORMAL)
  } catch {
    // A sandbox may forbid it.
  }
}
