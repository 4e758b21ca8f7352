/**
 * The production `Disk`: node:fs under one root directory.
 *
 * Calls are synchronous except for `commit` and the `Async` methods. A commit runs its fdatasync and its large writes
 * on libuv's thread pool. Reads and writes loop until all bytes are transferred, because the kernel may return a short
 * count at the end of a file or on a signal.
 *
 * Nothing is retried after an error. Linux drops the dirty pages of a failed fdatasync, so a successful retry proves
 * nothing (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020).
 */

import {
  close,
  closeSync,
  constants,
  existsSync,
  fdatasync,
  fdatasyncSync,
  fstatSync,
  fsync,
  ftruncateSync,
  linkSync,
  mkdirSync,
  open,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rm,
  rmdirSync,
  rmSync,
  unlinkSync,
  writeSync,
  writev,
  writevSync,
} from 'node:fs'
import { join } from 'node:path'
import { assert } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { syncDirectory } from '../../base/lib/replace-file.ts'
import { freeBytes } from '../../base/system/free-bytes.ts'
import { startWriteBack } from '../../base/system/page-cache.ts'
import type { Disk, File } from './ports.ts'

/** The most buffers that one writev accepts (IOV_MAX on Linux and macOS). */
const buffersMax = 1024
/**
 * The calling thread writes commits up to this size itself. Copying into the page cache takes less than a millisecond, while
 * a round trip to the thread pool adds a turn of the event loop to every waiting request. The write does not wait for
 * write-back: a file has one commit at a time, so none of its pages is being written. It does block if the kernel must
 * reread an evicted page. That is slow but safe: nothing is acknowledged before the sync, and peers only see a paused
 * node.
 */
const localBytesMax = 2 * 1024 * 1024
/**
 * Appended bytes go to the disk in blocks of this size, long before their sync. The journal shares the disk, and its next sync would
 * otherwise wait behind all that a checkpoint's sync writes at once.
 */
const writeBackBytes = 1024 * 1024
/**
 * Zeroes are written one buffer per call. Linux caches a file in folios as large as the writes that created them, up to
 * 2 MiB, and ext4 visits every block of a folio whenever part of it is written or synced later.
 */
const zeroes = new Uint8Array(64 * 1024)

export class FileDisk implements Disk {
  private readonly root: string
  /** Queued removals. The first is in progress. */
  private readonly removals: { readonly path: string; readonly done: (error: Error | null) => void }[] = []

  /** `root` must exist. Paths are joined to it without a check for '..'. */
  constructor(root: string) {
    this.root = root
  }

  open(path: string, options: { readonly create?: boolean } = {}): File {
    const flags = constants.O_RDWR | (options.create === true ? constants.O_CREAT : 0)
    const fullPath = join(this.root, path)
    return new DiskFile(path, fullPath, openSync(fullPath, flags, 0o600))
  }

  exists(path: string): boolean {
    return existsSync(join(this.root, path))
  }

  list(directory: string): string[] {
    try {
      return readdirSync(join(this.root, directory)).sort()
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return []
      throw error
    }
  }

  makeDirectory(directory: string): void {
    mkdirSync(join(this.root, directory), { recursive: true, mode: 0o700 })
  }

  rename(from: string, to: string): void {
    renameSync(join(this.root, from), join(this.root, to))
  }

  link(from: string, to: string): void {
    linkSync(join(this.root, from), join(this.root, to))
  }

  unlink(path: string): void {
    unlinkSync(join(this.root, path))
  }

  removeTree(directory: string): void {
    rmSync(join(this.root, directory), { recursive: true, force: true })
  }

  removeIfEmpty(directory: string): void {
    try {
      rmdirSync(join(this.root, directory))
    } catch {
      // It has entries, or is gone already.
    }
  }

  syncDirectory(directory: string): void {
    syncDirectory(join(this.root, directory))
  }

  syncDirectoryAsync(directory: string, done: (error: Error | null) => void): void {
    open(join(this.root, directory), constants.O_RDONLY | constants.O_DIRECTORY, (error, descriptor) => {
      if (error !== null) done(error)
      else fsync(descriptor, failed => close(descriptor, () => done(failed)))
    })
  }

  /** Removals run one at a time: freeing a large file takes milliseconds and occupies a shared pool thread. */
  removeAsync(path: string, done: (error: Error | null) => void): void {
    this.removals.push({ path, done })
    if (this.removals.length === 1) this.removeNext()
  }

  private removeNext(): void {
    const next = this.removals[0]
    if (next === undefined) return
    rm(join(this.root, next.path), { recursive: true, force: true }, error => {
      this.removals.shift()
      this.removeNext()
      next.done(error)
    })
  }

  freeBytes(): number {
    return freeBytes(this.root)
  }
}

