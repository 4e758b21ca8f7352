import { sum } from '../base/lib/lists.ts'
import { tryReadText } from '../base/lib/read-text.ts'

/**
 * Returns a function that measures how busy the node has been since the previous call, from 0 to 1. A node is as busy as its main
 * thread or as its machine, because nodes that share busy processors gain nothing by passing work to each other. A thread that
 * waits for its CPU quota counts as busy.
 */
export function busyShareMeter(): () => number {
  let loop = performance.eventLoopUtilization()
  let machine = machineTicks()
  return () => {
    const [loopBefore, machineBefore] = [loop, machine]
    loop = performance.eventLoopUtilization()
    machine = machineTicks()
    const machineShare = (machine.busy - machineBefore.busy) / Math.max(1, machine.all - machineBefore.all)
    return Math.max(performance.eventLoopUtilization(loop, loopBefore).utilization, machineShare)
  }
}

/** The first line of proc_stat(5). `os.cpus()` would read several files per processor, which stalls a node on a large machine. */
function machineTicks(): { readonly busy: number; readonly all: number } {
  // Only Linux has the file, and a sandbox may hide it, as systemd does with ProcSubset=pid.
  const ticks = (tryReadText('/proc/stat') ?? '').split(/\s+/, 9).slice(1).map(Number)
  const [idle = 0, waitingForDisk = 0] = ticks.slice(3)
  return { busy: sum(ticks) - idle - waitingForDisk, all: sum(ticks) }
}
