/** The CPU time and page faults of a cluster's processes, by kind of thread. The nodes must preload thread-names.cjs. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { cpuIn } from '../../../../src/tools/bench/own-process.ts'

export const threadNamesPreload = ['--require', join(import.meta.dirname, 'thread-names.cjs')]

export interface Usage {
  readonly totalUs: number
  /** The running threads. The total also includes those that have exited. */
  readonly threadsUs: Readonly<Record<string, number>>
  readonly pageFaults: number
}

export function usageOf(cluster: OwnCluster): Usage {
  const threadsUs: Record<string, number> = {}
  let [totalUs, pageFaults] = [0, 0]
  for (const { id, process } of cluster.nodes) {
    const stat = readFileSync(`/proc/${process.pid}/stat`, 'utf8')
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    totalUs += cpuIn(stat) * 1e6
    pageFaults += Number(fields[7]) + Number(fields[9])
    const names = readFileSync(`${cluster.dataDirectory(id)}.threads`, 'utf8')
    for (const [, thread, name] of names.matchAll(/^(\d+) (.+)$/gm))
      threadsUs[name!] = (threadsUs[name!] ?? 0) + threadUs(process.pid, thread!)
  }
  return { totalUs, threadsUs, pageFaults }
}

/** Returns 0 for a thread that has exited. */
export function threadUs(pid: number, thread: string): number {
  try {
    return cpuIn(readFileSync(`/proc/${pid}/task/${thread}/stat`, 'utf8')) * 1e6
  } catch (error) {
    if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code!)) return 0
    throw error
  }
}

export function perOperation(before: Usage, after: Usage, operations: number): Usage {
  // If a thread has exited in between, its time shows only in the total.
  const threads = Object.entries(after.threadsUs).map(([name, us]) => [
    name,
    Math.max(0, us - (before.threadsUs[name] ?? 0)) / operations,
  ])
  return {
    totalUs: (after.totalUs - before.totalUs) / operations,
    threadsUs: Object.fromEntries(threads),
    pageFaults: (after.pageFaults - before.pageFaults) / operations,
  }
}
