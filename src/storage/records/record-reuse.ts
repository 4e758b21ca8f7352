/**
 * Rebuilds a snapshot's record file from records that this node already has.
 *
 * Replicas hold the same records at the same offsets, but not the same files: each has its own salts and segment boundaries
 * (log/store.ts). Given its header, however, a file is a function of its records. The receiver therefore downloads the header
 * and appends its own records to it. Nothing here is trusted, since the result must match the sender's checksum of the file.
 */
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Disk } from '../log/ports.ts'
import { overheadBytes, RecordBlock } from '../log/record-block.ts'
import { baseOffsetOf } from '../log/segment-context.ts'
import { Store, type StoreLocation, storeHeaderBytes } from '../log/store.ts'

export interface RecordSource {
  readonly path: string
  readonly baseOffset: number
}

/** Files of one log that do not overlap, in offset order. */
export type SourceFiles = readonly RecordSource[]

const blockBytes = 1024 * 1024
/** The kernel would otherwise write a whole file at once, and the journal's syncs would wait behind it. */
const unsyncedBytesMax = 4 * 1024 * 1024

/** Lists the files of the segmented log in `directory`, which may be missing. */
export function filesOfLog(disk: Disk, directory: string): SourceFiles {
  return disk.list(directory).flatMap(name => {
    const baseOffset = baseOffsetOf(name)
    return baseOffset === null ? [] : [{ path: `${directory}/${name}`, baseOffset }]
  })
}

/** The only file that can have the record at `offset`. */
export function fileAt(files: SourceFiles, offset: number): RecordSource | undefined {
  return files.findLast(({ baseOffset }) => baseOffset <= offset)
}

/**
 * Writes records after the header of the file at `path` until it has `bytesMax` bytes or no source has the next record. Returns
 * the length of the valid part. `rest` is called between units of work. Throws if the file cannot be written.
 */
export function reuseRecords(
  disk: Disk,
  path: string,
  bytesMax: number,
  sources: readonly SourceFiles[],
  rest: () => void = () => {},
): number {
  const store = Store.open(disk, path)
  try {
    const target = new Target(store, bytesMax, rest)
    const tried = new Set<RecordSource>()
    while (!target.isFull) {
      const source = sources
        .map(files => fileAt(files, target.nextOffset))
        .find(each => each && !tried.has(each))
      if (source === undefined) break
      tried.add(source)
      copyFrom(disk, source, target)
    }
    return target.finish()
  } finally {
    store.close()
  }
}

/** A source may be incomplete, damaged or gone, since its log is still in use. It then simply ends there. */
function copyFrom(disk: Disk, { path }: RecordSource, target: Target): void {
  let source: Store | undefined
  try {
    source = Store.open(disk, path)
    const first = { position: storeHeaderBytes, offset: source.baseOffset }
    let at: StoreLocation = source.scan(first, undefined, target.nextOffset)
    // A scan stops at an offset, not at a size. Doubling the steps reads at most twice as many records as fit.
    for (let step = 1; at.offset === target.nextOffset && !target.isFull; step *= 2) {
      const end = source.scan(at, (_, data, width) => target.add(data, width), at.offset + step)
      if (end.offset === at.offset) return
      at = end
    }
  } catch (error) {
    if (target.hasFailed) throw error
  } finally {
    source?.close()
  }
}

class Target {
  nextOffset: number
  isFull = false
  hasFailed = false
  private readonly store: Store
  private readonly rest: () => void
  private block = new RecordBlock(0)
  private freeBytes: number
  private syncedBytes = 0

  constructor(store: Store, bytesMax: number, rest: () => void) {
    store.resume({ position: storeHeaderBytes, offset: store.baseOffset })
    this.store = store
    this.rest = rest
    this.nextOffset = store.baseOffset
    this.freeBytes = bytesMax - storeHeaderBytes
  }

  add(data: Bytes, width: number): void {
    const bytes = overheadBytes(width) + data.length
    this.isFull ||= bytes > this.freeBytes
    if (this.isFull) return
    if (bytes > this.block.freeBytes) {
      this.flush()
      this.block = new RecordBlock(Math.max(bytes, Math.min(blockBytes, this.freeBytes)))
    }
    this.block.add(noPrefix, data, 0, data.length, 0, 0, width)
    this.nextOffset += width
    this.freeBytes -= bytes
    this.isFull = this.freeBytes === 0
  }

  finish(): number {
    this.flush()
    return this.store.endLocation.position
  }

  private flush(): void {
    if (this.block.count === 0) return
    this.hasFailed = true
    this.store.appendBlock(this.block)
    const { position } = this.store.endLocation
    if (position - this.syncedBytes >= unsyncedBytesMax) {
      this.store.sync()
      this.syncedBytes = position
      this.rest()
    }
    this.hasFailed = false
  }
}

const noPrefix = new Uint8Array(0)
