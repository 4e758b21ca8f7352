/**
 * Forwarded calls and their outcomes as bytes, for messages between nodes that carry many of them. Never stored.
 *
 * ```
 *  call      flags 1 byte (bit 0: a session follows, bit 1: a shard follows, bit 2: a stale read,
 *            bit 3: a database follows, which needs feature level 4, bit 4: a time to start within follows, which needs level 10,
 *            bit 5: a shard epoch follows)
 *            [session 16 bytes · varint sequence · varint acked below] [varint shard] [database 1 byte] [varint ms] [shard epoch 1 byte]
 *            sized command · varint count · each argument sized
 *  outcome   0 · varint revision · varint lag ms · reply (reply-codec.ts)
 *            1 · sized code · sized text · sized address of the leader
 *            2 · varint count · varints of the report · outcome, which needs feature level 6
 *            3 · varint stamp ms · the rest of outcome 0, which needs feature level 7
 * ```
 */

import { hasCode, isError, isErrorCode, RemoteError, RoundhouseError } from '../../../base/errors.ts'
import { type ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import type { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { extended } from '../../../base/lib/extended.ts'
import { commandLimits } from '../../keyspace/limits.ts'
import type { SessionUse } from '../../keyspace/sessions.ts'
import type { Reply } from '../command.ts'
import { readDatabase, sessionIdBytes } from './envelope.ts'
import { readReply, writeReply } from './reply-codec.ts'

export interface CallFields {
  readonly command: string
  readonly args: readonly Bytes[]
  readonly session: SessionUse | null
  readonly read: 'linearizable' | 'stale'
  readonly shard: number | null
  readonly database?: number | undefined
  readonly startWithinMs?: number | undefined
  readonly shardEpoch?: number | undefined
}

export type Outcome =
  | {
      readonly reply: Reply
      readonly revision: number
      readonly lagMs: number
      readonly stampMs?: number | undefined
    }
  | Error

/** The most numbers in a report. */
const reportLengthMax = 1_024

/** Adds a leader's account of a slow call (node/slow-log/timeline.ts) to a copy of the outcome. Calls may share an error. */
export function withReport<Given extends Outcome>(outcome: Given, report: readonly number[]): Given | Error {
  if (report.length > reportLengthMax) return outcome
  if (!(outcome instanceof Error)) return extended(outcome, { report })
  // The router needs the leader's address, and the log needs the stack of a bug.
  if (!hasCode(outcome) || outcome.code === 'NOT_LEADER') return outcome
  return Object.assign(new RemoteError(outcome.code, outcome.message), { report })
}

export function reportIn(outcome: Outcome): readonly number[] | undefined {
  return (outcome as { readonly report?: readonly number[] }).report
}

/** The largest call or reply, with its encoding. */
export const encodedBytesMax = 80 * 1024 * 1024

const flagSession = 1
const flagShard = 2
const flagStale = 4
const flagDatabase = 8
const flagStartWithin = 16
const flagShardEpoch = 32

export function writeCall(writer: ByteWriter, call: CallFields): void {
  const { command, args, session, read, shard, database = 0, startWithinMs, shardEpoch = 0 } = call
  writer.byte(
    (session === null ? 0 : flagSession) |
      (shard === null ? 0 : flagShard) |
      (read === 'stale' ? flagStale : 0) |
      (database === 0 ? 0 : flagDatabase) |
      (startWithinMs === undefined ? 0 : flagStartWithin) |
      (shardEpoch === 0 ? 0 : flagShardEpoch),
  )
  if (session !== null) {
    writer.raw(session.id)
    writer.varint(session.sequence)
    writer.varint(session.ackedBelow)
  }
  if (shard !== null) writer.varint(shard)
  if (database !== 0) writer.byte(database)
  if (startWithinMs !== undefined) writer.varint(startWithinMs)
  if (shardEpoch !== 0) writer.byte(shardEpoch)
  writer.sizedLatin1(command)
  writer.varint(args.length)
  for (const arg of args) writer.sized(arg)
}

/** Decodes a forwarded call, which must not be forwarded again. Arguments are views of the input. Throws Malformed. */
export function readCall(
  reader: ByteReader,
  timeoutMs: number,
): CallFields & { readonly forward: false; readonly hops: 1; readonly timeoutMs: number } {
  const flags = reader.byte()
  if (flags > (flagSession | flagShard | flagStale | flagDatabase | flagStartWithin | flagShardEpoch))
    throw new Malformed(`flags ${flags}`)
  const session =
    (flags & flagSession) === 0
      ? null
      : { id: reader.raw(sessionIdBytes), sequence: reader.varint(), ackedBelow: reader.varint() }
  if (session?.sequence === 0) throw new Malformed('sequence 0')
  const shard = (flags & flagShard) === 0 ? null : reader.varint()
  const database = (flags & flagDatabase) === 0 ? 0 : readDatabase(reader)
  const startWithinMs = (flags & flagStartWithin) === 0 ? undefined : reader.varint()
  const shardEpoch = (flags & flagShardEpoch) === 0 ? 0 : reader.byte()
  const command = reader.name()
  const count = reader.varint()
  if (count > commandLimits.framedArgumentsMax) throw new Malformed(`${count} arguments`)
  const args: Bytes[] = []
  while (args.length < count) args.push(reader.sized())
  const read = (flags & flagStale) === 0 ? 'linearizable' : 'stale'
  const call = { command, args, session, read, forward: false, hops: 1, shard, timeoutMs } as const
  if (shardEpoch !== 0) return extended(call, { database, startWithinMs, shardEpoch })
  if (startWithinMs !== undefined) return extended(call, { database, startWithinMs })
  return database === 0 ? call : extended(call, { database })
}

/** The message of an unexpected error is not sent to the other node. */
export function writeOutcome(writer: ByteWriter, outcome: Outcome): void {
  const report = reportIn(outcome)
  if (report !== undefined) {
    writer.byte(2)
    writer.varint(report.length)
    for (const each of report) writer.varint(each)
  }
  if (outcome instanceof Error) {
    writer.byte(1)
    writer.sizedLatin1(hasCode(outcome) ? outcome.code : '')
    writer.sized(fromUtf8(hasCode(outcome) ? outcome.message : 'internal error: the leader logged the cause'))
    writer.sized(fromUtf8(isError(outcome, 'NOT_LEADER') ? (outcome.facts.address ?? '') : ''))
    return
  }
  writer.byte(outcome.stampMs === undefined ? 0 : 3)
  if (outcome.stampMs !== undefined) writer.varint(outcome.stampMs)
  writer.varint(outcome.revision)
  writer.varint(Math.ceil(outcome.lagMs))
  writeReply(writer, outcome.reply)
}

/**
 * An error code unknown to this release becomes OUTCOME_UNKNOWN, because the call may have been applied. Throws
 * Malformed.
 */
export function readOutcome(reader: ByteReader): Outcome {
  const kind = reader.byte()
  if (kind !== 2) return readPlainOutcome(reader, kind)
  const length = reader.varint()
  if (length > reportLengthMax) throw new Malformed(`a report of ${length} numbers`)
  const report = Array.from({ length }, () => reader.varint())
  return Object.assign(readPlainOutcome(reader, reader.byte()), { report })
}

function readPlainOutcome(reader: ByteReader, kind: number): Outcome {
  if (kind === 3) return { stampMs: reader.varint(), ...readPlainOutcome(reader, 0) }
  if (kind > 1) throw new Malformed(`outcome of kind ${kind}`)
  if (kind === 0) {
    const revision = reader.varint()
    const lagMs = reader.varint()
    return { reply: readReply(reader), revision, lagMs }
  }
  const code = reader.name()
  const text = toUtf8(reader.sized())
  const leader = toUtf8(reader.sized())
  return isErrorCode(code)
    ? new RemoteError(code, text, leader || null)
    : new RoundhouseError('OUTCOME_UNKNOWN', { why: text })
}
