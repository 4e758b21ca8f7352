/** Reads the memory limit of this process's control group. Node.js reports only the group's own limit, or a v1 reservation. */
import { readFileSync } from 'node:fs'

const mountPoint = '/sys/fs/cgroup'

/**
 * Returns the lowest limit that the kernel enforces on the group and its ancestors, or undefined if there is none.
 * `memory.high` counts, because the kernel stalls a process above it.
 */
export function cgroupMemoryBytes(read: (path: string) => string = readOrEmpty): number | undefined {
  const groups = read('/proc/self/cgroup')
  // If both versions are mounted, version 1 has the controller whenever it names it.
  const v1 = /^\d+:(?:[^:\n]*,)?memory(?:,[^:\n]*)?:(.*)$/m.exec(groups)?.[1]
  const v2 = /^0::(.*)$/m.exec(groups)?.[1] ?? '/'
  const texts =
    v1 === undefined
      ? lineage(mountPoint, v2).flatMap(group => [read(`${group}/memory.max`), read(`${group}/memory.high`)])
      : lineage(`${mountPoint}/memory`, v1).flatMap(group => [
          read(`${group}/memory.limit_in_bytes`),
          // This covers the ancestors that a container cannot see.
          /^hierarchical_memory_limit (\d+)$/m.exec(read(`${group}/memory.stat`))?.[1] ?? '',
        ])
  const limits = texts.map(Number).filter(bytes => bytes > 0)
  return limits.length === 0 ? undefined : Math.min(...limits)
}

/** The directories from `root` down to the group. A container may have its own group mounted at `root`, and nothing below. */
function lineage(root: string, group: string): string[] {
  const directories = [root]
  for (const name of group.split('/')) if (name !== '') directories.push(`${directories.at(-1)}/${name}`)
  return directories
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
