/** Reads the limits of this process's control group. Node.js reports only the group's own memory limit, or a v1 reservation. */
import { tryReadText } from '../base/lib/read-text.ts'

const mountPoint = '/sys/fs/cgroup'
const readOrEmpty = (path: string) => tryReadText(path) ?? ''

/**
 * Returns the lowest limit that the kernel enforces on the group and its ancestors, or undefined if there is none.
 * `memory.high` counts, because the kernel stalls a process above it.
 */
export function cgroupMemoryBytes(read: (path: string) => string = readOrEmpty): number | undefined {
  const { isV1, groups } = groupsOf('memory', read)
  const texts = !isV1
    ? groups.flatMap(group => [read(`${group}/memory.max`), read(`${group}/memory.high`)])
    : groups.flatMap(group => [
        read(`${group}/memory.limit_in_bytes`),
        // This covers the ancestors that a container cannot see.
        /^hierarchical_memory_limit (\d+)$/m.exec(read(`${group}/memory.stat`))?.[1] ?? '',
      ])
  return lowest(texts.map(Number))
}

/** The same for the CPU quota, in percent of a core. */
export function cgroupCpuPercent(read: (path: string) => string = readOrEmpty): number | undefined {
  const { isV1, groups } = groupsOf('cpu', read)
  const quotas = groups.map(group =>
    isV1
      ? [read(`${group}/cpu.cfs_quota_us`), read(`${group}/cpu.cfs_period_us`)]
      : read(`${group}/cpu.max`).split(' '),
  )
  return lowest(quotas.map(([quota, period]) => (100 * Number(quota)) / Number(period)))
}

function groupsOf(controller: string, read: (path: string) => string): { isV1: boolean; groups: string[] } {
  const text = read('/proc/self/cgroup')
  // If both versions are mounted, version 1 has the controller whenever it names it.
  const v1 = new RegExp(`^\\d+:(?:[^:\\n]*,)?${controller}(?:,[^:\\n]*)?:(.*)$`, 'm').exec(text)?.[1]
  if (v1 !== undefined) return { isV1: true, groups: lineage(`${mountPoint}/${controller}`, v1) }
  return { isV1: false, groups: lineage(mountPoint, /^0::(.*)$/m.exec(text)?.[1] ?? '/') }
}

function lowest(values: readonly number[]): number | undefined {
  const limits = values.filter(value => value > 0 && Number.isFinite(value))
  return limits.length === 0 ? undefined : Math.min(...limits)
}

/** The directories from `root` down to the group. A container may have its own group mounted at `root`, and nothing below. */
function lineage(root: string, group: string): string[] {
  const directories = [root]
  for (const name of group.split('/')) if (name !== '') directories.push(`${directories.at(-1)}/${name}`)
  return directories
}
