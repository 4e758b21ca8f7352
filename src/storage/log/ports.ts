import type { Bytes } from '../../base/lib/bytes.ts'

/**
 * The disk interface of the logs. `log/file-disk.ts` is the production implementation. The simulated one can fail,
 * stall, and lose, tear or corrupt unsynced data. Paths are relative to the disk's root and use '/' as the separator.
 *
 * Synchronous calls are for opening, recovery and cold reads. Calls made while clients wait (`File.commit` and the
 * `Async` methods) must not block the main thread on the device.
 */
export interface Disk {
  /** Opens a file for reading and writing. Throws if it is missing, unless `create` is set. */
  open(path: string, options?: { readonly create?: boolean }): File
  exists(path: string): boolean
  /** Returns the sorted names in a directory, or an empty list if it is missing. */
  list(directory: string): string[]
  /** Creates the directory and its parents. */
  makeDirectory(directory: string): void
  /** Atomic in the namespace; durable after `syncDirectory` of both parents. */
  rename(from: string, to: string): void
  /** Gives a file a second name, which is durable after `syncDirectory` of its parent. */
  link(from: string, to: string): void
  unlink(path: string): void
  /** Removes a directory recursively, if it exists. */
  removeTree(directory: string): void
  /** Removes a directory unless it has entries. Never throws, because a directory that remains does no harm. */
  removeIfEmpty(directory: string): void
  /** Makes the directory's entries durable. */
  syncDirectory(directory: string): void
  /** Runs `syncDirectory` off the main thread. A failure is fatal, as for `File.sync`. */
  syncDirectoryAsync(directory: string, done: (error: Error | null) => void): void
  /** Removes a file or directory tree, if it exists, off the main thread. The path must not be reused before `done`. */
  removeAsync(path: string, done: (error: Error | null) => void): void
  /** The bytes available to this process on the file system. */
  freeBytes(): number
}

export interface File {
  readonly path: string
  size(): number
  /** Reads `length` bytes at `position`. Returns fewer only at the end of the file. */
  read(position: number, length: number): Bytes
  /** Writes all of `bytes`. They are not durable until `sync`. */
  write(position: number, bytes: Bytes): void
  truncate(size: number): void
  /** Calls fdatasync. A failure is fatal: the caller must stop and never retry. */
  sync(): void
  /**
   * Writes `chunks` contiguously at `position`, then calls fdatasync off the main thread. `done` receives null once all
   * data is durable. A file allows one commit at a time. A failure is fatal, as for `sync`.
   */
  commit(position: number, chunks: readonly Bytes[], done: (error: Error | null) => void): void
  /** Commits `bytes` zeroes, to preallocate space for later small writes. */
  commitZeroes(position: number, bytes: number, done: (error: Error | null) => void): void
  close(): void
}
