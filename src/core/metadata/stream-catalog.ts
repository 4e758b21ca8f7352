/**
 * The rows of the stream catalog. Below feature level 6 it is one row, which every change rewrites. The first change at that
 * level divides it into pages by the hash of the name, so that a change costs about the same with 20,000 streams as with 100.
 *
 *   streams          all streams, until the catalog has pages
 *   streams:index    the totals, and the version of each page
 *   streams:<page>   the streams of one page
 *
 * Staged streams (staged-streams.ts) are in a second catalog, whose rows start with `staged` instead.
 */

import { RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import { type Bytes, equalBytes, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { crc32 } from '../../base/lib/crc.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { StreamRecord } from './metadata.ts'
import { load, store } from './rows.ts'

const pageCount = 256
type CatalogName = 'streams' | 'staged'
const keysOf = (catalog: CatalogName) => ({
  unpaged: fromUtf8(catalog),
  index: fromUtf8(`${catalog}:index`),
  page: (page: number) => fromUtf8(`${catalog}:${page}`),
})
const pageOf = (name: string) => crc32(fromUtf8(name)) % pageCount

export interface CatalogTotals {
  readonly streams: number
  readonly partitions: number
}

interface IndexRow extends CatalogTotals {
  /** The number of writes to each page. A page with 0 has no row. */
  readonly versions: readonly number[]
}

/** The catalog, as one metadata command sees it. */
export class StreamCatalog {
  private readonly keyspace: Keyspace
  private index: IndexRow | undefined
  private readonly keys: ReturnType<typeof keysOf>

  constructor(keyspace: Keyspace, name: CatalogName = 'streams') {
    this.keys = keysOf(name)
    this.keyspace = keyspace
    this.index = load(keyspace, this.keys.index)
  }

  /**
   * Whether the next write goes to a page. A new leader can still propose an entry of a lower level after the catalog has
   * been divided, so the level alone does not decide.
   */
  get isPaged(): boolean {
    return this.index !== undefined || this.keyspace.level >= featureLevels.pagedCatalog
  }

  get totals(): CatalogTotals {
    return this.index ?? totalsOf(this.row(this.keys.unpaged))
  }

  find(name: string): StreamRecord | undefined {
    const key = this.index === undefined ? this.keys.unpaged : this.keys.page(pageOf(name))
    return this.row(key).find(each => each.name === name)
  }

  all(): StreamRecord[] {
    return (
      this.index?.versions.flatMap((_, page) => this.row(this.keys.page(page))) ?? this.row(this.keys.unpaged)
    )
  }

  /** Adds a stream, or replaces the one with its name. */
  put(stream: StreamRecord): void {
    this.update(stream.name, streams => {
      const at = streams.findIndex(each => each.name === stream.name)
      return at === -1 ? [...streams, stream] : streams.with(at, stream)
    })
  }

  remove(name: string): void {
    this.update(name, streams => streams.filter(each => each.name !== name))
  }

  clear(): void {
    if (this.index === undefined || this.index.streams === 0) return
    for (const page of this.index.versions.keys()) this.keyspace.deleteKey(this.keys.page(page))
    // The versions must not start over, because readers would keep their copies of the pages.
    this.index = { streams: 0, partitions: 0, versions: this.index.versions.map(version => version + 1) }
    store(this.keyspace, this.keys.index, this.index)
  }

  private update(name: string, change: (streams: StreamRecord[]) => StreamRecord[]): void {
    if (!this.isPaged) {
      store(this.keyspace, this.keys.unpaged, change(this.row(this.keys.unpaged)))
      return
    }
    const index = this.index ?? this.divide()
    const page = pageOf(name)
    const before = this.row(this.keys.page(page))
    const after = change(before)
    store(this.keyspace, this.keys.page(page), after)
    this.index = {
      streams: index.streams + after.length - before.length,
      partitions: index.partitions + totalsOf(after).partitions - totalsOf(before).partitions,
      versions: index.versions.with(page, index.versions[page]! + 1),
    }
    store(this.keyspace, this.keys.index, this.index)
  }

  private divide(): IndexRow {
    const streams = this.row(this.keys.unpaged)
    const pages = Array.from({ length: pageCount }, (): StreamRecord[] => [])
    for (const stream of streams) pages[pageOf(stream.name)]!.push(stream)
    for (const [page, held] of pages.entries())
      if (held.length > 0) store(this.keyspace, this.keys.page(page), held)
    this.keyspace.deleteKey(this.keys.unpaged)
    return { ...totalsOf(streams), versions: pages.map(held => Math.min(held.length, 1)) }
  }

  private row(key: Bytes): StreamRecord[] {
    return load(this.keyspace, key) ?? []
  }
}

/** Throws STREAM_RESTORING. */
export function rejectIfStaged(keyspace: Keyspace, name: string): void {
  if (new StreamCatalog(keyspace, 'staged').find(name) !== undefined)
    throw new RoundhouseError('STREAM_RESTORING', { stream: name })
}

export function totalsOf(streams: readonly StreamRecord[]): CatalogTotals {
  return { streams: streams.length, partitions: streams.reduce((sum, each) => sum + each.partitions, 0) }
}

/** Builds a node's copy of the catalog. It parses only the pages that changed, and returns the same map if none did. */
export class StreamCatalogReader {
  private streams: ReadonlyMap<string, StreamRecord> = new Map()
  /** The index, or the only row, from which `streams` was built. */
  private source: Bytes = new Uint8Array(0)
  private readonly pages = new Map<number, { readonly version: number; readonly streams: StreamRecord[] }>()
  private readonly keys: ReturnType<typeof keysOf>

  constructor(name: CatalogName = 'streams') {
    this.keys = keysOf(name)
  }

  read(get: (key: Bytes) => Bytes | undefined): ReadonlyMap<string, StreamRecord> {
    const index = get(this.keys.index)
    const source = index ?? get(this.keys.unpaged)
    if (source === undefined || equalBytes(source, this.source)) return this.streams
    const parts = index === undefined ? [parse(source)] : this.readPages(JSON.parse(toUtf8(index)), get)
    const streams = new Map<string, StreamRecord>()
    for (const part of parts) for (const stream of part) streams.set(stream.name, stream)
    this.source = source
    this.streams = streams
    return streams
  }

  private readPages({ versions }: IndexRow, get: (key: Bytes) => Bytes | undefined): StreamRecord[][] {
    return versions.map((version, page) => {
      if (this.pages.get(page)?.version !== version)
        this.pages.set(page, { version, streams: parse(get(this.keys.page(page))) })
      return this.pages.get(page)!.streams
    })
  }
}

const parse = (row: Bytes | undefined): StreamRecord[] => (row === undefined ? [] : JSON.parse(toUtf8(row)))
