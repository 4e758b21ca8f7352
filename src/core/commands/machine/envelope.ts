import { isDatabase } from '../../../base/api/databases.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels, supportedLevel } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { commandLimits } from '../../keyspace/limits.ts'
import type { SessionUse } from '../../keyspace/sessions.ts'
import type { Command, PrepareContext } from '../command.ts'

/**
 * The payload of a shard's Raft entry: operations to apply atomically, a timestamp and an optional session. The leader
 * encodes it once, and the same bytes go to the journal, the followers and the state machine.
 *
 * ```
 *  version  1 byte: 1 up to feature level 6, and from 7 on the feature level itself, with the flags of level 6
 *  flags    1 byte, bit 0: a session follows; bit 1: the limits of feature level 3 apply;
 *           bit 2: operations are independent; bit 3 (only with bit 1): feature level 4;
 *           bit 4 (only with bit 3): a database follows; bit 6 (only with bit 3): feature level 5;
 *           bit 7 (only with bit 6): feature level 6
 *  stamp    varint, ms since 1970
 * [memory   varint, MiB; from feature level 11]
 * [database 1 byte, 1 to 15]
 * [session  16 bytes, varint sequence, varint acked_below]
 *  count    varint, then that many operations:
 *             varint length, command name in upper case
 *             varint number of arguments, each: varint length, bytes
 * ```
 * Since feature level 4, an entry can instead be a *batch*: the version, the flags with only bits 1, 3 and 5, and then two
 * or more envelopes of that level or above. Each is applied as if it were an entry of its own.
 *
 * Since feature level 5, it can also hold *effects*: the version, the flags with only bits 5 and 7, and then the format of
 * effects/entry.ts. Since feature level 6, it can describe an *image*: the version, the flags with only bits 5 and 6, and
 * then the format of image-entry.ts.
 *
 * The encoding is canonical: trailing bytes, padded varints and unknown flags are rejected.
 */
export interface Envelope {
  /** The proposing leader's log clock in ms since 1970, which is at least the last entry's timestamp. */
  readonly timestampMs: number
  readonly session: SessionUse | null
  readonly operations: readonly Operation[]
  /**
   * The cluster's feature level when the entry was proposed, which decides how it is applied (feature-levels.ts). Absent: 1.
   * Level 2 changed nothing in that respect and is decoded as 1.
   */
  readonly level?: number
  /** See `WriteLimit`. Absent: 0. */
  readonly writeMebibytes?: number
  /** A rejected operation does not prevent the others from being applied (server/exec.ts). */
  readonly isIndependent?: boolean
  /** The database of all operations. Absent: 0. */
  readonly database?: number
}

/** A command in the form in which it is applied, after `prepare` has processed its arguments. */
export interface Operation {
  readonly command: string
  readonly args: readonly Bytes[]
}

/** Converts a call that `parseCall` has validated into an operation for the log. */
export function prepareOperation(
  command: Command,
  args: readonly Bytes[],
  context: PrepareContext,
): Operation {
  return { command: command.name, args: command.prepare?.(args, context) ?? args }
}

const version = 1
/** The flags have no bit for a later level. Every release stops at a version that it does not know. */
const flaggedLevelMax = 6
const flagSession = 1
const flagLevel3 = 2
const flagIndependent = 4
const flagLevel4 = 8
const flagDatabase = 16
const flagBatch = 32
const flagLevel5 = 64
const flagLevel6 = 128
const batchFlags = flagLevel3 | flagLevel4 | flagBatch
const effectsFlags = flagBatch | 128
const imageFlags = flagBatch | 64
export const imageHeader = [version, imageFlags]
export const sessionIdBytes = 16
export const batchHeaderBytes = 2

export function writeBatchHeader(writer: ByteWriter): void {
  writer.byte(version)
  writer.byte(batchFlags)
}

export function writeEffectsHeader(writer: ByteWriter): void {
  writer.byte(version)
  writer.byte(effectsFlags)
}

export function isEffectsEntry(bytes: Bytes): boolean {
  return bytes[1] === effectsFlags && bytes[0] === version
}

export function isImageEntry(bytes: Bytes): boolean {
  return bytes[1] === imageFlags && bytes[0] === version
}

export function encodeEnvelope(envelope: Envelope): Bytes {
  const writer = new ByteWriter(envelopeBytes(envelope))
  writeEnvelope(writer, envelope)
  return writer.finish()
}

export function writeEnvelope(writer: ByteWriter, envelope: Envelope): void {
  const { session, operations, level = 1, isIndependent = false, database = 0 } = envelope
  assert(operations.length <= commandLimits.operationsMax, 'too many operations for one entry')
  writer.byte(level > flaggedLevelMax ? Math.min(level, supportedLevel) : version)
  const levelFlags =
    (level >= 3 ? flagLevel3 : 0) |
    (level >= 4 ? flagLevel4 : 0) |
    (level >= 5 ? flagLevel5 : 0) |
    (level >= 6 ? flagLevel6 : 0)
  writer.byte(
    (session === null ? 0 : flagSession) |
      levelFlags |
      (isIndependent ? flagIndependent : 0) |
      (database === 0 ? 0 : flagDatabase),
  )
  writer.varint(envelope.timestampMs)
  if (level >= featureLevels.writeMemory) writer.varint(envelope.writeMebibytes ?? 0)
  if (database !== 0) {
    assert(level >= featureLevels.databases, 'a database in an entry below feature level 4')
    writer.byte(database)
  }
  if (session !== null) {
    assert(session.id.length === sessionIdBytes, () => `session id of ${session.id.length} bytes`)
    writer.raw(session.id)
    writer.varint(session.sequence)
    writer.varint(session.ackedBelow)
  }
  writer.varint(operations.length)
  for (const { command, args } of operations) {
    writer.sizedLatin1(command)
    writer.varint(args.length)
    for (const arg of args) writer.sized(arg)
  }
}

