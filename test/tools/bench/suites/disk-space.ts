/**
 * Estimates the peak disk space that a suite needs in TMPDIR, so that it is rejected before it starts instead of
 * failing halfway.
 */
import { type Dirent, readdirSync, statfsSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { SuiteOptions } from './suite.ts'

/** Size of an empty node: a journal at its budget, the unapplied tail and the reserve. */
const nodeBytes = 1.25 * 2 ** 30
/** Overhead per key: LMDB's row, half-full pages and the pages of the previous transaction. */
const rowBytes = 100
const pagesFactor = 2.5
/** Space left for other programs. A suite is aborted if less than this is free. */
export const sparedBytes = 2 ** 30

/** Returns the space for a cluster whose nodes hold up to three replicas of this many keys. */
export function spaceNeeded(nodes: number, keys = 0, keyAndValueBytes = 0): number {
  return nodes * nodeBytes + Math.min(3, nodes) * keys * (keyAndValueBytes + rowBytes) * pagesFactor
}

/** Upper bound on the value bytes that one replica receives at full speed. No measured machine has reached it. */
const producedBytesPerMs = 200_000

export function spaceForStreams({ durationMs, warmUpMs }: SuiteOptions): number {
  return spaceNeeded(3) + 3 * (durationMs + warmUpMs) * producedBytesPerMs
}

export function freeBytes(): number {
  const { bavail, bsize } = statfsSync(tmpdir())
  return bavail * bsize
}

/** Returns the error message for a disk that is too small, or null if there is enough space. */
export function shortage(needed: number, free = freeBytes()): string | null {
  if (needed + sparedBytes <= free) return null
  const gib = (bytes: number) => (bytes / 2 ** 30).toFixed(1)
  return (
    `it may need ${gib(needed)} GiB of disk in ${tmpdir()}, where ${gib(Math.max(0, free - sparedBytes))} GiB can be ` +
    `had; TMPDIR names another place, smaller sizes need less`
  )
}

/** The allocated size of a file or directory, as `du` reports it. */
export function diskBytes(path: string): number {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) return 0
  const entries = stats.isDirectory() ? entriesOf(path) : []
  return entries.reduce((sum, { name }) => sum + diskBytes(join(path, name)), stats.blocks * 512)
}

/** A running node may remove a directory at any moment, which then counts as empty. */
export function entriesOf(directory: string): Dirent[] {
  try {
    return readdirSync(directory, { withFileTypes: true })
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return []
    throw error
  }
}
