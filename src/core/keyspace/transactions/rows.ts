import { Arena } from '../../../base/lib/arena.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf, prefixes, readCount, systemRows } from '../rows/rows.ts'

/**
 * The rows of transactions across shards (commands/transactions/participant.ts has the protocol).
 *
 * ```
 *  't' id(16)      a prepared piece: varint primary shard · varint revision · varint step · locks · sized writes · [shards] · [withdrawal(1)]
 *  'u' id(16)      the outcome: committed(1) · varint count · each: varint shard · varint revision
 *  'c' transacted  the revision of the last entry that applied a piece with writes (8)
 *
 *  locks           varint count · each: exclusive(1) · sized key
 *  shards          only in step 2 (from level 14): varint count · each: varint shard
 *  withdrawal      only in step 2 (from level 15): one of `withdrawals` other than 0
 * ```
 *
 * An ID is a latin1 string of 16 characters. It starts with the transaction's deadline in ms since 1970 (six bytes,
 * big-endian), so outcomes are ordered by the time at which they may be removed.
 */
export const transactionIdBytes = 16

/** Maps each key to whether its lock is exclusive. */
export type KeyLocks = ReadonlyMap<string, boolean>

export type Lock = readonly [key: string, isExclusive: boolean]

export const noLocks: KeyLocks = new Map()

/** Holds the requests, prepared pieces and dry runs of all shards, which become garbage within milliseconds. */
export const transactionArena = new Arena()

/** A transaction may first lock keys, and then replace that row with its piece. */
export const pieceSteps = {
  locks: 0,
  /** The piece awaits a COMMIT at the primary shard. */
  piece: 1,
  /** The transaction has committed as soon as each of its shards has such a piece. */
  parallel: 2,
} as const

/** Whether the coordinator of a parallel commit can still abort it at the shard of a piece, without the primary shard. */
export const withdrawals = {
  none: 0,
  open: 1,
  /** Recovery has counted the piece, and may therefore commit the transaction. */
  closed: 2,
} as const

export const noShards: readonly number[] = []

export interface PreparedPiece {
  /** The shard that decides the outcome. */
  readonly primaryShard: number
  /** The revision of the entry that prepared the piece. It tells the piece from a late duplicate. */
  readonly revision: number
  /** One of `pieceSteps`. */
  readonly step: number
  /** At the primary shard of a parallel commit, the other shards with pieces. Otherwise empty. */
  readonly shards: readonly number[]
  /** One of `withdrawals`. */
  readonly withdrawal: number
  readonly locks: KeyLocks
  /** The encoded operations that a commit applies (commands/transactions/piece.ts). Empty if there are none. */
  readonly writes: Bytes
}

/** Maps each participating shard to the revision of its prepared piece. */
export type Participants = ReadonlyMap<number, number>

export interface Outcome {
  readonly isCommitted: boolean
  readonly participants: Participants
}

export function deadlineOf(id: string): number {
  let ms = 0
  for (let i = 0; i < 6; i++) ms = ms * 256 + id.charCodeAt(i)
  return ms
}

export function encodePrepared({
  primaryShard,
  revision,
  step,
  shards = noShards,
  withdrawal = withdrawals.none,
  locks,
  writes,
}: Omit<PreparedPiece, 'shards' | 'withdrawal'> & Partial<PreparedPiece>): Bytes {
  const writer = new ByteWriter()
  writer.varint(primaryShard)
  writer.varint(revision)
  writer.varint(step)
  writeLocks(writer, locks)
  writer.sized(writes)
  if (step === pieceSteps.parallel) writeShards(writer, shards)
  if (withdrawal !== withdrawals.none) writer.byte(withdrawal)
  return writer.finish(transactionArena)
}

export function decodePrepared(bytes: Bytes): PreparedPiece {
  const reader = new ByteReader(bytes)
  return {
    primaryShard: reader.varint(),
    revision: reader.varint(),
    step: reader.varint(),
    locks: readLocks(reader),
    writes: reader.sized(),
    shards: reader.isAtEnd ? noShards : readShards(reader),
    withdrawal: reader.isAtEnd ? withdrawals.none : reader.byte(),
  }
}

