/** Observes and steers Linux's page cache. Everything here is a hint, and does nothing where libc.ts is unavailable. */
import { closeSync, fstatSync, openSync } from 'node:fs'
import { type Address, libc } from './libc.ts'

/** A range of bytes in a file. */
export interface Extent {
  readonly position: number
  readonly length: number
}

const PROT_NONE = 0
const MAP_SHARED = 1
const FADV_RANDOM = 1
const FADV_WILLNEED = 3
const RUSAGE_THREAD = 1
const SYNC_FILE_RANGE_WRITE = 2

/** Linux ignores what a request has beyond the device's read-ahead size, which is at least this by default. */
export const requestBytesMax = 128 * 1024

/** Makes reads through the descriptor load only the pages that they name. */
export function disableReadAhead(descriptor: number): void {
  libc()?.fadvise(descriptor, 0, 0, FADV_RANDOM)
}

/** Starts loading the extent. It does not wait for the data, but may wait for a place in the device's queue. */
export function requestExtent(descriptor: number, { position, length }: Extent): void {
  for (let done = 0; done < length; done += requestBytesMax)
    libc()?.fadvise(descriptor, position + done, Math.min(requestBytesMax, length - done), FADV_WILLNEED)
}

let isWritingBack = false

/**
 * Starts writing the extent's changed pages to the disk, and returns true. It returns false while an earlier request waits for the
 * device's queue, so that it never takes more than one of the threads that also sync the journal.
 *
 * This makes nothing durable. It does not wait for the result either, so the next fdatasync still reports a failure.
 */
export function startWriteBack(descriptor: number, { position, length }: Extent): boolean {
  const calls = libc()
  if (calls === null || isWritingBack) return false
  isWritingBack = true
  calls.syncFileRange(descriptor, position, length, SYNC_FILE_RANGE_WRITE, () => {
    isWritingBack = false
  })
  return true
}

/** Counts of the calling thread. They wrap around, so they are only good for noticing a change. */
export interface ThreadReads {
  /** The accesses to mapped pages that had to wait for the disk. */
  readonly majorFaults: number
  /** The sectors that the thread has requested from a disk in any way. */
  readonly sectors: number
}

/** struct rusage is 18 longs. These are the lower halves of ru_majflt and ru_inblock on a 64-bit little-endian machine. */
const usage = new Uint32Array(36)
const usageFields = { majorFaults: 18, sectors: 22 } as const

export function threadReads(): ThreadReads {
  libc()?.getrusage(RUSAGE_THREAD, usage)
  return { majorFaults: usage[usageFields.majorFaults]!, sectors: usage[usageFields.sectors]! }
}

const residency = new Uint8Array(4_096)

/**
 * Tells whether parts of a file are in the page cache, without reading them. `mincore` needs a mapping for that. Nothing
 * accesses this one, so it takes no memory and cannot raise a signal.
 */
export class CachedPages {
  private readonly descriptor: number
  private readonly pageBytes = libc()?.getpagesize() ?? 0
  private address: Address | null = null
  private mappedBytes = 0

  constructor(descriptor: number) {
    this.descriptor = descriptor
  }

  /** Returns the part of the extent that is inside the file. */
  clip({ position, length }: Extent): Extent {
    if (position + length > this.mappedBytes) this.map()
    return { position, length: Math.max(0, Math.min(length, this.mappedBytes - position)) }
  }

  /** True if reading the extent would not wait for the disk, or if that cannot be determined. */
  has(extent: Extent): boolean {
    const { position, length } = this.clip(extent)
    const { address, pageBytes } = this
    if (address === null) return true
    const end = position + length
    for (let at = position - (position % pageBytes); at < end; at += residency.length * pageBytes) {
      const pages = Math.min(residency.length, Math.ceil((end - at) / pageBytes))
      if (libc()!.mincore(Number(address) + at, pages * pageBytes, residency) !== 0) return true
      for (let i = 0; i < pages; i++) if ((residency[i]! & 1) === 0) return false
    }
    return true
  }

  private map(): void {
    const { size } = fstatSync(this.descriptor)
    if (size === this.mappedBytes) return
    this.close()
    const address = libc()?.mmap(null, size, PROT_NONE, MAP_SHARED, this.descriptor, 0) ?? -1
    this.address = Number(address) === -1 ? null : address
    this.mappedBytes = size
  }

  /** Leaves the descriptor open. */
  close(): void {
    if (this.address !== null) libc()!.munmap(this.address, this.mappedBytes)
    this.address = null
    this.mappedBytes = 0
  }
}

/** Returns the part of the extent that is inside the file, unless it is cached or the file cannot be opened. */
export function uncachedPart(path: string, extent: Extent): Extent | null {
  let descriptor: number
  try {
    descriptor = openSync(path, 'r')
  } catch {
    return null
  }
  const pages = new CachedPages(descriptor)
  try {
    return pages.has(extent) ? null : pages.clip(extent)
  } finally {
    pages.close()
    closeSync(descriptor)
  }
}

/** Whether a part of a file is in the page cache. The extent may reach beyond the file's end. */
export type HasFile = (path: string, extent: Extent) => boolean

/** Returns false if a part of a file is in the page cache. Otherwise it loads that part, and calls `done` later. */
export type LoadFile = (path: string, extent: Extent, done: () => void) => boolean
