/** Computes the cost per operation on the nodes and in this process, from counters read before and after a window. */
import type { StatsResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { NodeCost } from './ports.ts'

/** Counter names in Admin.Stats. */
const syncsCounter = 'journal_fsyncs'
const forwardedCounter = 'calls_forwarded'

export interface Snapshot {
  readonly clientCpuUs: number
  /** Null for a node that did not respond. */
  readonly nodes: readonly (StatsResponse | null)[]
}

/** Returns each node's cost per operation. */
export function costs(first: Snapshot, last: Snapshot, operations: number): NodeCost[] {
  return first.nodes.flatMap((before, index) => {
    const after = last.nodes[index]
    // Skip a node that restarted, because its counters were reset.
    if (before === null || after === null || after === undefined || after.cpuS < before.cpuS) return []
    const counted = (name: string) => {
      const [from, to] = [before.counters[name], after.counters[name]]
      return from === undefined || to === undefined ? null : each(to - from, operations)
    }
    return {
      nodeId: after.nodeId,
      cpuUsPerOperation: each((after.cpuS - before.cpuS) * 1e6, operations),
      fsyncsPerOperation: counted(syncsCounter),
      forwardedPerOperation: counted(forwardedCounter),
    }
  })
}

/** Returns this process's CPU time per operation, in µs. */
export function clientCost(first: Snapshot, last: Snapshot, operations: number): number {
  return each(last.clientCpuUs - first.clientCpuUs, operations)
}

function each(amount: number, operations: number): number {
  return operations === 0 ? 0 : amount / operations
}
