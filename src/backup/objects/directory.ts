/** Objects as files that only their owner can read. A file is written under a temporary name, and then linked to its own. */

import { randomBytes } from 'node:crypto'
import { constants, type Stats, type StatsFs } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { bytesText } from '../../base/lib/units.ts'
import { fragmentBytes } from '../../base/system/free-bytes.ts'
import { type FileCalls, sharedThreads } from './file-calls.ts'
import {
  type Fill,
  type ListedObject,
  type Listing,
  type ObjectStore,
  type ReadRange,
  StorageError,
  unless,
} from './ports.ts'

/** How file systems without hard links reject one: exFAT, many SMB shares, and buckets that are mounted as directories. */
const withoutLinks = ['EPERM', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS', 'EMLINK']
const statsAtOnce = 16

/** The name that an unfinished file would have had. An interrupted process leaves such files behind. */
export const finalNameOf = (name: string) => name.replace(/(\.[0-9a-f]+)?\.(new|part)$/, '')

export interface DirectoryOptions {
  readonly files?: FileCalls
  /** No object is created while less is free, because a node may have its data on the same disk. */
  readonly freeBytesMin?: number
}

export class DirectoryStore implements ObjectStore {
  readonly path: string
  readonly isRemote = false
  private readonly files: FileCalls
  private readonly freeBytesMin: number
  private blockBytes: number | null = null

  constructor(path: string, { files = sharedThreads, freeBytesMin = 0 }: DirectoryOptions = {}) {
    this.path = path
    this.freeBytesMin = freeBytesMin
    this.files = files
  }

  async create(name: string, fill: Fill): Promise<boolean> {
    if (this.freeBytesMin > 0 && (await this.freeBytes()) < this.freeBytesMin)
      throw new StorageError(this.path, 'ENOSPC', `it has less than ${bytesText(this.freeBytesMin)} free`)
    const path = join(this.path, name)
    const temporary = `${path}.${randomBytes(6).toString('hex')}.new`
    const file = await this.inFolder(dirname(path), () => this.call<number>('open', temporary, 'wx', 0o600))
    let isCreated: boolean
    try {
      try {
        await fill(async bytes => {
          for (let at = 0; at < bytes.length; )
            at += await this.call<number>('write', file, bytes.subarray(at))
        })
        await this.call('fsync', file)
      } finally {
        await this.call('close', file)
      }
      isCreated = await this.publish(temporary, path)
    } finally {
      await this.call('unlink', temporary).catch(() => {})
    }
    if (isCreated) await this.sync(dirname(path))
    return isCreated
  }

  /** Unlike `rename`, `link` fails if the name exists, also on NFS. */
  private async publish(temporary: string, path: string): Promise<boolean> {
    try {
      await this.call('link', temporary, path)
      return true
    } catch (error) {
      const { reason } = error as StorageError
      if (reason !== 'EEXIST' && !withoutLinks.includes(reason)) throw error
    }
    const existing = await this.call<Stats>('stat', path).catch(unless('ENOENT'))
    // NFS repeats a call whose response was lost, and the second then fails because of the first.
    if (existing !== null) return (await this.call<Stats>('stat', temporary)).nlink > 1
    // Without links, another process can create the name between these two calls.
    await this.call('rename', temporary, path)
    return true
  }

  async link(name: string, from: string): Promise<boolean> {
    const path = join(this.path, name)
    const linking = this.inFolder(dirname(path), () => this.call('link', from, path))
    // The folder is synced with its next object.
    return (await linking.catch(unless('EXDEV', 'EEXIST', ...withoutLinks))) !== null
  }

  async read(name: string, position: number, length: number): Promise<ReadRange | null> {
    const file = await this.call<number>('open', join(this.path, name), 'r').catch(unless('ENOENT'))
    if (file === null) return null
    try {
      const { size } = await this.call<Stats>('fstat', file)
      const end = Math.min(size, position + length)
      const chunks: Buffer[] = []
      for (let at = position; at < end && chunks.at(-1)?.length !== 0; at += chunks.at(-1)!.length)
        chunks.push(await this.files.read(file, at, end - at).catch(error => this.fail(error, name)))
      return { bytes: chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks), objectBytes: size }
    } finally {
      await this.call('close', file)
    }
  }

  async list(folder: string): Promise<Listing> {
    const path = join(this.path, folder)
    // The top may be a file by mistake, which is reported.
    const absent = folder === '' ? unless('ENOENT') : unless('ENOENT', 'ENOTDIR')
    const names = (await this.call<string[]>('readdir', path).catch(absent)) ?? []
    const [objects, folders] = [[] as ListedObject[], [] as string[]]
    await inParallel(names, statsAtOnce, async name => {
      const stats = await this.call<Stats>('stat', join(path, name)).catch(unless('ENOENT'))
      if (stats === null) return
      if ((stats.mode & constants.S_IFMT) === constants.S_IFDIR) folders.push(name)
      else objects.push({ name, bytes: stats.size, createdMs: stats.mtimeMs })
    })
    return { objects, folders }
  }

  /** Deletes one file at a time, so that other calls get their turn, and then the folders that are empty. */
  async remove(names: readonly string[]): Promise<void> {
    for (const name of names) await this.call('unlink', join(this.path, name)).catch(unless('ENOENT'))
    for (const folder of new Set(names.map(name => dirname(name))))
      if (folder !== '.') await this.call('rmdir', join(this.path, folder)).catch(() => {})
  }

  async freeBytes(): Promise<number> {
    const { bavail, bsize } = await this.inFolder(this.path, () => this.call<StatsFs>('statfs', this.path))
    // This call blocks the main thread, so it is made once, when the storage has just responded.
    this.blockBytes ??= fragmentBytes(this.path) ?? bsize
    return bavail * this.blockBytes
  }

  /** Creates the folder durably if `work` misses it. */
  private async inFolder<Result>(folder: string, work: () => Promise<Result>): Promise<Result> {
    const result = await work().catch(unless('ENOENT'))
    if (result !== null) return result
    const first = await this.call<string | undefined>('mkdir', folder, { recursive: true, mode: 0o700 })
    const depth = first === undefined ? 0 : relative(dirname(first), folder).split('/').length
    for (let up = 1; up <= depth; up++) await this.sync(join(folder, '../'.repeat(up)))
    return await work()
  }

  private async sync(folder: string): Promise<void> {
    const file = await this.call<number>('open', folder, 'r')
    // Some network file systems cannot sync a folder.
    await this.call('fsync', file)
      .catch(unless('EINVAL', 'ENOTSUP'))
      .finally(() => this.call('close', file))
  }

  private call<Result = void>(...args: Parameters<FileCalls['call']>): Promise<Result> {
    return this.files.call<Result>(...args).catch(error => this.fail(error))
  }

  private fail({ code = '', message }: NodeJS.ErrnoException, name?: string): never {
    throw new StorageError(name === undefined ? this.path : join(this.path, name), code, message)
  }
}
