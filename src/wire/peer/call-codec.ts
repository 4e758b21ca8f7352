/**
 * Converts calls and replies to and from clusterpb messages. The gRPC server reads requests and writes responses.
 *
 *   request   `key` is args[0]; `key_bytes` (for keys that are not UTF-8) overrides it; enums and 64-bit numbers are checked
 *   response  nil (no oneof field is set) · value · success (+ affected) · count · list (of keys, values or both) · nested
 */

import { isUtf8 } from 'node:buffer'
import { BinaryReader, WireType } from '@bufbuild/protobuf/wire'
import { shownRevision } from '../../base/api/revisions.ts'
import { invalid } from '../../base/errors.ts'
import {
  CommandRequest,
  CommandResponse,
  type KeyValue,
  type Nested,
  type Nested_Kind,
  type Transfer as ProtoTransfer,
} from '../../base/gen/clusterpb/cluster.ts'
import { type Bytes, bufferOf, fromLatin1, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { varintBytes } from '../../base/lib/varint.ts'
import { decodeMessage, encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import type { Call, CallResult, Session, Transfer } from '../../cluster/node/ports.ts'
import { nestedKinds } from '../../core/commands/redis/nested.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { ByteSink } from './byte-sink.ts'
import { lengthDelimited, varint } from './byte-source.ts'
import { encodeKeyPage } from './key-page.ts'
import { decodePlainRequest } from './plain-request.ts'

type Reply = CallResult['reply']
type ListItem = Extract<Reply, { kind: 'list' }>['items'][number]

export const callLimits = {
  argumentsMax: 100_000,
  sessionBytes: 16,
  hopsMax: 1,
  /** Size limit of one snapshot chunk. */
  chunkBytesMax: 1024 * 1024,
  nameCharsMax: 512,
} as const

const noBuffer = Buffer.alloc(0)
const lagMsMax = 0xffff_ffff

// --- Requests -------------------------------------------------------------------------------------------------------

/**
 * The arguments of a request of at least this size are not copied. A shorter request may be a view of a much larger
 * buffer, which its arguments would retain.
 */
export const longRequestBytes = 64 * 1024
const argsField = 3

/** Like `decodeMessage`, but the arguments of a long request are views. The generated code copies every argument. */
export function decodeRequest(bytes: Bytes): CommandRequest {
  if (bytes.length < longRequestBytes)
    return decodePlainRequest(bytes) ?? decodeMessage(CommandRequest, bytes)
  const { values: args, others } = splitField(bytes, argsField)
  // The router's memory limit counts only arguments, so short arguments must not retain a request that is mostly other
  // fields.
  if (2 * args.reduce((sum, { length }) => sum + length, 0) < bytes.length)
    return decodeMessage(CommandRequest, bytes)
  return Object.assign(decodeMessage(CommandRequest, others), { args })
}

/** Divides a message into views of the values of a repeated field, and a message that has the other fields. */
export function splitField(bytes: Bytes, wanted: number): { values: Buffer[]; others: Buffer } {
  const reader = new BinaryReader(bytes)
  const values: Buffer[] = []
  const others: Bytes[] = []
  while (reader.pos < reader.len) {
    const from = reader.pos
    const [field, type] = reader.tag()
    if (field === wanted && type === WireType.LengthDelimited) values.push(bufferOf(reader.bytes()))
    else {
      reader.skip(type, field)
      others.push(bytes.subarray(from, reader.pos))
    }
  }
  return { values, others: Buffer.concat(others) }
}

/** The arguments after the key, whichever field holds them. */
export function argsOf({ args, textArgs }: CommandRequest): readonly Buffer[] {
  return textArgs.length === 0 ? args : textArgs.map(text => Buffer.from(text))
}

/** The part of a call that the request message specifies. The protocol layer adds the timeout and abort signal. */
export type RequestedCall = Omit<Call, 'timeoutMs' | 'signal'>

/**
 * `isKeyed` returns whether a command takes keys. If it does, even an empty key becomes args[0], so that the command
 * can reject it with a specific error. Other commands receive the key only if it is not empty. Throws INVALID_ARGUMENT.
 */
export function readRequest(request: CommandRequest, isKeyed: (command: string) => boolean): RequestedCall {
  if (request.command === '') throw invalid('command', 'a name')
  const key = request.keyBytes.length > 0 ? request.keyBytes : fromUtf8(request.key)
  const takesKey = key.length > 0 || isKeyed(request.command)
  if (request.args.length > 0 && request.textArgs.length > 0)
    throw invalid('request with both args and text_args', 'all arguments in one of the two fields')
  const args = argsOf(request)
  if (args.length > callLimits.argumentsMax)
    throw invalid(`number of arguments ${args.length}`, `at most ${callLimits.argumentsMax}`)
  if (request.read !== 0 && request.read !== 1)
    throw invalid(`read ${request.read}`, '0 (linearizable) or 1 (stale)')
  if (request.hops > callLimits.hopsMax)
    throw invalid(`hops ${request.hops}`, `at most ${callLimits.hopsMax}`)
  if (request.shard !== undefined && request.hops === 0)
    throw invalid('shard', 'a shard only in calls forwarded by another node')
  return {
    command: request.command,
    args: takesKey ? [key, ...args] : args,
    session: readSession(request),
    read: request.read === 1 ? 'stale' : 'linearizable',
    forward: !request.noForward,
    hops: request.hops,
    shard: request.shard ?? null,
    ...(request.database === undefined ? {} : { database: request.database }),
  }
}

/** Throws INVALID_ARGUMENT. */
export function readSession(
  request: Pick<CommandRequest, 'session' | 'sequence' | 'ackedBelow'>,
): Session | null {
  const id = request.session
  if (id.length === 0) return null
  if (id.length !== callLimits.sessionBytes)
    throw invalid(`session of ${id.length} bytes`, `${callLimits.sessionBytes} bytes`)
  const sequence = toSafeInteger(request.sequence, 'sequence')
  if (sequence === 0) throw invalid('sequence 0', 'a positive integer')
  return { id, sequence, ackedBelow: toSafeInteger(request.ackedBelow, 'acked_below') }
}

/** Throws INVALID_ARGUMENT. */
export function readTransfer(transfer: ProtoTransfer): Transfer {
  const { snapshot, part, length } = transfer
  if (snapshot === '' || snapshot.length > callLimits.nameCharsMax) throw invalid('snapshot', 'a snapshot ID')
  if (part === '' || part.length > callLimits.nameCharsMax) throw invalid('part', 'the name of a part')
  if (length < 1 || length > callLimits.chunkBytesMax)
    throw invalid(`length ${length}`, `1 to ${callLimits.chunkBytesMax}`)
  return {
    shard: toSafeInteger(transfer.shard, 'shard'),
    snapshot,
    part,
    position: toSafeInteger(transfer.position, 'position'),
    length,
  }
}

export function writeTransfer(transfer: Transfer): CommandRequest {
  const { shard, snapshot, part, position, length } = transfer
  const fields = { shard: BigInt(shard), snapshot, part, position: BigInt(position), length }
  return CommandRequest.create({ transfer: fields })
}

// --- Responses ------------------------------------------------------------------------------------------------------

export function writeResponse(result: CallResult, id: bigint): CommandResponse {
  const { reply } = result
  return {
    error: '',
    response: writeReply(reply),
    id,
    code: '',
    leader: '',
    affected: reply.kind === 'success' && reply.integer !== undefined ? BigInt(reply.integer) : undefined,
    cursor: reply.kind === 'list' && reply.cursor !== undefined ? bufferOf(reply.cursor) : undefined,
    revision: BigInt(shownRevision(result)),
    lagMs: Math.min(Math.ceil(result.lagMs), lagMsMax),
    stampMs: result.stampMs === undefined ? undefined : BigInt(result.stampMs),
  }
}

/**
 * Produces the same bytes as encoding `writeResponse`, which a test verifies. The most common replies are encoded
 * directly: the generated encoder takes 2.5 µs for a ten-byte response, a twentieth of a whole call.
 */
export function encodeResponse(result: CallResult, id: bigint): Buffer {
  const { reply } = result
  const revision = shownRevision(result)
  const callId = Number(id)
  if (reply.kind === 'list' && reply.cursor !== undefined && reply.items[0]?.facts !== undefined) {
    const rest = { ...writeResponse({ ...result, reply: { ...reply, items: [] } }, id), response: undefined }
    return encodeKeyPage(reply.items, encodeMessage(CommandResponse, rest))
  }
  const scalar = scalarOf(reply)
  if (scalar === null || result.stampMs !== undefined || !Number.isSafeInteger(callId))
    return encodeMessage(CommandResponse, writeResponse(result, id))
  const lagMs = Math.min(Math.ceil(result.lagMs), lagMsMax)
  const value = reply.kind === 'value' ? reply.value : null
  let bytes = tailBytes(callId) + tailBytes(revision) + tailBytes(lagMs)
  if (value !== null) bytes += 1 + varintBytes(value.length) + value.length
  else if (scalar >= 0) bytes += 1 + varintBytes(scalar)
  const sink = new ByteSink(bytes)
  if (value !== null) {
    sink.byte((2 << 3) | lengthDelimited)
    sink.bytes(value)
  } else if (scalar >= 0) sink.tagged(((reply.kind === 'success' ? 3 : 4) << 3) | varint, scalar)
  putTail(sink, 16, callId)
  putTail(sink, 21, revision)
  putTail(sink, 22, lagMs)
  return sink.finish()
}

/** Returns the reply's numeric value, -1 if it is nil or a byte string, or null if it needs the generated encoder. */
function scalarOf(reply: Reply): number | null {
  if (reply.kind === 'nil' || reply.kind === 'value') return -1
  if (reply.kind === 'success') return reply.integer !== undefined ? null : reply.success ? 1 : 0
  if (reply.kind !== 'count' || typeof reply.count !== 'number') return null
  return Number.isSafeInteger(reply.count) && reply.count >= 0 ? reply.count : null
}

/** Encoded size of a varint field numbered 16 to 2,047, whose tag takes two bytes. Zero values are omitted. */
function tailBytes(value: number): number {
  return value === 0 ? 0 : 2 + varintBytes(value)
}

function putTail(sink: ByteSink, field: number, value: number): void {
  if (value === 0) return
  sink.varint((field << 3) | varint)
  sink.varint(value)
}

function writeReply(reply: Reply): CommandResponse['response'] {
  switch (reply.kind) {
    case 'nil':
      return undefined
    case 'value':
      return { $case: 'value', value: bufferOf(reply.value) }
    case 'success':
      return { $case: 'success', value: reply.success }
    case 'count':
      return { $case: 'count', value: BigInt(reply.count) }
    case 'list':
      return { $case: 'list', value: { list: reply.items.map(writeItem) } }
    case 'nested':
      return { $case: 'nested', value: writeNested(reply.value) }
  }
}

export function writeNested(value: RedisValue): Nested {
  const kind = nestedKinds.indexOf(value.kind) as Nested_Kind
  const message: Nested = { kind, text: noBuffer, integer: 0n, items: [] }
  if ('items' in value) message.items = value.items.map(writeNested)
  else if ('text' in value) message.text = bufferOf(fromLatin1(value.text))
  else if (value.kind === 'integer') message.integer = BigInt(value.value)
  else if ('value' in value) message.text = bufferOf(value.value)
  return message
}

export function writeItem({ key, value, facts }: ListItem): KeyValue {
  const isText = key !== undefined && isUtf8(key)
  return {
    key: isText ? toUtf8(key) : undefined,
    keyBytes: key === undefined || isText ? noBuffer : bufferOf(key),
    value: value === undefined ? undefined : bufferOf(value),
    type: facts?.type,
    revision: facts && BigInt(facts.revision),
    expiresAtMs: facts?.expiresAtMs == null ? undefined : BigInt(facts.expiresAtMs),
  }
}

/** Builds an in-band error, which fails one call on a stream without closing the stream. */
export function writeErrorResponse(id: bigint, error: string, code: string, leader: string): CommandResponse {
  return { error, response: undefined, id, code, leader, revision: 0n, lagMs: 0 }
}

export function writeChunk(bytes: Bytes, crc: number): CommandResponse {
  return {
    ...writeErrorResponse(BigInt(crc), '', '', ''),
    response: { $case: 'value', value: bufferOf(bytes) },
  }
}
