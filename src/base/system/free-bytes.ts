import { statfsSync } from 'node:fs'
import { libc } from './libc.ts'

/** Larger than any libc's struct statvfs, which starts with two unsigned longs: f_bsize and f_frsize. */
const statvfsBytes = 512
const unitAt = 8

/**
 * The bytes available to this process on the file system of `path`. Block counts are in units of f_frsize, but Node.js
 * exposes only the preferred I/O size, f_bsize. They can differ: 4 KiB and 1 MiB on Docker Desktop mounts.
 */
export function freeBytes(path: string): number {
  const { bavail, bsize } = statfsSync(path)
  return bavail * (fragmentBytes(path) ?? bsize)
}

/** The total size of the file system of `path`. */
export function totalBytes(path: string): number {
  const { blocks, bsize } = statfsSync(path)
  return blocks * (fragmentBytes(path) ?? bsize)
}

/** The unit of the block counts of `statfs`, or null if it is not known. */
export function fragmentBytes(path: string): number | null {
  const result = new Uint8Array(statvfsBytes)
  // Assumes a 64-bit long. 32-bit builds of Node.js are not supported.
  if (libc()?.statvfs(path, result) !== 0) return null
  return Number(new DataView(result.buffer).getBigUint64(unitAt, true)) || null
}

/** BTRFS_SUPER_MAGIC */
const btrfs = 0x9123683e

/**
 * Btrfs fails the read of a block with a bad checksum, and needs free space for every overwrite. A process that uses a
 * memory map, as LMDB does, receives SIGBUS for both failures.
 */
export function isBtrfs(path: string): boolean {
  return statfsSync(path).type === btrfs
}
