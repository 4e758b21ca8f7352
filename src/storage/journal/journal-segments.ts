/**
 * Manages the journal's files: those in use, those free for reuse, and a spare that is being zero-filled.
 *
 * A file never changes its name; its first frame identifies the segment in it. A sync that does not extend the file is
 * twice as fast, so a spare is zero-filled in advance, off the main thread, and used files are recycled. If no spare is
 * ready, the segment grows in a new file, which is slower but safe.
 *
 * File sizes double up to a maximum, so that a node with little data uses little space.
 */
import { emptyBytes } from '../../base/lib/bytes.ts'
import type { Disk, File } from '../log/ports.ts'
import { isNoSpace } from '../no-space.ts'
import { align, frameAlignment } from './frame.ts'

const prefix = 'segment-'
/** Zeroes are committed in steps of this size, so that a batch's sync never waits behind a whole file. */
const prepareBytes = 2 * 1024 * 1024

export interface Segment {
  readonly number: number
  readonly incarnation: number
  readonly file: File
  /** The nominal size. A larger frame extends the file. */
  readonly bytes: number
  /** Where the next frame goes. */
  end: number
}

export interface SegmentSizes {
  readonly firstBytes: number
  readonly bytesMax: number
}

export class SegmentFiles {
  private readonly sizes: SegmentSizes
  /** Oldest first. New frames go to the last one. */
  readonly inUse: Segment[] = []
  private readonly disk: Disk
  private readonly directory: string
  private readonly budgetBytes: number
  private readonly free: File[] = []
  private nextFileNumber = 1
  private preparing: File | null = null
  private removals = 0
  /** Set while `close` waits for the spare or for removals. */
  private whenIdle: (() => void) | null = null

  constructor(disk: Disk, directory: string, sizes: SegmentSizes, budgetBytes: number) {
    this.disk = disk
    this.directory = directory
    this.sizes = sizes
    this.budgetBytes = budgetBytes
  }

  /** Opens all segment files in name order. */
  openAll(): File[] {
    const names = this.disk.list(this.directory).filter(name => /^segment-\d+$/.test(name))
    return names.map(name => {
      this.nextFileNumber = Math.max(this.nextFileNumber, Number(name.slice(prefix.length)) + 1)
      return this.disk.open(`${this.directory}/${name}`)
    })
  }

  get current(): Segment {
    return this.inUse.at(-1)!
  }

  get freeCount(): number {
    return this.free.length
  }

