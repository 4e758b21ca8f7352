/**
 * The requests and responses of the internal transaction commands. A request is one argument: the transaction's ID, a
 * byte of flags, and the fields in the order in which its interface lists them. Requests are in the Raft log.
 */
import { invalid, type RoundhouseError } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, emptyBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { SessionUse } from '../../keyspace/sessions.ts'
import {
  flagDrawn,
  type KeyLocks,
  noShards,
  type Outcome,
  type Participants,
  pieceSteps,
  readLocks,
  readParticipants,
  readShards,
  transactionArena,
  transactionIdBytes,
  workFlagsAt,
  writeLocks,
  writeParticipants,
  writeShards,
} from '../../keyspace/transactions/rows.ts'
import type { Reply } from '../command.ts'
import { rejectionIn } from '../server/exec.ts'
import { count, nil } from '../shared/replies.ts'
import {
  decodeReplies,
  encodeReplies,
  type Piece,
  readNames,
  readPiece,
  writeNames,
  writePiece,
} from './piece.ts'

export interface PieceRequest {
  readonly id: string
  /** The leader queues the request while a key is locked. Otherwise the request fails with CONFLICT. */
  readonly mayWait: boolean
  /** The piece only has to give its replies. Its writes are never applied. */
  readonly isDry: boolean
  /** The transaction only removes data, so a full disk does not reject it. */
  readonly frees: boolean
  /** The reply contains removed data, so the session stores it in full. */
  readonly takes: boolean
  readonly piece: Piece
}

export interface Prepare extends PieceRequest {
  readonly primaryShard: number
  readonly step: number
  /** Keys to lock in addition to those that the piece accesses. */
  readonly locks: KeyLocks
  /** Only in a parallel commit. See `PreparedPiece.shards` and `Commit.expected`. */
  readonly shards?: readonly number[]
  readonly expected?: Bytes
  /** Only in a parallel commit, from level 15, and not at its primary shard. See `withdrawals`. */
  readonly mayBeWithdrawn?: boolean
  /**
   * The session of a write that may have been sent shard by shard before the cluster had transactions. If that write has been applied here,
   * nothing is prepared and the response has revision 0. Only the entries of earlier releases have this field.
   */
  readonly unless?: Pick<SessionUse, 'id' | 'sequence'> | undefined
}

export interface Commit extends PieceRequest {
  readonly participants: Participants
  /** The encoded replies that the piece must give, or empty if any will do. */
  readonly expected: Bytes
  /** Returned unchanged, so that the session has what a retry needs to rebuild the result. */
  readonly note: Bytes
}

/** With `isDry`, only the last reply is returned. */
export interface Read extends PieceRequest {
  /** An earlier state of the shard: its revision and log clock. */
  readonly sinceRevision: number
  readonly sinceMs: number
}

export type AnyPieceRequest = Prepare | Commit | Read

/** `commit` applies the piece if it has this revision, and drops any other. `release` drops only this revision. */
const verdicts = ['abort', 'commit', 'release'] as const

export interface Finish {
  readonly id: string
  readonly verdict: (typeof verdicts)[number]
  readonly revision: number
  /** All pieces of a parallel commit that the primary shard may not have recorded yet. The shard then records it too. */
  readonly participants?: Participants | undefined
}

export interface Decide extends Outcome {
  readonly id: string
}

/** The first numbers of the response to RESOLVE and DECIDE are the log clock and the index of one of these. */
export const standings = [
  /** The outcome follows. */
  'decided',
  /** The shard has neither an outcome nor a piece, and the deadline has passed. It may have removed the outcome. */
  'forgotten',
  /** The shard has a piece of a parallel commit and no outcome. The piece's revision and its `shards` follow. */
  'prepared',
] as const

const sessionIdBytes = 16

/** `isOfBatch` is only for the leader (cluster/shard/writes/brief-steps.ts). Applying a request ignores it. */
const flagBits = { mayWait: 1, isDry: 2, frees: 4, takes: 8, isOfBatch: 16, mayBeWithdrawn: 32 } as const

/** Reads one flag of an encoded request. */
export function hasFlag([request]: readonly Bytes[], flag: keyof typeof flagBits): boolean {
  return ((request?.[transactionIdBytes] ?? 0) & flagBits[flag]) !== 0
}

/** Sets `isOfBatch` in an encoded request. */
export function markAsOfBatch([request]: readonly Bytes[]): void {
  request![transactionIdBytes]! |= flagBits.isOfBatch
}

const workFlagsOf = ([request]: readonly Bytes[]) =>
  request === undefined ? 0 : workFlagsAt(request, transactionIdBytes + 1)

/** Whether the piece of an encoded request has draws. */
export const hasDraws = (args: readonly Bytes[]): boolean => (workFlagsOf(args) & flagDrawn) !== 0

