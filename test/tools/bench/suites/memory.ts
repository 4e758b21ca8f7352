/**
 * Process memory as Linux reports it. Private memory is separate from file-backed pages, which the kernel can reclaim.
 */
import { readFileSync } from 'node:fs'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'

export interface Memory {
  readonly privateMib: number
  readonly filesMib: number
  /** Peak of private and file-backed memory together. */
  readonly mostMib: number
}

/** Returns the maximum of each value over all nodes, or null if the system does not report them. */
export async function memoryOf(cluster: OwnCluster): Promise<Memory | null> {
  const all = cluster.nodes.map(({ process }) => memoryOfProcess(process.pid))
  if (all.some(each => each === null)) return null
  const max = (name: keyof Memory) => Math.max(...all.map(each => each![name]))
  return { privateMib: max('privateMib'), filesMib: max('filesMib'), mostMib: max('mostMib') }
}

export function memoryOfProcess(pid: number): Memory | null {
  try {
    return memoryIn(readFileSync(`/proc/${pid}/status`, 'utf8'))
  } catch {
    return null
  }
}

export function memoryIn(status: string): Memory | null {
  const mib = (name: string) => {
    const found = new RegExp(`^${name}:\\s+(\\d+) kB$`, 'm').exec(status)
    return found === null ? null : Number(found[1]) / 1_024
  }
  const [privateMib, filesMib, peakMib] = [mib('RssAnon'), mib('RssFile'), mib('VmHWM')]
  return privateMib === null || filesMib === null || peakMib === null
    ? null
    : { privateMib, filesMib, mostMib: peakMib }
}
