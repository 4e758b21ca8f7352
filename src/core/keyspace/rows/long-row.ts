/**
 * The header row of a long string, as it is held in memory. Its value is in pages, so changing a part of it, its expiry or its
 * name copies nothing else. A checkpoint stores the same bytes as for any other string.
 */
import { type Bytes, copyOf } from '../../../base/lib/bytes.ts'
import { PagedBytes } from '../../../base/lib/paged-bytes.ts'
import {
  decodeHeader,
  emptyRow,
  encodeHeader,
  type LongValue,
  type StringHeader,
  typeBytes,
  valueOfHeader,
} from './rows.ts'

export type RowValue = Bytes | LongRow

/** Copying a shorter value costs no more than editing its pages. Edits never shorten one, so every replica still finds it long. */
const longValueBytesMin = 8 * 1024

export class LongRow {
  /** The header of an empty string with the same revision and expiry. */
  readonly head: Bytes
  readonly value: LongValue

  constructor(head: Bytes, value: LongValue) {
    this.head = head
    this.value = value
  }

  /** Returns null unless the header is that of a long string. It copies only the head. */
  static of(row: RowValue): LongRow | null {
    if (row instanceof LongRow) return row
    if (row.length < longValueBytesMin || row[0] !== typeBytes.string) return null
    const value = valueOfHeader(row)
    if (value.length < longValueBytesMin) return null
    return new LongRow(copyOf(row, 0, row.length - value.length), {
      bytes: new PagedBytes(value),
      origin: null,
    })
  }

  static ofHeader({ revision, expiresAtMs }: StringHeader, value: LongValue): LongRow {
    return new LongRow(encodeHeader({ type: 'string', revision, expiresAtMs, value: emptyRow }), value)
  }

  get length(): number {
    return this.head.length + this.value.bytes.length
  }

  /** Its `value` is put together only if it is used. */
  header(): StringHeader {
    const { revision, expiresAtMs } = decodeHeader(this.head, false)
    const long = this.value
    let whole: Bytes | undefined
    return {
      type: 'string',
      revision,
      expiresAtMs,
      long,
      get value() {
        whole ??= long.bytes.slice()
        return whole
      },
    }
  }

  /** Copies the row as it is stored into `out`, which must be zero there. */
  copyTo(out: Uint8Array, at: number): void {
    const { head, value } = this
    out.set(head, at)
    value.bytes.copyTo(0, value.bytes.length, out, at + head.length)
  }

  /** The row as a store keeps it, which holds on to no earlier version. */
  settled(): LongRow {
    return new LongRow(this.head, { bytes: this.value.bytes.compacted(), origin: null })
  }
}

/** Returns the row as it is stored, or with `isHeaderOnly` its start. */
export function bytesOf(row: RowValue, isHeaderOnly = false): Bytes {
  if (!(row instanceof LongRow)) return row
  if (isHeaderOnly) return row.head
  const bytes = new Uint8Array(row.length)
  row.copyTo(bytes, 0)
  return bytes
}
