/** A simple second implementation of Kafka's record batches, to test the fast one against. */
import assert from 'node:assert/strict'
import { crc32c } from '@node-rs/crc32'
import { codecOf, decompress } from '../../../../src/base/lib/compression/codecs.ts'
import type { BatchSequence } from '../../../../src/core/keyspace/streams/producers.ts'

/** Strings are latin1, so that they can hold any bytes. */
export interface KafkaRecord {
  readonly key: string | null
  readonly value: string | null
  readonly headers: readonly (readonly [name: string, value: string | null])[]
  readonly timestampMs: number
}

export interface BatchOptions extends Partial<BatchSequence> {
  readonly attributes?: number
  readonly compress?: (records: Buffer) => Buffer
}

export function kafkaRecord(given: string | Partial<KafkaRecord>): KafkaRecord {
  return {
    key: null,
    value: null,
    headers: [],
    timestampMs: 1_000,
    ...(typeof given === 'string' ? { value: given } : given),
  }
}

function varint(value: number): Buffer {
  const bytes: number[] = []
  let rest = (BigInt(value) << 1n) ^ (BigInt(value) >> 63n)
  for (; rest >= 128n; rest >>= 7n) bytes.push(Number(rest & 127n) | 128)
  return Buffer.from([...bytes, Number(rest)])
}

function sized(given: string | Buffer | null): Buffer {
  if (given === null) return varint(-1)
  return Buffer.concat([
    varint(given.length),
    typeof given === 'string' ? Buffer.from(given, 'latin1') : given,
  ])
}

export function batchOf(
  given: readonly (string | Partial<KafkaRecord>)[],
  options: BatchOptions = {},
): Buffer {
  const { producer = -1, epoch = producer < 0 ? -1 : 0, sequence = -1, attributes = 0, compress } = options
  const records = given.map(kafkaRecord)
  const baseMs = records[0]?.timestampMs ?? -1
  const body = Buffer.concat(
    records.map(({ key, value, headers, timestampMs }, i) =>
      sized(
        Buffer.concat([
          Buffer.of(0),
          varint(timestampMs - baseMs),
          varint(i),
          sized(key),
          sized(value),
          varint(headers.length),
          ...headers.flat().map(sized),
        ]),
      ),
    ),
  )
  const batch = Buffer.concat([Buffer.alloc(61), compress?.(body) ?? body])
  batch[16] = 2
  batch.writeInt16BE(attributes, 21)
  batch.writeInt32BE(records.length - 1, 23)
  batch.writeBigInt64BE(BigInt(baseMs), 27)
  batch.writeBigInt64BE(BigInt(producer), 43)
  batch.writeInt16BE(epoch, 51)
  batch.writeInt32BE(sequence, 53)
  batch.writeInt32BE(records.length, 57)
  return sealed(batch)
}

/** Corrects the length and the checksum. */
export function sealed(batch: Buffer): Buffer {
  batch.writeInt32BE(batch.length - 12, 8)
  batch.writeUInt32BE(crc32c(batch.subarray(21)), 17)
  return batch
}

/** Decodes any number of batches, and checks their headers. */
export function recordsOf(bytes: Buffer | null): (KafkaRecord & { readonly offset: number })[] {
  if (bytes === null || bytes.length === 0) return []
  const sent = bytes.subarray(0, 12 + bytes.readInt32BE(8))
  assert.equal(sent.readUInt32BE(17), crc32c(sent.subarray(21)))
  const codec = codecOf(sent[22]! & 7)
  const batch =
    codec === undefined
      ? sent
      : Buffer.concat([sent.subarray(0, 61), decompress(codec, sent.subarray(61), 1 << 24)!])
  let at = 61
  const number = () => {
    let value = 0n
    for (let shift = 0n, byte = 128; byte >= 128; shift += 7n) {
      byte = batch[at++]!
      value |= BigInt(byte & 127) << shift
    }
    return Number((value >> 1n) ^ -(value & 1n))
  }
  const text = () => {
    const length = number()
    if (length < 0) return null
    at += length
    return batch.toString('latin1', at - length, at)
  }
  const baseOffset = Number(batch.readBigInt64BE(0))
  const records = Array.from({ length: batch.readInt32BE(57) }, () => {
    const end = number() + at++
    const ownMs = Number(batch.readBigInt64BE(27)) + number()
    const timestampMs = (batch.readInt16BE(21) & 8) === 0 ? ownMs : Number(batch.readBigInt64BE(35))
    const record = { timestampMs, offset: baseOffset + number(), key: text(), value: text() }
    const headers = Array.from({ length: number() }, () => [text()!, text()] as const)
    assert.equal(at, end)
    return { ...record, headers }
  })
  assert.equal(at, batch.length)
  assert.equal(baseOffset + batch.readInt32BE(23), records.at(-1)!.offset)
  assert.equal(
    Number(batch.readBigInt64BE(35)),
    records.reduce((max, each) => Math.max(max, each.timestampMs), 0),
  )
  return [...records, ...recordsOf(bytes.subarray(sent.length))]
}
