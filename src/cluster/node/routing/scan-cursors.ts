/**
 * Numeric scan cursors for Redis clients, which parse a cursor as an integer, some of them as a double.
 *
 * A scan's position is a name (commands/shared/cursor.ts) and does not fit into 53 bits, so the cursor is a fingerprint:
 *
 *     cursor = 2^32 + fingerprint(key, position) × shards + shard        (HSCAN, SSCAN, ZSCAN: one shard, number 0)
 *
 * Every node computes the same cursor for the same position. To resolve one, a node tries in turn:
 *
 * 1. its cache of recent positions;
 * 2. the caches of the other nodes;
 * 3. the data: it searches the shard or collection for the name with that fingerprint;
 * 4. the start of the shard or collection, if that name has been deleted. This repeats names and omits none.
 *
 * The caches only save time. Progress is lost only in step 4, which takes a deletion each time, so a scan ends even if no
 * cache ever has its position. A fingerprint has 47 bits with 64 shards, and at least 41.
 */
import { LRUCache } from 'lru-cache'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { readKeyCursor, writeElementCursor, writeKeyCursor } from '../../../core/commands/shared/cursor.ts'
import { rowNameOfBytes } from '../../../core/keyspace/rows/element-names.ts'
import { callPeer } from '../peer-methods.ts'
import {
  type Call,
  type CallResult,
  type OtherNodes,
  plainCall,
  type Scan,
  type ScanCursorService,
} from '../ports.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from './context.ts'

export interface ScanCursorsOptions
  extends Pick<NodeContext, 'hash64' | 'shardCount' | 'timeoutMsMax'>,
    OtherNodes {
  readonly execute: (call: Call) => Promise<CallResult>
  readonly cacheBytesMax?: number | undefined
}

/** Earlier releases issued counters, which stay below this. Such a cursor restarts its scan. */
const cursorMin = 2 ** 32
const cursorCount = 2 ** 53 - cursorMin
const cacheBytesMax = 8 * 1024 * 1024
const cacheEntryOverheadBytes = 160
const peerTimeoutMs = 500
const searchPage = ['COUNT', '1000'].map(fromLatin1)
/** The position that starts a scan. In a reply, it marks the end. */
const start = '0'

export class ScanCursors implements ScanCursorService {
  private readonly options: ScanCursorsOptions
  /** Positions by `idOf`. */
  private readonly cache: LRUCache<string, string>

  constructor(options: ScanCursorsOptions) {
    this.options = options
    this.cache = new LRUCache({
      maxSize: options.cacheBytesMax ?? cacheBytesMax,
      sizeCalculation: (position, id) => position.length + id.length + cacheEntryOverheadBytes,
    })
  }

  encode(scan: Scan, position: Bytes): number {
    const text = toLatin1(position)
    if (text === start) return 0
    const shard = scan.command === 'SCAN' ? readKeyCursor(position).shard : 0
    // Never reassign a cursor that maps to another position, because that scan could skip ahead.
    for (let salt = 0; ; salt++) {
      const cursor = this.cursorOf(scan, shard, text, salt)
      const id = idOf(scan, cursor)
      if ((this.cache.get(id) ?? text) !== text) continue
      this.cache.set(id, text)
      return cursor
    }
  }

  known(scan: Scan, cursor: number): Bytes | null {
    if (!Number.isSafeInteger(cursor) || cursor < cursorMin) return fromLatin1(start)
    const { shard, first } = this.startOf(scan, cursor)
    const position = this.cursorOf(scan, shard, first) === cursor ? first : this.cached(idOf(scan, cursor))
    return position === null ? null : fromLatin1(position)
  }

  async decode(scan: Scan, cursor: number, signal: AbortSignal): Promise<Bytes> {
    const known = this.known(scan, cursor)
    if (known !== null) return known
    const { shard, first } = this.startOf(scan, cursor)
    const position =
      (await this.fromPeers(idOf(scan, cursor))) ?? (await this.search(scan, shard, first, cursor, signal))
    return fromLatin1(position ?? first)
  }

  /** The cursor's shard, and the first position in it. */
  private startOf(scan: Scan, cursor: number): { readonly shard: number; readonly first: string } {
    const shard = (cursor - cursorMin) % this.shardsOf(scan)
    return {
      shard,
      first: scan.command === 'SCAN' ? toLatin1(writeKeyCursor({ shard, after: null })) : start,
    }
  }

  cached(id: string): string | null {
    return this.cache.get(id) ?? null
  }

  private shardsOf({ command, database = 0 }: Scan): number {
    return command === 'SCAN' && database === 0 ? requireJoined(this.options.shardCount()) : 1
  }

  private cursorOf(scan: Scan, shard: number, position: string, salt = 0): number {
    const shards = this.shardsOf(scan)
    const hash = this.options.hash64(`${position} ${keyOf(scan)}`) + BigInt(salt)
    return cursorMin + Number(hash % BigInt(Math.floor(cursorCount / shards))) * shards + shard
  }

  /** Nodes that are unreachable, or that run an earlier release, count as not having the position. */
  private fromPeers(id: string): Promise<string | null> {
    const { peers, others } = this.options
    const lookups = others().map(async address => {
      const { position } = await callPeer(peers, address, 'SCAN.POSITION', { id }, peerTimeoutMs)
      return typeof position === 'string' ? position : Promise.reject(null)
    })
    return Promise.any(lookups).catch(() => null)
  }

  /** Reads page by page, so that it does not block other calls. */
  private async search(
    scan: Scan,
    shard: number,
    first: string,
    cursor: number,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { execute, timeoutMsMax } = this.options
    const isKeys = scan.command === 'SCAN'
    const options = scan.command === 'HSCAN' ? [...searchPage, fromLatin1('NOVALUES')] : searchPage
    for (let page = fromLatin1(first); ; ) {
      // The caller is gone, so the result does not matter.
      if (signal.aborted) return null
      const args = isKeys ? [page, ...options] : [scan.key, page, ...options]
      const { reply } = await execute({
        ...plainCall(scan.command, args, timeoutMsMax),
        shard: isKeys ? shard : null,
        database: scan.database,
      })
      assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
      for (const { key: name } of reply.items) {
        const position = toLatin1(
          isKeys
            ? writeKeyCursor({ shard, after: name! })
            : writeElementCursor(fromLatin1(rowNameOfBytes(name!))),
        )
        if (this.cursorOf(scan, shard, position) === cursor) return position
      }
      page = reply.cursor
      if (isKeys ? readKeyCursor(page).shard !== shard : toLatin1(page) === start) return null
    }
  }
}

/** The database is a character above 255, which no key contains. */
function keyOf(scan: Scan): string {
  const { database = 0 } = scan
  const key = scan.command === 'SCAN' ? '' : toLatin1(scan.key)
  return database === 0 ? key : String.fromCharCode(256 + database) + key
}

/** The key is part of the ID, so a cursor of one collection never resolves to a position in another. */
function idOf(scan: Scan, cursor: number): string {
  return `${cursor} ${keyOf(scan)}`
}
