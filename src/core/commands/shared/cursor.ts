import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { rejectCursor } from './errors.ts'

/**
 * A cursor is the position of a scan as text. It holds a name and refers to no state on a node. Rows are ordered by name,
 * so a cursor stays valid when nodes join, leave or restart, and when the shards double (scan-doubling.ts).
 *
 * ```
 *   0               the start; in a reply, the end
 *   12.             SCAN: at the start of shard 12
 *   12.dXNlcjox     SCAN: in shard 12, after the key user:1       (base64url of its bytes, without padding)
 *   2:12.dXNlcjox   SCAN: the same, with shard 12 as it was after two doublings
 *   .Zmll           HSCAN, SSCAN, ZSCAN: after the element fie
 * ```
 */
export const scanEnd: Bytes = fromLatin1('0')

export interface KeyCursor {
  readonly shard: number
  /** null means the start of the shard. */
  readonly after: Bytes | null
  /** The shard epoch to which `shard` refers. Absent: 0. */
  readonly shardEpoch?: number
}

export function writeKeyCursor({ shard, after, shardEpoch = 0 }: KeyCursor): Bytes {
  return fromLatin1(
    `${shardEpoch === 0 ? '' : `${shardEpoch}:`}${shard}.${after === null ? '' : base64url(after)}`,
  )
}

/** Throws INVALID_ARGUMENT. */
export function readKeyCursor(text: Bytes): KeyCursor {
  const chars = toLatin1(text)
  if (chars === '0') return { shard: 0, after: null }
  const [, shardEpoch, shard, name] =
    /^(?:([1-9]|1[0-2]):)?(0|[1-9][0-9]{0,4})\.([A-Za-z0-9_-]*)$/.exec(chars) ?? rejectCursor(text)
  const cursor = { shard: Number(shard), after: name === '' ? null : fromBase64url(name!, text) }
  return shardEpoch === undefined ? cursor : { ...cursor, shardEpoch: Number(shardEpoch) }
}

export function writeElementCursor(after: Bytes): Bytes {
  return fromLatin1(`.${base64url(after)}`)
}

/** Returns null for the start. Throws INVALID_ARGUMENT. */
export function readElementCursor(text: Bytes): Bytes | null {
  const chars = toLatin1(text)
  if (chars === '0') return null
  const [, name] = /^\.([A-Za-z0-9_-]*)$/.exec(chars) ?? rejectCursor(text)
  return fromBase64url(name!, text)
}

function base64url(bytes: Bytes): string {
  return btoa(toLatin1(bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')
}

/** Accepts only what `base64url` produces, so that each name has exactly one encoding. */
function fromBase64url(text: string, cursor: Bytes): Bytes {
  if (text.length % 4 === 1) rejectCursor(cursor)
  const bytes = fromLatin1(atob(text.replaceAll('-', '+').replaceAll('_', '/')))
  return base64url(bytes) === text ? bytes : rejectCursor(cursor)
}
