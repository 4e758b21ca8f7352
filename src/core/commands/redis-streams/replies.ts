/** The parts of the stream commands' nested replies, and their errors. */
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../../keyspace/keys.ts'
import { limits } from '../../keyspace/limits.ts'
import { type EntryId, idText } from '../../keyspace/redis-streams/ids.ts'
import { entryBytes } from '../../keyspace/redis-streams/items.ts'
import type { StreamEntry } from '../../keyspace/redis-streams/stream.ts'
import type { RedisValue } from '../redis/value.ts'

export const nothing: RedisValue = { kind: 'null' }
export const noArray: RedisValue = { kind: 'null-array' }
export const bulk = (value: Bytes): RedisValue => ({ kind: 'bulk', value })
export const text = (latin1: string): RedisValue => bulk(fromLatin1(latin1))
export const integer = (value: number | null): RedisValue =>
  value === null ? nothing : { kind: 'integer', value }
export const array = (items: readonly RedisValue[]): RedisValue => ({ kind: 'array', items })
export const idValue = (id: EntryId): RedisValue => text(idText(id))

export function map(fields: Readonly<Record<string, RedisValue>>): RedisValue {
  return { kind: 'map', items: Object.entries(fields).flatMap(([name, value]) => [text(name), value]) }
}

export function entryValue({ id, fields }: StreamEntry): RedisValue {
  return array([idValue(id), array(fields.map(bulk))])
}

/** One shard's part of a page. The rest of `limits.pageBytesMax` is for the parts before it. */
export const shardPageBytesMax = 2 * 1024 * 1024

/** The remaining capacity of a reply, in items and in bytes. Any one entry fits into an empty reply. */
export class ReplySpace {
  private items: number
  private bytes: number
  private parts: number = limits.replyElementsMax
  private readonly bytesMax: number
  private readonly pageBytes: number | null

  /** After the first item, a page takes only items that keep it within `pageBytes`. */
  constructor(itemsMax: number, bytesMax: number = limits.replyBytesMax, pageBytes: number | null = null) {
    this.pageBytes = pageBytes
    this.bytes = this.bytesMax = bytesMax
    this.items = itemsMax
  }

  /** For a command that continues where its last reply ended, and can therefore return less than was requested. */
  static ofPage({ level }: Keys): ReplySpace {
    const pageBytes = level < featureLevels.smallPages ? limits.replyBytesMax : shardPageBytesMax
    return new ReplySpace(limits.streamPageMax, limits.replyBytesMax, pageBytes)
  }

  static ofWhole(keys: Keys): ReplySpace {
    return new ReplySpace(keys.limits.rowsVisitedMax)
  }

  /** Like `ofWhole`, for a command that only reads. */
  static ofRead({ limits }: Keys): ReplySpace {
    return new ReplySpace(limits.rowsVisitedMax, limits.replyBytesMax)
  }

  /** Reserves space for one item with these byte strings. Returns false if it does not fit. */
  take(parts: readonly Bytes[], extraBytes = 0): boolean {
    const bytes = entryBytes(parts) + extraBytes
    if (this.items === 0 || bytes > this.bytes || parts.length > this.parts) return false
    const usedBytes = this.bytesMax - this.bytes
    if (this.pageBytes !== null && usedBytes > 0 && usedBytes + bytes > this.pageBytes) return false
    this.parts -= parts.length
    this.items--
    this.bytes -= bytes
    return true
  }

  /** Throws REPLY_TOO_LARGE. */
  require(parts: readonly Bytes[], extraBytes = 0): void {
    if (!this.take(parts, extraBytes)) rejectReplySize(this.bytesMax)
  }

  /** Like `take` for a page, and like `require` for any other reply. */
  admit(parts: readonly Bytes[], extraBytes = 0): boolean {
    if (this.pageBytes !== null) return this.take(parts, extraBytes)
    this.require(parts, extraBytes)
    return true
  }

  /** Throws REPLY_TOO_LARGE. */
  entry(entry: StreamEntry): RedisValue {
    this.require(entry.fields)
    return entryValue(entry)
  }
}

export function rejectReplySize(max: number): never {
  throw new RoundhouseError('REPLY_TOO_LARGE', { max, hint: 'request fewer items at once' })
}

export function rejectState(words: string): never {
  throw new RoundhouseError('STREAM_KEY_STATE', { words })
}

export function rejectNoGroup(words: string): never {
  throw new RoundhouseError('NO_STREAM_KEY_GROUP', { words })
}
