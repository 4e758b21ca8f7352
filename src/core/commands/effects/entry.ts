/**
 * The entries that carry effects. After the two bytes that mark them (machine/envelope.ts):
 *
 * ```
 *  kind 1 byte · frees 1 byte · varint index · varint term · varint chunks before this entry, then by kind
 *    0 writes    varint timestamp · varint revision · varint count · each:
 *                  has session 1 byte · [16 bytes · varint sequence · varint acked below · sized result] · sized changes
 *    1 changes   whole items (changes.ts)
 *    2 result    a part of the result
 * ```
 * Kinds 1 and 2 are the *chunks* of one large write. They precede its entry of kind 0, which has the rest.
 */

import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import type { SessionUse } from '../../keyspace/sessions.ts'
import { batchHeaderBytes, isEffectsEntry, sessionIdBytes, writeEffectsHeader } from '../machine/envelope.ts'
import { ChangeReader } from './changes.ts'

/** The chunks of one write. Each takes a revision, so a write that may need chunks skips this many. */
export const chunksMax = 4_096

export interface Origin {
  /**
   * The last entry that was applied to the rows from which the effects were computed, plus the entries that have passed
   * since, and the term of that leader.
   */
  readonly index: number
  readonly term: number
  /** The effects add no data, so a replica accepts them on a full disk. */
  readonly isFreeing: boolean
}

export interface ComputedWrite {
  /** Null also if the result is not to be stored. */
  readonly session: SessionUse | null
  /** As the session stores it. Empty without a session. */
  readonly result: Bytes
  readonly changes: Bytes
}

export interface ComputedWrites {
  readonly timestampMs: number
  /** That of the first write. The others have the following ones. */
  readonly revision: number
  readonly writes: readonly ComputedWrite[]
}

export interface EntryHead extends Origin {
  readonly kind: (typeof kinds)[number]
  readonly chunks: number
  readonly body: Bytes
}

const kinds = ['writes', 'changes', 'result'] as const

/** Encodes effects as entries, one at a time, because they may be far more than a log accepts at once. */
export function* entriesOf(
  origin: Origin,
  computed: ComputedWrites,
  /** Null for writes that stay in one entry. */
  chunkBytesMin: number | null,
): Generator<Bytes, Bytes> {
  const bytes = computed.writes.reduce((sum, each) => sum + 48 + each.result.length + each.changes.length, 0)
  if (chunkBytesMin === null || bytes <= chunkBytesMin) return encodeWrites(origin, 0, computed, bytes)
  const { session, result, changes } = computed.writes[0]!
  // Only the last chunk of each kind is smaller than this.
  const chunkBytes = Math.max(chunkBytesMin, Math.ceil(bytes / (chunksMax - 2)))
  let chunks = 0
  const chunk = (kind: EntryHead['kind'], body: Bytes) => {
    const writer = startEntry(kind, origin, chunks++, body.length)
    writer.raw(body)
    return writer.finish()
  }
  for (const reader = new ChangeReader(changes); !reader.isAtEnd; )
    yield chunk('changes', reader.take(chunkBytes))
  let at = 0
  for (; result.length - at > chunkBytes; at += chunkBytes)
    yield chunk('result', result.subarray(at, at + chunkBytes))
  const rest = { session, result: result.subarray(at), changes: emptyBytes }
  return encodeWrites(origin, chunks, { ...computed, writes: [rest] }, 48 + rest.result.length)
}

/** Returns the entry for a position that is `count` entries later, because these have passed the job (passing.ts). */
export function withPassed(entry: Bytes, count: number): Bytes {
  if (count === 0) return entry
  const { kind, index, term, isFreeing, chunks, body } = readHead(entry)
  const writer = startEntry(kind, { index: index + count, term, isFreeing }, chunks, body.length)
  writer.raw(body)
  return writer.finish()
}

function startEntry(kind: EntryHead['kind'], origin: Origin, chunks: number, bodyBytes: number): ByteWriter {
  const writer = new ByteWriter(64 + bodyBytes)
  writeEffectsHeader(writer)
  writer.byte(kinds.indexOf(kind))
  writer.byte(Number(origin.isFreeing))
  writer.varint(origin.index)
  writer.varint(origin.term)
  writer.varint(chunks)
  return writer
}

function encodeWrites(origin: Origin, chunks: number, computed: ComputedWrites, bytes: number): Bytes {
  const writer = startEntry('writes', origin, chunks, bytes)
  writer.varint(computed.timestampMs)
  writer.varint(computed.revision)
  writer.varint(computed.writes.length)
  for (const { session, result, changes } of computed.writes) {
    writer.byte(session === null ? 0 : 1)
    if (session !== null) {
      writer.raw(session.id)
      writer.varint(session.sequence)
      writer.varint(session.ackedBelow)
      writer.sized(result)
    }
    writer.sized(changes)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function readHead(entry: Bytes): EntryHead {
  const reader = new ByteReader(entry, batchHeaderBytes)
  const kind = kinds[reader.byte()]
  if (kind === undefined) throw new Malformed('kind of effects')
  const isFreeing = readBoolean(reader)
  const [index, term, chunks] = [reader.varint(), reader.varint(), reader.varint()]
  return { kind, isFreeing, index, term, chunks, body: reader.raw(reader.remaining) }
}

/** Reads the body of an entry of kind `writes`. Throws Malformed. */
export function readWrites({ body, chunks }: EntryHead): ComputedWrites {
  const reader = new ByteReader(body)
  const [timestampMs, revision] = [reader.varint(), reader.varint()]
  const writes = new Array<ComputedWrite>(reader.count())
  if (writes.length === 0 || (chunks > 0 && writes.length > 1))
    throw new Malformed(`${writes.length} writes after ${chunks} chunks`)
  for (let i = 0; i < writes.length; i++) {
    const session = readBoolean(reader)
      ? { id: reader.raw(sessionIdBytes), sequence: reader.varint(), ackedBelow: reader.varint() }
      : null
    writes[i] = { session, result: session === null ? emptyBytes : reader.sized(), changes: reader.sized() }
  }
  reader.end()
  return { timestampMs, revision, writes }
}

function readBoolean(reader: ByteReader): boolean {
  const byte = reader.byte()
  if (byte > 1) throw new Malformed(`flag ${byte}`)
  return byte === 1
}

/** Whether applying the entry completes a large write. */
export function followsChunks(entry: Bytes): boolean {
  const head = headOf(entry)
  return head?.kind === 'writes' && head.chunks > 0
}

/** Returns null for any other entry, and for a damaged one, which is reported when it is applied. */
export function headOf(entry: Bytes): EntryHead | null {
  try {
    return isEffectsEntry(entry) ? readHead(entry) : null
  } catch (error) {
    if (error instanceof Malformed) return null
    throw error
  }
}
