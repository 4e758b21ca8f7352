/** One folder of an object store, as backups and archives use it. It encrypts and decrypts, and reads ahead. */

import { randomBytes } from 'node:crypto'
import { RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { BucketOptions } from './bucket-requests.ts'
import { ChunkReader } from './chunk-reader.ts'
import { type DirectoryOptions, DirectoryStore } from './directory.ts'
import {
  decrypted,
  encrypting,
  firstSegmentEnd,
  headBytes,
  keyIdOf,
  sealedBytes,
  sealedRange,
  type Unseal,
  unsealerOf,
} from './encryption.ts'
import { type Keys, noKeys } from './keys.ts'
import { bucketAt } from './location.ts'
import type { ReadRange } from './ports.ts'
import { type Fill, type Listing, type ObjectStore, StorageError } from './ports.ts'

/** The length of one read, and how many of one object are in flight. */
const localReads = { bytes: 1024 * 1024, count: 1 }
const remoteReads = { bytes: 2 * 1024 * 1024, count: 3 }

/** A restore has up to 32 such readers at once. The length is that of 16 encrypted segments, which hold 1 MiB. */
const partialReads = { bytes: 16 * sealedBytes, count: 2 }

/** The storage has said that the object does not exist. */
export class MissingObject extends RoundhouseError<'CORRUPT'> {
  constructor(where: string) {
    super('CORRUPT', { where, what: 'it is missing' })
  }
}

export const isProbe = (name: string) => /^probe-[0-9a-f]+$/.test(name)

export class Storage {
  /** Names the folder in messages. For a directory, it is its path. */
  readonly path: string
  readonly store: ObjectStore
  readonly keys: Keys
  /** Empty, or it ends with a slash. */
  private readonly prefix: string
  /** The objects that `readFrom` has opened. */
  private readonly unsealers = new Map<string, Unseal | null>()

  constructor(store: ObjectStore, keys = noKeys, prefix = '') {
    this.store = store
    this.keys = keys
    this.prefix = prefix
    this.path = prefix === '' ? store.path : `${store.path.replace(/\/+$/, '')}/${prefix.slice(0, -1)}`
  }

  within(folder: string): Storage {
    return new Storage(this.store, this.keys, `${this.prefix}${folder}/`)
  }

  /** For work that has much to lose, once the storage has responded. See `ObjectStore.patient`. */
  patient(onWait: (why: string) => void): Storage {
    return new Storage(this.store.patient?.(onWait) ?? this.store, this.keys, this.prefix)
  }

  pathOf(name: string): string {
    return this.within(name).path
  }

  rejection(why: string): RoundhouseError {
    return new RoundhouseError('BACKUP', { directory: this.path, why })
  }

  corrupt(name: string, what: string): RoundhouseError {
    return new RoundhouseError('CORRUPT', { where: this.pathOf(name), what })
  }

  /** See `ObjectStore.create`. */
  create(name: string, content: Fill | Bytes, expectedBytes?: number): Promise<boolean> {
    const fill: Fill = typeof content === 'function' ? content : write => write(content)
    const { current } = this.keys
    const stored = current === null ? fill : encrypting(current, name, fill)
    return this.store.create(this.prefix + name, stored, expectedBytes)
  }

  /**
   * Yields an object from its start, in chunks that the caller owns. A caller can stop at any chunk without cleaning up. With
   * `isPeek`, little is read until the second. Throws MissingObject, CORRUPT, StorageError, and BACKUP for want of its key.
   */
  async *read(name: string, isPeek = false): AsyncGenerator<Buffer> {
    const reads = this.store.isRemote ? remoteReads : localReads
    const peekBytes = isPeek ? firstSegmentEnd : null
    const stored = new ChunkReader(this.readStored(name, 0, Number.POSITIVE_INFINITY, reads, peekBytes))
    const unseal = unsealerOf(await stored.peek(headBytes), this.pathOf(name), this.keys)
    if (unseal !== null) stored.skip(headBytes)
    yield* unseal === null ? stored.rest() : decrypted(stored, unseal, 0)
  }

  /** Like `read`, from a position of the content. It reads beyond `expectedBytes` only on demand. */
  async *readFrom(name: string, position: number, expectedBytes: number): AsyncGenerator<Buffer> {
    if (this.keys.all.length > 0 && !this.unsealers.has(name)) {
      const { bytes: head } = await this.fetch(name, 0, headBytes)
      this.unsealers.set(name, unsealerOf(head, this.pathOf(name), this.keys))
    }
    const [unseal, end] = [this.unsealers.get(name), position + expectedBytes]
    const [from, to] = unseal ? sealedRange(position, end) : [position, end]
    // Many callers stop after the first chunk, so nothing is read ahead of that.
    const stored = this.readStored(name, from, to, partialReads, partialReads.bytes)
    yield* unseal ? decrypted(new ChunkReader(stored), unseal, position) : stored
  }

  /** Yields the rest of the object, and reads ahead up to `end`. With `peekBytes`, that starts only after a first chunk of that length. */
  private async *readStored(
    name: string,
    from: number,
    end: number,
    reads: typeof localReads,
    peekBytes: number | null,
  ) {
    const lengthAt = (at: number, bytes: number) => (at < end ? Math.min(bytes, end - at) : bytes)
    const first = await this.fetch(name, from, lengthAt(from, peekBytes ?? reads.bytes))
    const ahead = [Promise.resolve(first)]
    if (peekBytes !== null) yield (await ahead.pop()!).bytes
    for (let at = from + first.bytes.length; ahead.length > 0 || at < first.objectBytes; ) {
      while (at < first.objectBytes && ahead.length <= (at < end ? reads.count : 0)) {
        const length = Math.min(lengthAt(at, reads.bytes), first.objectBytes - at)
        ahead.push(this.fetch(name, at, length))
        // The caller may stop before it needs this range.
        ahead.at(-1)!.catch(() => {})
        at += length
      }
      yield (await ahead.shift()!).bytes
    }
  }

  private async fetch(name: string, position: number, length: number): Promise<ReadRange> {
    const range = await this.store.read(this.prefix + name, position, length)
    if (range === null) throw new MissingObject(this.pathOf(name))
    return range
  }

  /** Returns null if the object does not exist. */
  async readWhole(name: string): Promise<Buffer | null> {
    const chunks: Buffer[] = []
    try {
      for await (const chunk of this.read(name)) chunks.push(chunk)
    } catch (error) {
      if (error instanceof MissingObject) return null
      throw error
    }
    return Buffer.concat(chunks)
  }

  /** The lengths are those that the store has, which include what encryption adds. */
  list(): Promise<Listing> {
    return this.store.list(this.prefix.slice(0, -1))
  }

  async names(): Promise<string[]> {
    return (await this.list()).objects.map(({ name }) => name)
  }

  remove(names: readonly string[]): Promise<void> {
    return this.store.remove(names.map(name => this.prefix + name))
  }

  /** Shares an object of another folder without copying it. Returns false if that is not possible. */
  async link(name: string, from: Storage): Promise<boolean> {
    if (this.store.link === undefined || from.store.link === undefined) return false
    // An object under an earlier key would make the new folder depend on that key.
    const start = await from.store.read(from.prefix + name, 0, 16)
    if (start === null || keyIdOf(start.bytes) !== (this.keys.current?.id ?? null)) return false
    return await this.store.link(this.prefix + name, from.pathOf(name))
  }

  /** Throws StorageError unless the store accepts objects, and rejects a write that would replace one. Every fence depends on that. */
  async probe(): Promise<void> {
    const name = `probe-${randomBytes(8).toString('hex')}`
    const create = () => this.create(name, Buffer.from(name))
    const unsupported = (verb: string) =>
      new StorageError(
        this.path,
        'Unsupported',
        `the store ${verb} "If-None-Match: *", so one writer could overwrite the backups of another; use a store that has conditional writes`,
      )
    await create().catch((error: unknown) => {
      throw error instanceof StorageError && error.reason === 'NotImplemented'
        ? unsupported('rejects')
        : error
    })
    // A bucket may forbid deletions. Pruning reports that.
    const isReplaced = await create().finally(() => this.remove([name]).catch(() => {}))
    if (isReplaced) throw unsupported('ignores')
  }
}

export const directoryStorage = (path: string, keys = noKeys) => new Storage(new DirectoryStore(path), keys)

export interface OpenOptions extends BucketOptions, DirectoryOptions {
  readonly keys: Keys
}

/** Loading the AWS SDK blocks the thread for about 0.4 s, which a process that serves requests must spend beforehand. */
export async function loadAdapterFor(location: string): Promise<void> {
  if (bucketAt(location) !== null) await import('./bucket.ts')
}

/** Opens a path or `s3://BUCKET/PREFIX` without contacting it. Throws BACKUP for an invalid location. */
export async function openStorage(location: string, options: OpenOptions): Promise<Storage> {
  const address = bucketAt(location)
  if (address === null) return new Storage(new DirectoryStore(location, options), options.keys)
  const { BucketStore } = await import('./bucket.ts')
  return new Storage(new BucketStore(address, options), options.keys)
}
