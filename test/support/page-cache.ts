import { closeSync, fdatasyncSync, openSync, readFileSync } from 'node:fs'
import { libc } from '../../src/base/system/libc.ts'
import { CachedPages } from '../../src/base/system/page-cache.ts'

const FADV_DONTNEED = 4
const MADV_DONTNEED = 4

/** Drops one file from the page cache. Returns false if the platform or the file system keeps it there. */
export function evict(path: string): boolean {
  const system = libc()
  if (system === null) return false
  // Linux does not drop a page that is mapped.
  for (const line of readFileSync('/proc/self/maps', 'utf8').split('\n')) {
    if (!line.endsWith(` ${path}`)) continue
    const [start, end] = line.split(/[- ]/, 2).map(hex => Number.parseInt(hex, 16))
    system.madvise(start!, end! - start!, MADV_DONTNEED)
  }
  const file = openSync(path, 'r')
  const pages = new CachedPages(file)
  try {
    fdatasyncSync(file)
    system.fadvise(file, 0, 0, FADV_DONTNEED)
    return !pages.has({ position: 0, length: Number.MAX_SAFE_INTEGER })
  } finally {
    pages.close()
    closeSync(file)
  }
}