/** An upper bound on the encoded size. */
export function envelopeBytes(envelope: Envelope): number {
  let bytes = 51
  for (const { command, args } of envelope.operations) {
    bytes += command.length + 6
    for (const arg of args) bytes += arg.length + 4
  }
  return bytes
}

/** Returns the first command of a single envelope without a session, without decoding its arguments; otherwise null. */
export function sessionlessCommandOf(bytes: Bytes): string | null {
  if (bytes.length < 2 || !isKnownVersion(bytes[0]!) || (bytes[1]! & (flagSession | flagBatch)) !== 0)
    return null
  try {
    const reader = new ByteReader(bytes)
    reader.byte()
    reader.byte()
    reader.varint()
    if (bytes[0]! >= featureLevels.writeMemory) reader.varint()
    if ((bytes[1]! & flagDatabase) !== 0) reader.byte()
    return reader.count() === 0 ? null : reader.name()
  } catch (error) {
    // `decodeEntry` reports it when the entry is applied.
    if (error instanceof Malformed) return null
    throw error
  }
}

/**
 * Returns the envelopes of an entry, in order. Arguments are views of `bytes`. Throws UNSUPPORTED_ENTRY (written by a
 * newer release) or CORRUPT.
 */
export function decodeEntry(bytes: Bytes): Envelope[] {
  try {
    const isBatch = bytes[0] === version && bytes[1] === batchFlags
    const reader = new ByteReader(bytes, isBatch ? batchHeaderBytes : 0)
    const envelopes = [readEnvelope(reader)]
    if (isBatch) {
      do envelopes.push(readEnvelope(reader))
      while (!reader.isAtEnd)
      if (envelopes.some(({ level = 1 }) => level < featureLevels.batches))
        throw new Malformed(`a batch has an envelope below feature level ${featureLevels.batches}`)
    }
    reader.end()
    return envelopes
  } catch (error) {
    if (error instanceof Malformed)
      throw new RoundhouseError('CORRUPT', { where: 'entry', what: error.message })
    throw error
  }
}

function readEnvelope(reader: ByteReader): Envelope {
  const seen = reader.byte()
  if (!isKnownVersion(seen))
    throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: `envelope version ${seen}` })
  const flags = reader.byte()
  const hasLevel3Limits = (flags & flagLevel3) !== 0
  const level4Flags =
    hasLevel3Limits && (flags & flagLevel4) !== 0 ? flagLevel4 | flagDatabase | flagLevel5 : 0
  const level5Flags = (flags & level4Flags & flagLevel5) !== 0 ? flagLevel6 : 0
  if ((flags & ~(flagSession | flagLevel3 | flagIndependent | level4Flags | level5Flags)) !== 0)
    throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: `envelope flags ${flags}` })
  if (seen !== version && (flags & flagLevel6) === 0)
    throw new Malformed(`flags ${flags} at feature level ${seen}`)
  const timestampMs = reader.varint()
  const writeMebibytes = seen >= featureLevels.writeMemory ? reader.varint() : 0
  const database = (flags & flagDatabase) === 0 ? 0 : readDatabase(reader)
  const session =
    (flags & flagSession) === 0
      ? null
      : { id: reader.raw(sessionIdBytes), sequence: reader.varint(), ackedBelow: reader.varint() }
  // Allocate the exact length, because V8 reserves 17 slots on the first push.
  const operations = new Array<Operation>(reader.count())
  for (let i = 0; i < operations.length; i++) {
    const command = reader.name()
    const args = new Array<Bytes>(reader.count())
    for (let k = 0; k < args.length; k++) args[k] = reader.sized()
    operations[i] = { command, args }
  }
  const level = seen === version ? levelOfFlags(flags) : seen
  const isIndependent = (flags & flagIndependent) !== 0
  if (writeMebibytes > 0)
    return { timestampMs, session, operations, level, isIndependent, database, writeMebibytes }
  return database === 0
    ? { timestampMs, session, operations, level, isIndependent }
    : { timestampMs, session, operations, level, isIndependent, database }
}

function isKnownVersion(seen: number): boolean {
  return seen === version || (seen > flaggedLevelMax && seen <= supportedLevel)
}

function levelOfFlags(flags: number): number {
  if ((flags & flagLevel6) !== 0) return 6
  if ((flags & flagLevel5) !== 0) return 5
  if ((flags & flagLevel4) !== 0) return 4
  return (flags & flagLevel3) !== 0 ? 3 : 1
}

/** Reads the number of a database other than 0. Throws Malformed. */
export function readDatabase(reader: ByteReader): number {
  const database = reader.byte()
  if (database === 0 || !isDatabase(database)) throw new Malformed(`database ${database}`)
  return database
}
