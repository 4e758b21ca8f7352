/**
 * A minimal ConsumeResponse decoder for benchmark consumers. It reads each record's offset, type and value length and
 * skips the rest, because the objects and bigints of the generated decoder would add too much overhead.
 *
 *   ConsumeResponse { 2 record Record · 16 records repeated Record · 17 … 19 varints }
 *   Record          { 1 value bytes · 2 offset varint · 4 type varint · others }
 */
import { ByteReader, Malformed } from '../../base/lib/byte-reader.ts'
import type { Bytes } from '../../base/lib/bytes.ts'

export interface Arrived {
  readonly records: number
  /** Total size of the records' values. */
  readonly valueBytes: number
  /** The half-open range of offsets. */
  readonly from: number
  readonly to: number
  /** The nonzero record types, in record order. */
  readonly types: readonly number[]
}

const tag = {
  record: (2 << 3) | 2,
  records: (16 << 3) | 2,
  value: (1 << 3) | 2,
  offset: (2 << 3) | 0,
  type: (4 << 3) | 0,
} as const

/** Throws Malformed if the response is invalid or its offsets have a gap. */
export function readArrived(response: Bytes): Arrived {
  const reader = new ByteReader(response)
  const types: number[] = []
  let records = 0
  let valueBytes = 0
  let from = 0
  let to = 0
  while (!reader.isAtEnd) {
    const next = reader.varint()
    if (next !== tag.records && next !== tag.record) {
      skip(reader, next)
      continue
    }
    const bytes = reader.varint()
    const left = reader.remaining - bytes
    if (left < 0) throw new Malformed('a record extends past the end of its response')
    let offset = 0
    while (reader.remaining > left) {
      const field = reader.varint()
      if (field === tag.value) valueBytes += reader.sized().length
      else if (field === tag.offset) offset = reader.varint()
      else if (field === tag.type) types.push(reader.varint())
      else skip(reader, field)
    }
    if (reader.remaining !== left) throw new Malformed('a record ends in the middle of a field')
    if (records === 0) from = offset
    else if (offset !== to) throw new Malformed(`expected offset ${to} but received ${offset}`)
    records += 1
    to = offset + 1
  }
  return { records, valueBytes, from, to, types }
}

function skip(reader: ByteReader, next: number): void {
  switch (next & 7) {
    case 0:
      reader.varint()
      return
    case 1:
      reader.raw(8)
      return
    case 2:
      reader.sized()
      return
    case 5:
      reader.raw(4)
      return
    default:
      throw new Malformed(`wire type ${next & 7}`)
  }
}
