import { databaseCount } from '../../../base/api/databases.ts'
import type { Change, ChangeRing, Target } from '../../../core/keyspace/watch/changes.ts'

/**
 * WATCH.READ asks a node that has a replica of a shard for the changes after an entry. With `waitMs`, the node responds when
 * a change matches or the time is up.
 */
export interface ChangesRequest {
  readonly shard: number
  /** The index of an entry, or -1 to request only the replica's position. */
  readonly after: number
  readonly target: Target
  readonly bytesMax: number
  readonly waitMs: number
  /**
   * The caller mirrors the ring, and understands `gaps`. The replica keeps the changes after `after` for it (retention.ts). With a
   * `bytesMax` of 0, the request does only that.
   */
  readonly isMirror?: boolean
}

export interface ChangesResponse {
  /** The replica retains the changes after this index. If it is greater than `after`, nothing was read. */
  readonly start: number
  /** The replica's last applied entry. */
  readonly end: number
  readonly changes: readonly Change[]
  /** `changes` is complete up to this index. */
  readonly upTo: number
  /** For a mirror that has yet to pass a gap: the index of the latest one in each database. They may lie after `upTo`. */
  readonly gaps?: readonly number[]
}

/** `end` is the last applied entry of the ring's replica. */
export function responseOf(ring: ChangeRing, end: number, request: ChangesRequest): ChangesResponse {
  const { after, target, bytesMax, isMirror = false } = request
  if (after < 0) return { start: end, end, changes: [], upTo: end }
  // Any other caller could not tell that a response has passed a gap.
  const start = target.database === 'all' && !isMirror ? ring.start : ring.startOf(target)
  if (after < start || (isMirror && bytesMax === 0)) return { start, end, changes: [], upTo: after }
  const gaps = isMirror && ring.lastGap > after ? { gaps: ring.gaps } : {}
  return { start, end, ...ring.read(after, end, target, bytesMax), ...gaps }
}

/** A `ChangesResponse` as it is sent between nodes. */
export interface ChangesJson extends Omit<ChangesResponse, 'changes'> {
  readonly changes: readonly (Omit<Change, 'value'> & { readonly value?: string })[]
}

/**
 * Encodes keys and values in base64. A key has one character per byte, which JSON could expand to six bytes. All changes of
 * an entry, up to 4 MiB, go into one response, and that must fit in a message between nodes.
 */
export function writeResponse({ changes, ...rest }: ChangesResponse): ChangesJson {
  return {
    ...rest,
    changes: changes.map(({ key, value, ...change }) => ({
      ...change,
      key: Buffer.from(key, 'latin1').toString('base64'),
      ...(value === null ? {} : { value: Buffer.from(value).toString('base64') }),
    })),
  }
}

/** Returns null for a malformed response. */
export function readResponse({ start, end, upTo, changes, gaps }: ChangesJson): ChangesResponse | null {
  if (![start, end, upTo].every(Number.isSafeInteger) || !Array.isArray(changes)) return null
  if (gaps !== undefined && !(gaps.length <= databaseCount && gaps.every(Number.isSafeInteger))) return null
  return {
    ...(gaps === undefined ? {} : { gaps }),
    start,
    end,
    upTo,
    changes: (changes as ChangesJson['changes']).map(({ key, value, ...change }) => ({
      ...change,
      key: Buffer.from(key, 'base64').toString('latin1'),
      value: value === undefined ? null : Buffer.from(value, 'base64'),
    })),
  }
}