/** Whether the piece of an encoded request may take long, however small it is. */
export const mayBeLong = (args: readonly Bytes[]): boolean => workFlagsOf(args) !== 0

function writerOf({ id, mayWait, isDry, frees, takes, piece }: PieceRequest, ownFlags = 0): ByteWriter {
  const writer = new ByteWriter()
  writer.latin1(id)
  writer.byte(
    (mayWait ? flagBits.mayWait : 0) |
      (isDry ? flagBits.isDry : 0) |
      (frees ? flagBits.frees : 0) |
      (takes ? flagBits.takes : 0) |
      ownFlags,
  )
  writePiece(writer, piece)
  return writer
}

function readRequest(reader: ByteReader): PieceRequest {
  const id = reader.latin1(transactionIdBytes)
  const flags = reader.byte()
  return {
    id,
    mayWait: (flags & flagBits.mayWait) !== 0,
    isDry: (flags & flagBits.isDry) !== 0,
    frees: (flags & flagBits.frees) !== 0,
    takes: (flags & flagBits.takes) !== 0,
    piece: readPiece(reader),
  }
}

/** Throws INVALID_ARGUMENT. */
export function decode<Request>(args: readonly Bytes[], read: (reader: ByteReader) => Request): Request {
  try {
    const reader = new ByteReader(args[0] ?? emptyBytes)
    const request = read(reader)
    reader.end()
    return request
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw invalid('step of a transaction', 'a request as a coordinator encodes it')
  }
}

export function encodePrepare(request: Omit<Prepare, 'unless'>): Bytes[] {
  const writer = writerOf(request, request.mayBeWithdrawn === true ? flagBits.mayBeWithdrawn : 0)
  writer.varint(request.primaryShard)
  writer.varint(request.step)
  writeLocks(writer, request.locks)
  if (request.step === pieceSteps.parallel) {
    writeShards(writer, request.shards ?? noShards)
    writer.sized(request.expected ?? emptyBytes)
  }
  return [writer.finish(transactionArena)]
}

export function decodePrepare(args: readonly Bytes[]): Prepare {
  return decode(args, reader => {
    const { id, mayWait, isDry, frees, takes, piece } = readRequest(reader)
    const primaryShard = reader.varint()
    const step = reader.varint()
    const locks = readLocks(reader)
    const isParallel = step === pieceSteps.parallel
    const shards = isParallel ? readShards(reader) : noShards
    const expected = isParallel ? reader.sized() : emptyBytes
    const unless =
      isParallel || reader.isAtEnd ? undefined : { id: reader.raw(sessionIdBytes), sequence: reader.varint() }
    const mayBeWithdrawn = isParallel && hasFlag(args, 'mayBeWithdrawn')
    return {
      id,
      mayWait,
      isDry,
      frees,
      takes,
      piece,
      primaryShard,
      step,
      locks,
      shards,
      expected,
      mayBeWithdrawn,
      unless,
    }
  })
}

export function encodeCommit(request: Commit): Bytes[] {
  const writer = writerOf(request)
  writeParticipants(writer, request.participants)
  writer.sized(request.expected)
  writer.sized(request.note)
  return [writer.finish(transactionArena)]
}

export function decodeCommit(args: readonly Bytes[]): Commit {
  return decode(args, reader =>
    Object.assign(readRequest(reader), {
      participants: readParticipants(reader),
      expected: reader.sized(),
      note: reader.sized(),
    }),
  )
}

export function encodeRead(request: Read): Bytes[] {
  const writer = writerOf(request)
  writer.varint(request.sinceRevision)
  writer.varint(request.sinceMs)
  return [writer.finish(transactionArena)]
}

export function decodeRead(args: readonly Bytes[]): Read {
  return decode(args, reader =>
    Object.assign(readRequest(reader), { sinceRevision: reader.varint(), sinceMs: reader.varint() }),
  )
}

export function encodeDraw(piece: Piece): Bytes[] {
  const writer = new ByteWriter()
  writePiece(writer, piece)
  return [writer.finish(transactionArena)]
}

export const decodeDraw = (args: readonly Bytes[]): Piece => decode(args, readPiece)

export function encodeFinish({ id, verdict, revision, participants }: Finish): Bytes[] {
  const writer = new ByteWriter()
  writer.latin1(id)
  writer.byte(verdicts.indexOf(verdict))
  writer.varint(revision)
  if (participants !== undefined) writeParticipants(writer, participants)
  return [writer.finish(transactionArena)]
}

export function decodeFinish(args: readonly Bytes[]): Finish {
  return decode(args, reader => {
    const id = reader.latin1(transactionIdBytes)
    const verdict = verdicts[reader.byte()]
    if (verdict === undefined) throw new Malformed('unknown verdict')
    const revision = reader.varint()
    return { id, verdict, revision, participants: reader.isAtEnd ? undefined : readParticipants(reader) }
  })
}

