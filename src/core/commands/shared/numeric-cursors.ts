/**
 * The scan cursors of Redis connections and of scripts. Both may convert a cursor to a double, of which Lua prints 14 digits.
 * A position (cursor.ts) is a name and does not fit, so the cursor is a fingerprint, which is the same on every node:
 *
 *     cursor = 10^13 + fingerprint(position) × shards + shard
 *
 * `shards` is the cluster's initial shard count, and `shard` is the position's shard under that count, so that a cursor keeps its meaning
 * when the shards double. For a scan within one shard, `shards` is 1 and `shard` is 0.
 *
 * To resolve a cursor, its user tries in turn:
 *
 * 1. the cache of its thread (`CursorCache.resolve`);
 * 2. the caches of all nodes (node/routing/scan-cursors.ts);
 * 3. the data: it searches the shard or collection for the name with that fingerprint (`CursorSearch.pages`);
 * 4. the start of the shard or collection, if that name has been deleted. This repeats names and omits none.
 *
 * Progress is lost only in step 4, and each such loss requires a deletion, so a scan ends even if no cache ever has its position.
 */
import { LRUCache } from 'lru-cache'
import { descendantsOf, type Sharding } from '../../../base/api/slot.ts'
import { type Bytes, equalBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { sha1Hex } from '../../../base/lib/digest.ts'
import { rowNameOfBytes } from '../../keyspace/rows/element-names.ts'
import type { Reply } from '../command.ts'
import { rejectionIn } from '../server/exec.ts'
import { readKeyCursor, scanEnd, writeElementCursor, writeKeyCursor } from './cursor.ts'

export const cursorLimits = {
  cacheBytesMax: 2 * 1024 * 1024,
  searchedNamesPerPage: 1_000,
  /** The positions that the main thread and a script thread pass to each other with a run. */
  sharedPositionsMax: 64,
}

export interface Scan {
  readonly command: 'SCAN' | 'HSCAN' | 'SSCAN' | 'ZSCAN'
  readonly database: number
  /** Null for SCAN. */
  readonly key: Bytes | null
}

/** A cursor that the thread does not know. */
export interface CursorSearch extends Scan {
  /** The cursor's key in the caches of all nodes. */
  readonly id: string
  /** Yields the arguments of each page, receives the reply of its shard (`shardOfPage`), and returns the position. */
  readonly pages: Generator<readonly Bytes[], Bytes, Reply>
}

/** Returns the position for the ID of a cursor, or null if no reachable node has it. */
export type RecallPosition = (id: string) => Promise<Bytes | null>

export type KnownPositions = readonly (readonly [id: string, position: string])[]

const cursorMin = 10 ** 13
const cursorCount = 9 * cursorMin
/** The first releases issued counters, which stay below this. Such a cursor restarts its scan. */
const counterEnd = 2 ** 32
const entryOverheadBytes = 160

/** The name is in upper case. */
export function isScan(name: string): name is Scan['command'] {
  return name === 'SCAN' || name === 'HSCAN' || name === 'SSCAN' || name === 'ZSCAN'
}

export function scanOf(command: Scan['command'], args: readonly Bytes[], database: number): Scan {
  return { command, database, key: command === 'SCAN' ? null : args[0]! }
}

/** The index of the cursor among the arguments. */
export const cursorIndexOf = (command: Scan['command']): number => (command === 'SCAN' ? 0 : 1)

/** Issues cursors and remembers the recent ones. The sharding matters only for SCAN in database 0. */
export class CursorCache {
  private bytesMax: number | undefined
  private positions: LRUCache<string, string> | null = null

  /** Forgets all positions. */
  reset(bytesMax?: number): void {
    this.bytesMax = bytesMax
    this.positions = null
  }

  issue(scan: Scan, { shardCount, shardEpoch }: Sharding, position: Bytes): number {
    if (equalBytes(position, scanEnd)) return 0
    const text = toLatin1(position)
    const { shard = 0, shardEpoch: since = 0 } = scan.key === null ? readKeyCursor(position) : {}
    // Never reassign a cursor that maps to another position, because that scan could skip ahead.
    for (let salt = 0; ; salt++) {
      const cursor = cursorOf(
        position,
        shard >> since,
        spansShards(scan) ? shardCount >> shardEpoch : 1,
        salt,
      )
      const id = idOf(scan, cursor)
      if ((this.get(id) ?? text) !== text) continue
      this.remember([[id, text]])
      return cursor
    }
  }

  /** Returns the cursor's position if that needs no request, and otherwise the search that finds it. */
  resolve(scan: Scan, { shardCount, shardEpoch }: Sharding, cursor: number): Bytes | CursorSearch {
    if (!Number.isSafeInteger(cursor) || cursor < counterEnd) return scanEnd
    const id = idOf(scan, cursor)
    const known = this.get(id)
    if (known !== null) return fromLatin1(known)
    const [shards, times] = spansShards(scan) ? [shardCount >> shardEpoch, shardEpoch] : [1, 0]
    const shard = cursor % shards
    const isWanted = (position: Bytes) => cursorOf(position, shard, shards) === cursor
    if (scan.key !== null) return { ...scan, id, pages: searchElements(scan.command, scan.key, isWanted) }
    for (let since = 0; since <= times; since++)
      for (const each of descendantsOf([shard], since)) {
        const start = writeKeyCursor({ shard: each, after: null, shardEpoch: since })
        if (isWanted(start)) return start
      }
    return { ...scan, id, pages: searchKeys(shard, times, isWanted) }
  }

  get(id: string): string | null {
    return this.positions?.get(id) ?? null
  }

  remember(known: KnownPositions): void {
    for (const [id, position] of known) {
      this.positions ??= new LRUCache({ maxSize: this.bytesMax ?? cursorLimits.cacheBytesMax })
      this.positions.set(id, position, { size: id.length + position.length + entryOverheadBytes })
    }
  }

  /** Returns the most recently used positions, with the newest last. */
  recent(): KnownPositions {
    const recent: (readonly [string, string])[] = []
    for (const [id, position] of this.positions?.entries() ?? [])
      if (recent.push([id, position]) >= cursorLimits.sharedPositionsMax) break
    return recent.reverse()
  }
}

export const threadCursors = new CursorCache()

/** The shard that must run a page of a search for a cursor of SCAN. */
export const shardOfPage = (args: readonly Bytes[]): number => readKeyCursor(args[0]!).shard

type IsWanted = (position: Bytes) => boolean

const countOption = () => ['COUNT', String(cursorLimits.searchedNamesPerPage)].map(fromLatin1)

const isPage = (reply: Reply): reply is Reply & { kind: 'list'; cursor: Bytes } =>
  reply.kind === 'list' && reply.cursor !== undefined && rejectionIn(reply) === undefined

/** Searches the descendants of an initial shard for the wanted position, which may be from any shard epoch. */
function* searchKeys(ancestor: number, shardEpoch: number, isWanted: IsWanted): CursorSearch['pages'] {
  for (const shard of descendantsOf([ancestor], shardEpoch))
    for (
      let at = writeKeyCursor({ shard, after: null });
      !equalBytes(at, scanEnd) && shardOfPage([at]) === shard;
    ) {
      const page = yield [at, ...countOption()]
      if (!isPage(page)) break
      for (const { key } of page.items)
        for (let since = shardEpoch; since >= 0; since--) {
          const position = writeKeyCursor({
            shard: shard >> (shardEpoch - since),
            after: key!,
            shardEpoch: since,
          })
          if (isWanted(position)) return position
        }
      at = page.cursor
    }
  return writeKeyCursor({ shard: ancestor, after: null })
}

function* searchElements(command: Scan['command'], key: Bytes, isWanted: IsWanted): CursorSearch['pages'] {
  const options = command === 'HSCAN' ? [...countOption(), fromLatin1('NOVALUES')] : countOption()
  for (let at = scanEnd; ; ) {
    const page = yield [key, at, ...options]
    if (!isPage(page)) return scanEnd
    for (const { key: name } of page.items) {
      const position = writeElementCursor(fromLatin1(rowNameOfBytes(name!)))
      if (isWanted(position)) return position
    }
    at = page.cursor
    if (equalBytes(at, scanEnd)) return scanEnd
  }
}

const spansShards = ({ key, database }: Scan) => key === null && database === 0

function cursorOf(position: Bytes, shard: number, shards: number, salt = 0): number {
  const hash = Number.parseInt(sha1Hex(position).slice(0, 13), 16) + salt
  return cursorMin + (hash % Math.floor(cursorCount / shards)) * shards + shard
}

/**
 * The key is part of the ID, so a cursor never reveals a name of another collection. The database is a character above 255, which
 * no key contains. Nodes exchange these IDs.
 */
function idOf({ database, key }: Scan, cursor: number): string {
  return `${cursor} ${database === 0 ? '' : String.fromCharCode(256 + database)}${key === null ? '' : toLatin1(key)}`
}
