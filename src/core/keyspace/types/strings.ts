import { type Bytes, emptyBytes, partOf } from '../../../base/lib/bytes.ts'
import type { LongValue, StringHeader } from '../rows/rows.ts'

/** A string of which one command reads or changes parts. For a long one, that costs only those parts (rows/long-row.ts). */
export class StringParts {
  /** Undefined for a missing key, which counts as empty. */
  readonly header: StringHeader | undefined
  /** The current value is in this if the string is long, and otherwise in `short`. */
  long: LongValue | undefined
  short: Bytes
  private isCopy = false

  constructor(header: StringHeader | undefined) {
    this.header = header
    this.long = header?.long
    this.short = header === undefined || this.long !== undefined ? emptyBytes : header.value
  }

  get length(): number {
    return (this.long?.bytes ?? this.short).length
  }

  /** Returns what the string has of [from, to). Do not modify the result, or keep it across a `write`. */
  read(from = 0, to = this.length): Bytes {
    const end = Math.min(to, this.length)
    if (from >= end) return emptyBytes
    return this.long?.bytes.slice(from, end) ?? partOf(this.short, from, end)
  }

  /** Overwrites a part, after padding the string with zeros up to `at`. `Keyspace.putParts` stores the result. */
  write(at: number, part: Bytes): void {
    const { long, short } = this
    if (long !== undefined) {
      this.long = { bytes: long.bytes.with(at, part), origin: long.origin }
      return
    }
    if (!this.isCopy || at + part.length > short.length) {
      this.short = new Uint8Array(Math.max(short.length, at + part.length))
      this.short.set(short)
      this.isCopy = true
    }
    this.short.set(part, at)
  }
}