class DiskFile implements File {
  readonly path: string
  /** The full path, for error messages. */
  private readonly fullPath: string
  private readonly descriptor: number
  private isCommitting = false
  private isClosed = false
  /** The start of the written blocks whose write-back has not been started, or null before the first write. */
  private dirtyFrom: number | null = null

  constructor(path: string, fullPath: string, descriptor: number) {
    this.path = path
    this.fullPath = fullPath
    this.descriptor = descriptor
  }

  size(): number {
    this.assertOpen()
    return this.naming(() => fstatSync(this.descriptor).size)
  }

  read(position: number, length: number): Bytes {
    this.assertOpen()
    const bytes = Buffer.allocUnsafe(length)
    let done = 0
    while (done < length) {
      const count = this.naming(() => readSync(this.descriptor, bytes, done, length - done, position + done))
      if (count === 0) return bytes.subarray(0, done)
      done += count
    }
    return bytes
  }

  write(position: number, bytes: Bytes): void {
    this.assertOpen()
    let done = 0
    while (done < bytes.length) {
      const left = bytes.length - done
      done += this.naming(() => writeSync(this.descriptor, bytes, done, left, position + done))
    }
    this.writeBack(position, position + bytes.length)
  }

  /** The block at the end is left out, because the next append would have to write it again. */
  private writeBack(from: number, to: number): void {
    const position = Math.min(this.dirtyFrom ?? from, from)
    const end = to - (to % writeBackBytes)
    const isStarted = end > position && startWriteBack(this.descriptor, { position, length: end - position })
    this.dirtyFrom = isStarted ? end : position
  }

  truncate(size: number): void {
    this.assertOpen()
    this.naming(() => ftruncateSync(this.descriptor, size))
  }

  sync(): void {
    this.assertOpen()
    this.naming(() => fdatasyncSync(this.descriptor))
  }

  commit(position: number, chunks: readonly Bytes[], done: (error: Error | null) => void): void {
    this.commitBy(buffersMax, position, chunks, done)
  }

  commitZeroes(position: number, bytes: number, done: (error: Error | null) => void): void {
    const chunks: Bytes[] = []
    for (let left = bytes; left > 0; left -= zeroes.length) chunks.push(zeroes.subarray(0, left))
    this.commitBy(1, position, chunks, done)
  }

  /** Commits with at most `atOnce` chunks per system call. */
  private commitBy(
    atOnce: number,
    position: number,
    chunks: readonly Bytes[],
    done: (error: Error | null) => void,
  ): void {
    this.assertOpen()
    assert(!this.isCommitting, `${this.path}: a commit is in progress`)
    this.isCommitting = true
    const finish = (error: Error | null) => {
      this.isCommitting = false
      done(error === null ? null : this.named(error))
    }
    const writeFrom = (at: number, rest: readonly Bytes[]) => {
      if (rest.length === 0) {
        fdatasync(this.descriptor, finish)
        return
      }
      const buffers = rest.length > atOnce ? rest.slice(0, atOnce) : rest
      writev(this.descriptor, buffers, at, (error, count) => {
        if (error !== null) finish(error)
        else writeFrom(at + count, dropBytes(rest, count))
      })
    }
    const buffers = withoutEmpty(chunks)
    const bytes = buffers.reduce((sum, { length }) => sum + length, 0)
    if (bytes > localBytesMax || buffers.length > atOnce) {
      writeFrom(position, buffers)
      return
    }
    try {
      const count = bytes === 0 ? 0 : writevSync(this.descriptor, buffers, position)
      writeFrom(position + count, dropBytes(buffers, count))
    } catch (error) {
      setImmediate(finish, error as Error)
    }
  }

  close(): void {
    this.assertOpen()
    assert(!this.isCommitting, `${this.path}: closed while a commit is in progress`)
    this.isClosed = true
    closeSync(this.descriptor)
  }

  /** Adds the path to any error, since calls on a descriptor do not report it. */
  private naming<T>(call: () => T): T {
    try {
      return call()
    } catch (error) {
      throw this.named(error as Error)
    }
  }

  private named(error: Error): Error {
    error.message = `${this.fullPath}: ${error.message}`
    return error
  }

  private assertOpen(): void {
    assert(!this.isClosed, `${this.path}: used after close`)
  }
}

/** Drops empty chunks, because a writev of 0 bytes would look like no progress. */
function withoutEmpty(chunks: readonly Bytes[]): readonly Bytes[] {
  return chunks.some(chunk => chunk.length === 0) ? chunks.filter(chunk => chunk.length > 0) : chunks
}

/** Returns `chunks` without their first `count` bytes. */
function dropBytes(chunks: readonly Bytes[], count: number): readonly Bytes[] {
  let left = count
  let index = 0
  while (index < chunks.length && left >= chunks[index]!.length) left -= chunks[index++]!.length
  const rest = chunks.slice(index)
  if (left > 0) rest[0] = rest[0]!.subarray(left)
  return rest
}