  get usedBytes(): number {
    return this.inUse.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** The size of the next file. */
  get segmentBytes(): number {
    const { firstBytes, bytesMax } = this.sizes
    return Math.min(bytesMax, Math.max(firstBytes, 2 * (this.inUse.at(-1)?.bytes ?? 0)))
  }

  /** The nominal size of a recovered segment, whose file may not have been preallocated. */
  bytesOf(file: File): number {
    return Math.max(file.size(), this.sizes.firstBytes)
  }

  find(key: number, keyOf: (segment: number) => number): Segment | undefined {
    return this.inUse.find(segment => keyOf(segment.number) === key)
  }

  private openNew(): File {
    const name = prefix + String(this.nextFileNumber++).padStart(6, '0')
    return this.disk.open(`${this.directory}/${name}`, { create: true })
  }

  /** Creates a file with a durable name. It holds `segmentBytes` zeroes if `isFilled`, and is empty otherwise. */
  create(isFilled: boolean): File {
    const file = this.openNew()
    if (isFilled) {
      const zeroes = new Uint8Array(prepareBytes)
      for (let at = 0; at < this.segmentBytes; at += prepareBytes)
        file.write(at, zeroes.subarray(0, this.segmentBytes - at))
      file.sync()
    }
    this.disk.syncDirectory(this.directory)
    return file
  }

  /** Returns a file for the next segment: a recycled or spare one if available, or else a new empty one. */
  take(): { readonly file: File; readonly bytes: number } {
    const file = this.free.shift()
    if (file !== undefined) return { file, bytes: file.size() }
    return { file: this.create(false), bytes: this.segmentBytes }
  }

  /** Recycles or deletes a file whose contents are no longer needed. */
  release(file: File): void {
    const { bytesMax } = this.sizes
    const size = file.size()
    const isWhole = size > 0 && size <= bytesMax && size >= Math.min(bytesMax, this.inUse.at(-1)?.bytes ?? 0)
    const total = this.usedBytes + (this.free.length + 1) * this.segmentBytes
    if (isWhole && (total <= this.budgetBytes || this.free.length === 0)) {
      this.free.push(file)
      return
    }
    this.remove(file)
  }

  /** Freeing a large file can take 100 ms. A file that survives a crash or a failure is released again by the next start. */
  private remove(file: File): void {
    file.close()
    this.removals++
    this.disk.removeAsync(file.path, () => {
      this.removals--
      this.noteIdle()
    })
  }

  /** Starts deleting the files that wait for reuse, keeping one as the spare. Returns whether all others are gone. */
  deleteFree(): boolean {
    for (const file of this.free.splice(1)) this.remove(file)
    return this.removals === 0
  }

  /**
   * Prepares a spare in the background if there is none. A full disk is not an error: the next segment retries.
   * `failed` receives any other failure, such as a failed sync, after which the device cannot be trusted.
   */
  prepare(failed: (error: Error) => void): void {
    if (this.free.length > 0 || this.preparing !== null) return
    if (this.disk.freeBytes() < 2 * this.segmentBytes) return
    let file: File
    try {
      file = this.openNew()
    } catch (error) {
      if (!isNoSpace(error)) failed(error as Error)
      return
    }
    this.preparing = file
    // Capture the size, since a new segment may change it meanwhile.
    const { segmentBytes } = this
    const step = (position: number) => {
      if (position >= segmentBytes || this.whenIdle !== null) {
        this.endPrepare(file)
        return
      }
      const bytes = Math.min(prepareBytes, segmentBytes - position)
      file.commitZeroes(position, bytes, error => {
        if (error === null) {
          step(position + bytes)
          return
        }
        this.endPrepare(file)
        if (!isNoSpace(error)) failed(error)
      })
    }
    this.disk.syncDirectoryAsync(this.directory, error => {
      if (error === null) {
        step(0)
        return
      }
      // The file is empty, so it is deleted and never holds a frame under a name that is not durable.
      this.endPrepare(file)
      if (!isNoSpace(error)) failed(error)
    })
  }

  /** Closes all files and stops preparing the spare. It waits for removals, because the next journal could use such a file. */
  close(done: () => void): void {
    this.whenIdle = () => {
      for (const segment of this.inUse) segment.file.close()
      for (const file of this.free) file.close()
      done()
    }
    this.noteIdle()
  }

  private endPrepare(file: File): void {
    this.preparing = null
    this.release(file)
    this.noteIdle()
  }

  private noteIdle(): void {
    const { whenIdle } = this
    if (this.preparing !== null || this.removals > 0) return
    this.whenIdle = null
    whenIdle?.()
  }
}

/**
 * Rewrites and syncs a frame from an earlier process. If its sync failed, the kernel still serves it from the cache but
 * considers its pages clean. Another sync would skip them, and a power loss would leave a hole before later frames.
 */
export function rewriteFrame(file: File, position: number, length: number): void {
  try {
    file.write(position, file.read(position, align(length)))
  } catch (error) {
    // A full copy-on-write file system must not prevent startup. Such a hole is detected as corruption, never served.
    if (!isNoSpace(error as Error)) throw error
  }
  file.sync()
}

/** Erases the header of a torn frame, so that it is never mistaken for a frame again. */
export function eraseFrame(file: File, position: number): void {
  const size = Math.min(frameAlignment, file.size() - position)
  file.write(position, size > 0 ? new Uint8Array(size) : emptyBytes)
  file.sync()
}
