/**
 * Scan cursors in scripts. A script may convert one to a number, of which Lua prints 14 digits, and may store it for a later
 * call on any node. A position (shared/cursor.ts) is a name and does not fit, so the cursor is a fingerprint:
 *
 *     cursor = 10^13 + fingerprint(position) × shards + shard
 *
 * Each thread remembers the recent positions. For any other cursor, it searches the shard or collection for the name. If that has
 * been deleted, the scan returns to the start of the shard or collection, which repeats names and omits none.
 *
 * Below feature level 10, a cursor is its position in decimal: a 1, and three digits for each byte. That is never 14 digits.
 */
import { LRUCache } from 'lru-cache'
import { type Bytes, equalBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { sha1Hex } from '../../../base/lib/digest.ts'
import { rowNameOfBytes } from '../../keyspace/rows/element-names.ts'
import type { Reply } from '../command.ts'
import { rejectionIn } from '../server/exec.ts'
import { readKeyCursor, scanEnd, writeElementCursor, writeKeyCursor } from '../shared/cursor.ts'

/** The position of the cursor among the arguments. */
export const cursorIndexes: ReadonlyMap<string, number> = new Map([
  ['SCAN', 0],
  ['HSCAN', 1],
  ['SSCAN', 1],
  ['ZSCAN', 1],
])

export const scriptCursorLimits = {
  cacheBytesMax: 2 * 1024 * 1024,
  searchedNamesPerPage: 1_000,
  /** The positions that the main thread and a script thread pass to each other with a run. */
  sharedPositionsMax: 64,
}

export interface ScriptScan {
  readonly command: string
  readonly database: number
  /** Null for SCAN. */
  readonly key: Bytes | null
  /** The shards that the scan goes through. */
  readonly shardCount: number
}

export interface CursorSearch extends ScriptScan {
  readonly id: string
  /** For SCAN. */
  readonly shard: number
  /** Yields the arguments of each page, receives one shard's reply, and returns the position. */
  readonly pages: Generator<readonly Bytes[], Bytes, Reply>
}

export type KnownPositions = readonly (readonly [id: string, position: string])[]

const digitsMax = 8_192
const cursorMin = 10 ** 13
const cursorCount = 9 * cursorMin
const entryOverheadBytes = 160
let positions: LRUCache<string, string> | null = null

/** Anything but a cursor is left for the command to reject. Without `find`, so is a fingerprint. */
export function positionOf(
  cursor: Bytes,
  scan: ScriptScan,
  find: ((search: CursorSearch) => Bytes) | null,
): Bytes {
  const text = cursor.length > digitsMax ? '' : toLatin1(cursor)
  if (/^1(?:[01]\d\d)+$/.test(text)) return Uint8Array.from(text.slice(1).match(/.../g)!, Number)
  if (find === null || !/^[1-9]\d{13}$/.test(text)) return cursor
  const id = idOf(scan, text)
  const known = positions?.get(id)
  if (known !== undefined) return fromLatin1(known)
  const shard = (Number(text) - cursorMin) % scan.shardCount
  return find({ ...scan, id, shard, pages: search(scan, shard, text) })
}

export function withScriptCursor(page: Reply, scan: ScriptScan, isShort: boolean): Reply {
  if (page.kind !== 'list' || page.cursor === undefined || equalBytes(page.cursor, scanEnd)) return page
  if (!isShort) {
    const digits = Array.from(page.cursor, byte => String(byte).padStart(3, '0'))
    return { ...page, cursor: fromLatin1(`1${digits.join('')}`) }
  }
  const cursor = cursorOf(scan, scan.key === null ? readKeyCursor(page.cursor).shard : 0, page.cursor)
  rememberPositions([[idOf(scan, cursor), toLatin1(page.cursor)]])
  return { ...page, cursor: fromLatin1(cursor) }
}

export function rememberPositions(known: KnownPositions): void {
  for (const [id, position] of known) {
    positions ??= new LRUCache({ maxSize: scriptCursorLimits.cacheBytesMax })
    positions.set(id, position, { size: id.length + position.length + entryOverheadBytes })
  }
}

/** The most recent comes last. */
export function recentPositions(): KnownPositions {
  const recent: (readonly [string, string])[] = []
  for (const [id, position] of positions?.entries() ?? [])
    if (recent.push([id, position]) >= scriptCursorLimits.sharedPositionsMax) break
  return recent.reverse()
}

export function forgetPositions(): void {
  positions = null
}

function* search(scan: ScriptScan, shard: number, cursor: string): CursorSearch['pages'] {
  const { command, key } = scan
  const first = key === null ? writeKeyCursor({ shard, after: null }) : scanEnd
  if (cursorOf(scan, shard, first) === cursor) return first
  const options = ['COUNT', String(scriptCursorLimits.searchedNamesPerPage)].map(fromLatin1)
  if (command === 'HSCAN') options.push(fromLatin1('NOVALUES'))
  for (let at = first; ; ) {
    const page = yield key === null ? [at, ...options] : [key, at, ...options]
    if (page.kind !== 'list' || page.cursor === undefined || rejectionIn(page) !== undefined) return first
    for (const { key: name } of page.items) {
      const position =
        key === null
          ? writeKeyCursor({ shard, after: name! })
          : writeElementCursor(fromLatin1(rowNameOfBytes(name!)))
      if (cursorOf(scan, shard, position) === cursor) return position
    }
    at = page.cursor
    if (key === null ? readKeyCursor(at).shard !== shard : equalBytes(at, scanEnd)) return first
  }
}

function cursorOf({ shardCount }: ScriptScan, shard: number, position: Bytes): string {
  const hash = Number.parseInt(sha1Hex(position).slice(0, 13), 16)
  return String(cursorMin + (hash % Math.floor(cursorCount / shardCount)) * shardCount + shard)
}

function idOf({ database, key }: ScriptScan, cursor: string): string {
  return `${cursor} ${database} ${key === null ? '' : toLatin1(key)}`
}