export function encodeDecide({ id, isCommitted, participants }: Decide): Bytes[] {
  const writer = new ByteWriter()
  writer.latin1(id)
  writer.byte(isCommitted ? 1 : 0)
  writeParticipants(writer, participants)
  return [writer.finish(transactionArena)]
}

export function decodeDecide(args: readonly Bytes[]): Decide {
  return decode(args, reader => ({
    id: reader.latin1(transactionIdBytes),
    isCommitted: reader.byte() !== 0,
    participants: readParticipants(reader),
  }))
}

export function encodeIds(ids: Iterable<string>): Bytes[] {
  return [fromLatin1([...ids].join(''))]
}

export function decodeIds(args: readonly Bytes[]): string[] {
  return decode(args, reader => {
    const ids: string[] = []
    while (!reader.isAtEnd) ids.push(reader.latin1(transactionIdBytes))
    return ids
  })
}

// --- Responses --------------------------------------------------------------------------------------------------------

/** Builds a response of some integers followed by bytes. */
export function responseOf(numbers: readonly number[], bytes: Bytes): Reply {
  const writer = new ByteWriter(bytes.length + 8 * numbers.length)
  for (const number of numbers) writer.varint(number)
  writer.raw(bytes)
  return { kind: 'value', value: writer.finish() }
}

/**
 * Returns the first `count` integers and the bytes. If the piece was rejected, returns that error instead. A rejection travels as a reply,
 * which preserves its facts.
 */
export function readResponse(
  reply: Reply,
  count: number,
): { readonly numbers: readonly number[]; readonly bytes: Bytes } | RoundhouseError {
  if (reply.kind !== 'value') return rejectionIn(reply)!
  const reader = new ByteReader(reply.value)
  const numbers = new Array<number>(count)
  for (let i = 0; i < count; i++) numbers[i] = reader.varint()
  return { numbers, bytes: reader.raw(reader.remaining) }
}

/** The reply of TXN.DRAW has a list of names for each operation. */
export function drawnReply(lists: readonly (readonly string[])[]): Reply {
  const writer = new ByteWriter()
  writer.varint(lists.length)
  for (const names of lists) writeNames(writer, names)
  return { kind: 'value', value: writer.finish() }
}

export function decodeDrawn(reply: Reply): string[][] {
  return decode(reply.kind === 'value' ? [reply.value] : [], reader =>
    Array.from({ length: reader.count() }, () => readNames(reader)),
  )
}

const committedMark = 'committed '

/** The reply of TXN.COMMIT. A retry under the same session receives the reply of the attempt that committed. */
export interface Committed {
  readonly id: string
  readonly note: Bytes
  /** The primary piece's encoded replies. Empty if they were expected, or if this is a duplicate without a session. */
  readonly replies: Bytes
}

export function committedReply({ id, note, replies }: Committed): Reply {
  return { kind: 'list', items: [{ key: note, value: replies }], cursor: fromLatin1(committedMark + id) }
}

/** Returns undefined if the session stored something else: the reply of a call on one shard, or only its success. */
export function committedIn(reply: Reply): Committed | undefined {
  if (reply.kind !== 'list' || reply.cursor === undefined || reply.items.length !== 1) return undefined
  const cursor = toLatin1(reply.cursor)
  if (!cursor.startsWith(committedMark) || cursor.length !== committedMark.length + transactionIdBytes)
    return undefined
  const { key = emptyBytes, value = emptyBytes } = reply.items[0]!
  return { id: cursor.slice(committedMark.length), note: key, replies: value }
}

/**
 * Returns the result of an interactive transaction from what its session stored, or throws its error. Any other reply is
 * returned unchanged.
 */
export function unwrapCommitted(reply: Reply): Reply {
  const committed = committedIn(reply)
  if (committed === undefined) return reply
  // Like any reply that is too long for a session, an omitted result becomes a plain success.
  const [result = { kind: 'success', success: true }, error] = decodeReplies(committed.note)
  if (error !== undefined && error.kind !== 'nil') throw rejectionIn(error)!
  return result
}

/** Appends the shard epoch to a note, because the division of a transaction into pieces depends on it. */
export function withShardEpoch(note: Bytes, shardEpoch: number): Bytes {
  if (shardEpoch === 0 || note.length === 0) return note
  const writer = new ByteWriter()
  writer.raw(note)
  writer.raw(encodeReplies([nil, count(shardEpoch)]))
  return writer.finish()
}

export function shardEpochIn({ note }: Committed): number {
  const last = decodeReplies(note).slice(2).at(-1)
  return last?.kind === 'count' ? Number(last.count) : 0
}