/** Decodes all of a piece but its locks. */
export function withoutLocks(prepared: Bytes): Omit<PreparedPiece, 'locks'> {
  const reader = new ByteReader(prepared)
  const [primaryShard, revision, step] = [reader.varint(), reader.varint(), reader.varint()]
  for (let left = reader.count(); left > 0; left--) {
    reader.byte()
    reader.skip(reader.varint())
  }
  const writes = reader.sized()
  const shards = reader.isAtEnd ? noShards : readShards(reader)
  const withdrawal = reader.isAtEnd ? withdrawals.none : reader.byte()
  return { primaryShard, revision, step, writes, shards, withdrawal }
}

/** Decodes the locks of a piece one by one. */
export function* locksIn(prepared: Bytes): Generator<Lock> {
  const reader = new ByteReader(prepared)
  for (let field = 0; field < 3; field++) reader.varint()
  for (let left = reader.count(); left > 0; left--) {
    const isExclusive = reader.byte() !== 0
    yield [reader.latin1(reader.varint()), isExclusive]
  }
}

export function writeLocks(writer: ByteWriter, locks: KeyLocks): void {
  writer.varint(locks.size)
  locks.forEach((isExclusive, key) => {
    writer.byte(isExclusive ? 1 : 0)
    writer.sizedLatin1(key)
  })
}

export function readLocks(reader: ByteReader): KeyLocks {
  const count = reader.count()
  if (count === 0) return noLocks
  const locks = new Map<string, boolean>()
  for (let i = 0; i < count; i++) {
    const isExclusive = reader.byte() !== 0
    locks.set(reader.latin1(reader.varint()), isExclusive)
  }
  return locks
}

export function writeShards(writer: ByteWriter, shards: readonly number[]): void {
  writer.varint(shards.length)
  for (const shard of shards) writer.varint(shard)
}

export function readShards(reader: ByteReader): readonly number[] {
  const count = reader.count()
  return count === 0 ? noShards : Array.from({ length: count }, () => reader.varint())
}

export const aborted: Outcome = { isCommitted: false, participants: new Map() }

export function encodeOutcome({ isCommitted, participants }: Outcome): Bytes {
  const writer = new ByteWriter()
  writer.byte(isCommitted ? 1 : 0)
  writeParticipants(writer, participants)
  return writer.finish()
}

export function decodeOutcome(bytes: Bytes): Outcome {
  const reader = new ByteReader(bytes)
  return { isCommitted: reader.byte() !== 0, participants: readParticipants(reader) }
}

export function writeParticipants(writer: ByteWriter, participants: Participants): void {
  writer.varint(participants.size)
  for (const [shard, revision] of participants) {
    writer.varint(shard)
    writer.varint(revision)
  }
}

export function readParticipants(reader: ByteReader): Participants {
  const participants = new Map<number, number>()
  for (let left = reader.count(); left > 0; left--) participants.set(reader.varint(), reader.varint())
  return participants
}

export function* preparedIn(rows: RowStore): Generator<readonly [id: string, piece: PreparedPiece]> {
  for (const [row, bytes] of rows.range(prefixes.prepared, endOf(prefixes.prepared)))
    yield [row.slice(1), decodePrepared(bytes)]
}

/** Yields the outcomes with IDs above `after`, earliest deadline first. */
export function* outcomesIn(rows: RowStore, after = ''): Generator<readonly [id: string, outcome: Outcome]> {
  for (const [row, bytes] of rows.range(`${prefixes.outcome}${after}\0`, endOf(prefixes.outcome)))
    yield [row.slice(1), decodeOutcome(bytes)]
}

export function outcomeIn(rows: RowStore, id: string): Outcome | undefined {
  const bytes = rows.get(prefixes.outcome + id)
  return bytes && decodeOutcome(bytes)
}

/** The revision of the last entry that applied a piece with writes, or 0. */
export function lastTransactedIn(rows: RowStore): number {
  return readCount(rows, systemRows.transacted)
}

/** The flags of a piece whose size says nothing about its work. They follow two varints (commands/transactions/piece.ts). */
export const flagDrawn = 8
export const flagSliced = 16

/** Returns those flags of the encoded piece that starts at this position. */
export function workFlagsAt(bytes: Bytes, start: number): number {
  let at = start
  for (let varints = 0; varints < 2 && at < bytes.length; at++) if (bytes[at]! < 0x80) varints++
  return (bytes[at] ?? 0) & (flagDrawn | flagSliced)
}
