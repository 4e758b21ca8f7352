/** Converts records between the forms that callers use and the form that is sent. */
import type { Record as ProtoRecord } from '../../base/gen/log/v1/log.ts'
import type { Decode } from '../commands/reply.ts'
import type { Input } from '../commands/table.ts'
import { toBytes } from '../core/input.ts'
import { any, flag, integer, optionsOf } from '../core/options.ts'
import { type HeadersInput, protoHeaders, type RecordHeaders, readHeaders } from './headers.ts'

export interface RecordOptions {
  /** Records with the same key go to the same partition and keep their order. */
  readonly key?: Input | null | undefined
  readonly headers?: HeadersInput | undefined
  /** An application-defined number from 0 to 2^32 - 1. */
  readonly type?: number | undefined
  /** A time of the producer's choice, in Unix milliseconds. Kafka consumers see it as the record's timestamp. */
  readonly producerTimestampMs?: number | undefined
  /**
   * Whether an empty value is null. By default it is null in a compacted stream, where null deletes the key, and empty in
   * any other.
   */
  readonly isNull?: boolean | undefined
}

export const recordOptions = {
  key: any<Input | null>(),
  headers: any<HeadersInput>(),
  type: integer(0, 0xffff_ffff),
  producerTimestampMs: integer(0, 2 ** 52 - 1),
  isNull: flag,
}

export interface ProduceOptions extends RecordOptions {
  /** The target partition. By default the record's key selects it, and batches without keys rotate. */
  readonly partition?: number | undefined
}

export const produceOptions = { partition: integer(0, 0xffff_ffff), ...recordOptions }

/** A consumed record is a valid new one. Its stream, partition, offset and timestamp are assigned again. */
export interface NewRecord extends RecordOptions {
  readonly value: Input
}

/** A record as a consumer receives it. */
export interface StreamRecord<Data> {
  readonly stream: string
  readonly partition: number
  readonly offset: number
  readonly value: Data
  readonly key: Data | null
  readonly headers: RecordHeaders<Data>
  readonly type: number
  /** Unix milliseconds on the shard's clock. It never decreases within a partition. */
  readonly timestampMs: number
  /** The time that the producer gave the record, if any. */
  readonly producerTimestampMs?: number
  /** Whether an empty value is null. Absent if the value is not empty or its producer did not say. */
  readonly isNull?: boolean
  /** The indexes of the headers whose values are null. Absent if there are none. */
  readonly nullHeaders?: readonly number[]
}

const ownFields = { value: any<Input>(), ...recordOptions }
const consumedFields = {
  ...ownFields,
  stream: any(),
  partition: any(),
  offset: any(),
  timestampMs: any(),
  nullHeaders: any(),
}

/** The approximate overhead of a record. */
const recordBytes = 64

/** Throws a TypeError whose message starts with `where`. */
export function protoRecord(given: Input | NewRecord, common: RecordOptions, where: string): ProtoRecord {
  const record: NewRecord =
    typeof given === 'object' && given !== null && !(given instanceof Uint8Array) ? given : { value: given }
  const own = optionsOf(record, 'offset' in record ? consumedFields : ownFields, where)
  const { value, key = common.key, headers = common.headers, type = common.type ?? 0 } = own
  const { producerTimestampMs = common.producerTimestampMs, isNull = common.isNull } = own
  return {
    value: toBytes(value as Input, `${where}: value`),
    offset: 0n,
    term: 0n,
    type,
    key: key === undefined || key === null ? undefined : toBytes(key, `${where}: key`),
    headers: headers === undefined ? [] : protoHeaders(headers, where),
    timestampMs: 0n,
    crc: undefined,
    producerTimestampMs: producerTimestampMs === undefined ? undefined : BigInt(producerTimestampMs),
    isNull,
  }
}

/** The inverse of `protoRecord`. */
export function newRecord({
  value,
  key,
  type,
  headers,
  producerTimestampMs,
  isNull,
}: ProtoRecord): NewRecord & { readonly key: Buffer | undefined } {
  return {
    value,
    key,
    type,
    isNull,
    headers: headers.map(header => [header.name, header.isNull === true ? null : header.value] as const),
    producerTimestampMs: producerTimestampMs === undefined ? undefined : Number(producerTimestampMs),
  }
}

/** Returns the approximate size of a record in memory and on the network. */
export function bytesOf({ value, key, headers }: Pick<ProtoRecord, 'value' | 'key' | 'headers'>): number {
  let bytes = recordBytes + value.byteLength + (key?.byteLength ?? 0)
  for (const header of headers) bytes += recordBytes + header.name.length + header.value.byteLength
  return bytes
}

export function readRecord<Data>(
  { value, offset, key, headers, type, timestampMs, producerTimestampMs, isNull }: ProtoRecord,
  stream: string,
  partition: number,
  decode: Decode<Data>,
): StreamRecord<Data> {
  const record: { -readonly [Name in keyof StreamRecord<Data>]: StreamRecord<Data>[Name] } = {
    stream,
    partition,
    offset: Number(offset),
    value: decode(value),
    key: key === undefined ? null : decode(key),
    headers: readHeaders(headers, decode),
    type,
    timestampMs: Number(timestampMs),
  }
  if (producerTimestampMs !== undefined) record.producerTimestampMs = Number(producerTimestampMs)
  if (isNull !== undefined) record.isNull = isNull
  if (headers.some(header => header.isNull))
    record.nullHeaders = headers.flatMap((header, i) => (header.isNull === true ? [i] : []))
  return record
}
