import { mkdir, open, readdir, rename, rm, stat, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { syncPath } from '../backup/format/manifest.ts'
import type { Bytes } from '../lib/bytes.ts'
import { bytesText } from '../lib/units.ts'
import { archiveDirectory } from './backup-list.ts'
import type { ArchiveStorage } from './ports.ts'

const ifMissing =
  <Fallback>(fallback: Fallback) =>
  (error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return fallback
    throw error
  }

/**
 * The archive of one cluster in a directory of backups.
 *
 * It runs one operation at a time. Storage that hangs then blocks only one of the four threads that also sync the node's journal.
 * Each operation opens its file, so it notices one that was renamed or deleted, and NFS shows each write to other machines.
 */
export class ArchiveDirectory implements ArchiveStorage {
  readonly path: string
  readonly compresses = true
  private readonly freeBytesMin: number
  private last: Promise<unknown> = Promise.resolve()

  /** A write fails if less than `freeBytesMin` is free, because the nodes may have their data on the same disk. */
  constructor(backups: string, clusterId: string, freeBytesMin = 0) {
    this.freeBytesMin = freeBytesMin
    this.path = archiveDirectory(backups, clusterId)
  }

  list(): Promise<readonly string[]> {
    return this.inTurn(() => readdir(this.path).catch(ifMissing([])))
  }

  size(name: string): Promise<number | null> {
    return this.inTurn(() => stat(join(this.path, name)).then(({ size }) => size, ifMissing(null)))
  }

  read(name: string, position: number, length: number): Promise<Buffer> {
    return this.withFile(name, 'r', async file => {
      const buffer = Buffer.allocUnsafeSlow(length)
      let done = 0
      for (let count = 1; count > 0 && done < length; done += count)
        count = (await file.read(buffer, done, length - done, position + done)).bytesRead
      return buffer.subarray(0, done)
    })
  }

  async write(name: string, position: number, chunks: readonly Bytes[]): Promise<void> {
    if (position === 0) await this.inTurn(() => mkdir(this.path, { recursive: true, mode: 0o700 }))
    const { bavail, bsize } = await this.inTurn(() => statfs(this.path))
    if (bavail * bsize < this.freeBytesMin)
      throw new Error(`${this.path} has less than ${bytesText(this.freeBytesMin)} free`)
    await this.withFile(name, position === 0 ? 'wx' : 'r+', async file => {
      const bytes = Buffer.concat(chunks)
      for (let at = 0; at < bytes.length; )
        at += (await file.write(bytes, at, bytes.length - at, position + at)).bytesWritten
      await file.datasync()
      // The directory and its parent may be new too.
      if (position === 0) for (const up of ['.', '..', '../..']) await syncPath(join(this.path, up))
    })
  }

  sync(name: string): Promise<void> {
    return this.withFile(name, 'r+', file => file.datasync())
  }

  rename(from: string, to: string): Promise<void> {
    return this.inTurn(async () => {
      await rename(join(this.path, from), join(this.path, to))
      await syncPath(this.path)
    })
  }

  remove(name: string): Promise<void> {
    return this.inTurn(() => rm(join(this.path, name), { force: true }))
  }

  private withFile<Result>(
    name: string,
    flags: string,
    use: (file: Awaited<ReturnType<typeof open>>) => Promise<Result>,
  ): Promise<Result> {
    return this.inTurn(async () => {
      const file = await open(join(this.path, name), flags, 0o600)
      return await use(file).finally(() => file.close())
    })
  }

  private inTurn<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = this.last.then(work)
    this.last = result.catch(() => {})
    return result
  }
}
