/**
 * Committed entries on their way from the journal to an archive (archive/archiver.ts), which stores them in the same encoding.
 * A cluster of n shards has the *logs* 0 to n, of which the last is that of the meta shard. A doubling ends the log of each shard,
 * and both of its children continue from its last entry.
 *
 * ```
 *  excerpt    varint log · varint last index · varint last term · varint clock · sized entries
 *  entries  nothing, or varint first index · each: varint term · kind 1 byte (1: a change of members) · sized data
 * ```
 */

import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { extended } from '../../../base/lib/extended.ts'
import { headOf, readWrites } from '../../../core/commands/effects/entry.ts'
import { decodeEntry, isEffectsEntry, isImageEntry } from '../../../core/commands/machine/envelope.ts'
import { decodeImageEntry } from '../../../core/commands/machine/image-entry.ts'
import type { Image } from '../../../core/keyspace/rows/image.ts'
import { fingerprintOf } from '../../../core/raft/fingerprint.ts'
import type { Entry } from '../../../core/raft/types.ts'

/** The last entry of a log that an archive has. The index is 0 while the archive has no place in the log yet. */
export interface LogPosition {
  readonly index: number
  readonly term: number
  /**
   * A node that goes back to an old volume writes other entries at the same indexes and terms, so a writer also gives the entry's
   * fingerprint and the `clockMs` of its excerpt. Either is 0 or absent if it is not known.
   */
  readonly fingerprint?: number
  readonly clockMs?: number
}

/** The same positions for a cluster that has doubled until it has `logCount` logs. Each shard has that of its ancestor. */
export const inherited = <Position>(positions: readonly Position[], logCount: number): Position[] =>
  Array.from(
    { length: logCount },
    (_, log) => positions[Math.floor((log * (positions.length - 1)) / (logCount - 1))]!,
  )

/** Consecutive entries of one log. */
export interface Excerpt {
  readonly log: number
  readonly last: LogPosition
  /** No entry has a later timestamp. */
  readonly clockMs: number
  readonly entries: Bytes
}

/**
 * `current`: the excerpt ends with the last applied entry. `more`: others follow. `image`: its only entry needs an image, which the
 * node has. `missing`: no node that has responded has the next entry. `lost`: no node has it. `diverged`: the log has another
 * history. `split`: the position is the last entry of a shard that has split.
 */
const states = ['current', 'more', 'image', 'missing', 'lost', 'diverged', 'split'] as const

/** A node's response for one log. */
export interface ReadExcerpt extends Excerpt {
  readonly node: string
  readonly state: (typeof states)[number]
  /** Every write to the shard that was acknowledged by this time is at `last` or before it. 0 if that is not known. */
  readonly throughMs: number
}

export function packEntries(entries: readonly Entry[]): Bytes {
  if (entries.length === 0) return emptyBytes
  const writer = new ByteWriter(entries.reduce((sum, { data }) => sum + data.length + 12, 8))
  writer.varint(entries[0]!.index)
  for (const { term, kind, data } of entries) {
    writer.varint(term)
    writer.byte(kind === 'normal' ? 0 : 1)
    // The state machine never sees a change of members, so only its position matters.
    writer.sized(kind === 'normal' ? data : emptyBytes)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function entriesOf({ entries: bytes, last }: Excerpt): Entry[] {
  const entries: Entry[] = []
  if (bytes.length === 0) return entries
  const reader = new ByteReader(bytes)
  for (let index = reader.varint(); !reader.isAtEnd; index++) {
    const [term, kind] = [reader.varint(), reader.byte()]
    if (kind > 1) throw new Malformed(`entry kind ${kind}`)
    entries.push({ index, term, kind: kind === 0 ? 'normal' : 'confChange', data: reader.sized() })
  }
  if (entries.at(-1)?.index !== last.index)
    throw new Malformed(`an excerpt does not end at entry ${last.index}`)
  return entries
}

/** The position of an archive that has stored the excerpt. Throws Malformed. */
export function positionAfter(excerpt: Excerpt): LogPosition {
  const { last, clockMs } = excerpt
  const data = entriesOf(excerpt).at(-1)?.data ?? emptyBytes
  return {
    index: last.index,
    term: last.term,
    clockMs,
    fingerprint: data.length === 0 ? 0 : fingerprintOf(data),
  }
}

export function writeExcerpt(writer: ByteWriter, { log, last, clockMs, entries }: Excerpt): void {
  for (const number of [log, last.index, last.term, clockMs]) writer.varint(number)
  writer.sized(entries)
}

/** Throws Malformed. */
export function readExcerpt(reader: ByteReader): Excerpt {
  const [log, index, term, clockMs] = [reader.varint(), reader.varint(), reader.varint(), reader.varint()]
  return { log, last: { index, term }, clockMs, entries: reader.sized() }
}

export const bytesOfExcerpts = (excerpts: readonly Excerpt[]) =>
  excerpts.reduce((sum, { entries }) => sum + entries.length + 64, 0)

export function encodeExcerpts(excerpts: readonly ReadExcerpt[]): Bytes {
  const writer = new ByteWriter(bytesOfExcerpts(excerpts))
  for (const excerpt of excerpts) {
    writeExcerpt(writer, excerpt)
    writer.sized(fromUtf8(excerpt.node))
    writer.byte(states.indexOf(excerpt.state))
    writer.varint(excerpt.throughMs)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeExcerpts(bytes: Bytes): ReadExcerpt[] {
  const excerpts: ReadExcerpt[] = []
  for (const reader = new ByteReader(bytes); !reader.isAtEnd; ) {
    const [excerpt, node, state] = [readExcerpt(reader), toUtf8(reader.sized()), states[reader.byte()]]
    if (state === undefined) throw new Malformed('unknown state of an excerpt')
    excerpts.push(extended(excerpt, { node, state, throughMs: reader.varint() }))
  }
  return excerpts
}

/** The latest timestamp in an entry, or 0 if it has none. Throws UNSUPPORTED_ENTRY, CORRUPT or Malformed. */
export function timestampOf({ kind, data }: Entry): number {
  if (kind !== 'normal' || data.length === 0) return 0
  if (isImageEntry(data)) return decodeImageEntry(data).timestampMs
  if (!isEffectsEntry(data))
    return decodeEntry(data).reduce((latestMs, { timestampMs }) => Math.max(latestMs, timestampMs), 0)
  const head = headOf(data)
  return head?.kind === 'writes' ? readWrites(head).timestampMs : 0
}

export function imageOf({ kind, data }: Entry): Image | null {
  return kind === 'normal' && isImageEntry(data) ? decodeImageEntry(data).image : null
}
