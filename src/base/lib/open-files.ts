/**
 * Returns this process's limit on open files and sockets, or null if it is unknown or unlimited. Node.js raises the
 * soft limit to the hard limit at startup, so `ulimit -n` in a shell may show less.
 */

import { readFileSync } from 'node:fs'
import { tryReadText } from './read-text.ts'

export function openFilesMax(): number | null {
  try {
    return parseLimits(readFileSync('/proc/self/limits', 'utf8'))
  } catch {
    // Outside Linux, use the process report, which has the same limits but is slow to generate.
    const { userLimits } = process.report.getReport() as { userLimits?: { open_files?: { soft?: unknown } } }
    const soft = userLimits?.open_files?.soft
    return typeof soft === 'number' ? soft : null
  }
}

/** Extracts the soft limit from the contents of /proc/self/limits. */
export function parseLimits(text: string): number | null {
  const soft = /^Max open files\s+(\d+)/m.exec(text)?.[1]
  return soft === undefined ? null : Number(soft)
}

/** This process's limit on the size of a file (`ulimit -f`), or null if it is unknown or unlimited. It can change at any time. */
export function fileBytesMax(): number | null {
  const soft = /^Max file size\s+(\d+)/m.exec(tryReadText('/proc/self/limits') ?? '')?.[1]
  return soft === undefined ? null : Number(soft)
}
