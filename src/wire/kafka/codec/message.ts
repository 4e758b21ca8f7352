/**
 * Requests and responses with their headers. Integers are big-endian.
 *
 *   request    size:4  key:2  version:2  correlation ID:4  client ID:2+n  [tagged fields]  body
 *   response   size:4  correlation ID:4  [tagged fields]  body
 */

import type { Pausable } from '../../../base/lib/pausable.ts'
import { sizeOf } from '../../shared/response-parts.ts'
import type { KafkaReader } from './reader.ts'
import {
  type AnyField,
  type Decoded,
  type Encodable,
  type Format,
  nullableString,
  skipTaggedFields,
  writePausing,
} from './schema.ts'
import { KafkaWriter } from './writer.ts'

/** The messages of one Kafka API. */
export interface ApiSchema<Request extends AnyField = AnyField, Response extends AnyField = AnyField> {
  readonly name: string
  readonly key: number
  /** The versions that are advertised and decoded. */
  readonly versions: readonly [min: number, max: number]
  /** The first flexible version. Absent if no supported version is flexible. */
  readonly flexibleSince?: number
  readonly request: Request
  readonly response: Response
}

export type RequestOf<Schema extends ApiSchema> = Decoded<Schema['request']>
export type ResponseOf<Schema extends ApiSchema> = Encodable<Schema['response']>

export function defineSchema<Request extends AnyField, Response extends AnyField>(
  schema: ApiSchema<Request, Response>,
): ApiSchema<Request, Response> {
  return schema
}

export interface RequestHeader {
  readonly key: number
  readonly version: number
  readonly correlationId: number
  readonly clientId: string
}

export const apiVersionsKey = 18

export function formatOf({ flexibleSince }: ApiSchema, version: number): Format {
  return { version, isFlexible: flexibleSince !== undefined && version >= flexibleSince }
}

/** A client reads the ApiVersions response before it knows the server's versions, so that header never changes. */
export function hasFlexibleResponseHeader(schema: ApiSchema, version: number): boolean {
  return formatOf(schema, version).isFlexible && schema.key !== apiVersionsKey
}

/** Reads the part of the header that all versions share, from a frame without its size. */
export function readHeader(reader: KafkaReader): RequestHeader {
  const key = reader.int16()
  const version = reader.int16()
  const correlationId = reader.int32()
  const clientId = reader.raw(Math.max(0, reader.int16())).toString()
  return { key, version, correlationId, clientId }
}

/** Reads the rest of the frame. Like Kafka, it ignores bytes after the last field, which some clients send. */
export function readRequest<Schema extends ApiSchema>(
  reader: KafkaReader,
  schema: Schema,
  version: number,
): RequestOf<Schema> {
  const format = formatOf(schema, version)
  if (format.isFlexible) skipTaggedFields(reader)
  return schema.request.codec.read(reader, format)
}

/** Like `readRequest`, with pauses. */
export function* readLargeRequest(
  reader: KafkaReader,
  schema: ApiSchema,
  version: number,
): Pausable<unknown> {
  const format = formatOf(schema, version)
  if (format.isFlexible) skipTaggedFields(reader)
  return yield* schema.request.codec.readLarge!(reader, format)
}

export function* encodeResponse<Schema extends ApiSchema>(
  schema: Schema,
  { version, correlationId }: Pick<RequestHeader, 'version' | 'correlationId'>,
  response: ResponseOf<Schema>,
): Pausable<Buffer[]> {
  const writer = new KafkaWriter()
  writer.int32(0)
  writer.int32(correlationId)
  if (hasFlexibleResponseHeader(schema, version)) writer.unsignedVarint(0)
  yield* writePausing(schema.response.codec, writer, response, formatOf(schema, version))
  const frame = writer.finishParts()
  frame[0]!.writeInt32BE(sizeOf(frame) - 4)
  return frame
}

/** For a client. Returns the frame with its size. */
export function encodeRequest<Schema extends ApiSchema>(
  schema: Schema,
  { version, correlationId, clientId }: Omit<RequestHeader, 'key'>,
  request: Encodable<Schema['request']>,
): Buffer {
  const format = formatOf(schema, version)
  const writer = new KafkaWriter()
  writer.int32(0)
  writer.int16(schema.key)
  writer.int16(version)
  writer.int32(correlationId)
  nullableString.codec.write(writer, clientId, { version, isFlexible: false })
  if (format.isFlexible) writer.unsignedVarint(0)
  schema.request.codec.write(writer, request, format)
  const frame = writer.finish()
  frame.writeInt32BE(frame.length - 4)
  return frame
}

/** For a client. Reads what follows the correlation ID. */
export function readResponse<Schema extends ApiSchema>(
  reader: KafkaReader,
  schema: Schema,
  version: number,
): Decoded<Schema['response']> {
  if (hasFlexibleResponseHeader(schema, version)) skipTaggedFields(reader)
  return schema.response.codec.read(reader, formatOf(schema, version))
}
