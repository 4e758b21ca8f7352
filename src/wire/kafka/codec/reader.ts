import { isUtf8 } from 'node:buffer'
import { Malformed } from '../../../base/lib/byte-reader.ts'

/** Array elements and tagged fields in one message. One byte of input can decode to an object, so size alone is no bound. */
export const elementsMax = 250_000

/** Reads Kafka's primitive types. Every method throws Malformed if the input is truncated or invalid. */
export class KafkaReader {
  /** The number of array elements and tagged fields read so far. */
  elements = 0
  private readonly bytes: Buffer
  private readonly countMax: number
  private position = 0

  constructor(bytes: Buffer, countMax = elementsMax) {
    this.countMax = countMax
    this.bytes = bytes
  }

  get remaining(): number {
    return this.bytes.length - this.position
  }

  int8(): number {
    return this.bytes.readInt8(this.skip(1))
  }

  int16(): number {
    return this.bytes.readInt16BE(this.skip(2))
  }

  int32(): number {
    return this.bytes.readInt32BE(this.skip(4))
  }

  /** Rounds a value beyond 2^53 to the nearest double, which is not a safe integer. */
  int64(): number {
    return this.int32() * 2 ** 32 + (this.int32() >>> 0)
  }

  bigint64(): bigint {
    return this.bytes.readBigInt64BE(this.skip(8))
  }

  unsignedVarint(): number {
    let value = 0
    for (let shift = 0; shift < 35; shift += 7) {
      const byte = this.bytes[this.skip(1)]!
      value += (byte & 0x7f) * 2 ** shift
      if (byte < 0x80) return value
    }
    throw new Malformed(`the varint before byte ${this.position} is too long`)
  }

  /** Returns a view of the input. */
  raw(length: number): Buffer {
    return this.bytes.subarray(this.skip(length), this.position)
  }

  /** Rejects invalid UTF-8, because replacing it would give different names the same string. */
  utf8(length: number): string {
    const from = this.skip(length)
    const text = this.bytes.toString('utf8', from, this.position)
    if (text.includes('\ufffd') && !isUtf8(this.bytes.subarray(from, this.position)))
      throw new Malformed(`the string at byte ${from} is not UTF-8`)
    return text
  }

  /** Checks a count before anything is allocated for it. Every element takes at least one byte. */
  count(count: number): number {
    if (count > this.remaining) throw new Malformed(`${count} elements do not fit in ${this.remaining} bytes`)
    this.elements += count
    if (this.elements > this.countMax) throw new Malformed(`it has more than ${this.countMax} elements`)
    return count
  }

  /** Returns the position of the first skipped byte. */
  skip(length: number): number {
    const from = this.position
    if (length < 0 || length > this.remaining)
      throw new Malformed(`byte ${from} starts a field of ${length} bytes, but ${this.remaining} remain`)
    this.position += length
    return from
  }
}
