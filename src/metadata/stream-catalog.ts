/**
 * The rows of the stream catalog. Below feature level 6 it is one row, which every change rewrites. The first change at that
 * level divides it into pages by the hash of the name, so that a change costs about the same with 20,000 streams as with 100.
 *
 *   streams          all streams, until the catalog has pages
 *   streams:index    the totals, and the version of each page
 *   streams:<page>   the streams of one page
 */

import { featureLevels } from '../feature-levels.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { type Bytes, equalBytes, fromUtf8, toUtf8 } from '../lib/bytes.ts'
import { crc32 } from '../lib/crc.ts'
import type { StreamRecord } from './metadata.ts'
import { load, store } from './rows.ts'

const pageCount = 256
const unpagedKey = fromUtf8('streams')
const indexKey = fromUtf8('streams:index')
const pageKey = (page: number) => fromUtf8(`streams:${page}`)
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

  constructor(keyspace: Keyspace) {
    this.keyspace = keyspace
    this.index = load(keyspace, indexKey)
  }

  /**
   * Whether the next write goes to a page. A new leader can still propose an entry of a lower level after the catalog has
   * been divided, so the level alone does not decide.
   */
  get isPaged(): boolean {
    return this.index !== undefined || this.keyspace.level >= featureLevels.pagedCatalog
  }

  get totals(): CatalogTotals {
    return this.index ?? totalsOf(this.row(unpagedKey))
  }

  find(name: string): StreamRecord | undefined {
    const key = this.index === undefined ? unpagedKey : pageKey(pageOf(name))
    return this.row(key).find(each => each.name === name)
  }

  all(): StreamRecord[] {
    return this.index?.versions.flatMap((_, page) => this.row(pageKey(page))) ?? this.row(unpagedKey)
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

  private update(name: string, change: (streams: StreamRecord[]) => StreamRecord[]): void {
    if (!this.isPaged) {
      store(this.keyspace, unpagedKey, change(this.row(unpagedKey)))
      return
    }
    const index = this.index ?? this.divide()
    const page = pageOf(name)
    const before = this.row(pageKey(page))
    const after = change(before)
    store(this.keyspace, pageKey(page), after)
    this.index = {
      streams: index.streams + after.length - before.length,
      partitions: index.partitions + totalsOf(after).partitions - totalsOf(before).partitions,
      versions: index.versions.with(page, index.versions[page]! + 1),
    }
    store(this.keyspace, indexKey, this.index)
  }

  private divide(): IndexRow {
    const streams = this.row(unpagedKey)
    const pages = Array.from({ length: pageCount }, (): StreamRecord[] => [])
    for (const stream of streams) pages[pageOf(stream.name)]!.push(stream)
    for (const [page, held] of pages.entries()) if (held.length > 0) store(this.keyspace, pageKey(page), held)
    this.keyspace.deleteKey(unpagedKey)
    return { ...totalsOf(streams), versions: pages.map(held => Math.min(held.length, 1)) }
  }

  private row(key: Bytes): StreamRecord[] {
    return load(this.keyspace, key) ?? []
  }
}

function totalsOf(streams: readonly StreamRecord[]): CatalogTotals {
  return { streams: streams.length, partitions: streams.reduce((sum, each) => sum + each.partitions, 0) }
}

/** Builds a node's copy of the catalog. It parses only the pages that changed, and returns the same map if none did. */
export class StreamCatalogReader {
  private streams: ReadonlyMap<string, StreamRecord> = new Map()
  /** The index, or the only row, from which `streams` was built. */
  private source: Bytes = new Uint8Array(0)
  private readonly pages = new Map<number, { readonly version: number; readonly streams: StreamRecord[] }>()

  read(get: (key: Bytes) => Bytes | undefined): ReadonlyMap<string, StreamRecord> {
    const index = get(indexKey)
    const source = index ?? get(unpagedKey)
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
        this.pages.set(page, { version, streams: parse(get(pageKey(page))) })
      return this.pages.get(page)!.streams
    })
  }
}

const parse = (row: Bytes | undefined): StreamRecord[] => (row === undefined ? [] : JSON.parse(toUtf8(row)))
