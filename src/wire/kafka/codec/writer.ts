import { isWorthReference } from '../../shared/response-parts.ts'

/** A byte string of at least this size is referenced until `finish`, so that it is copied only once. */
const referencedBytesMin = 4 * 1024
const firstBufferBytes = 256

/** Writes Kafka's primitive types. A number outside its type's range is a bug, and throws RangeError. */
export class KafkaWriter {
  private readonly parts: Uint8Array[] = []
  private buffer = Buffer.allocUnsafe(firstBufferBytes)
  /** The range of `buffer` that is written and not yet in `parts`. */
  private start = 0
  private end = 0

  int8(value: number): void {
    this.reserve(1)
    this.end = this.buffer.writeInt8(value, this.end)
  }

  int16(value: number): void {
    this.reserve(2)
    this.end = this.buffer.writeInt16BE(value, this.end)
  }

  int32(value: number): void {
    this.reserve(4)
    this.end = this.buffer.writeInt32BE(value, this.end)
  }

  int64(value: number): void {
    // The largest int64 was rounded up to 2^63 when it was read.
    if (value === 2 ** 63) {
      this.bigint64(2n ** 63n - 1n)
      return
    }
    this.int32(Math.floor(value / 2 ** 32))
    this.int32(Math.floor(value) | 0)
  }

  bigint64(value: bigint): void {
    this.reserve(8)
    this.end = this.buffer.writeBigInt64BE(value, this.end)
  }

  unsignedVarint(value: number): void {
    this.reserve(5)
    for (; value >= 0x80; value >>>= 7) this.buffer[this.end++] = value | 0x80
    this.buffer[this.end++] = value
  }

  /** The bytes must not change before `finish`. */
  raw(bytes: Uint8Array): void {
    if (bytes.length >= referencedBytesMin) {
      this.closePart()
      this.parts.push(bytes)
      return
    }
    this.reserve(bytes.length)
    this.buffer.set(bytes, this.end)
    this.end += bytes.length
  }

  utf8(text: string, byteLength: number): void {
    this.reserve(byteLength)
    this.end += this.buffer.write(text, this.end)
  }

  finish(): Buffer {
    if (this.parts.length === 0) return this.buffer.subarray(0, this.end)
    this.closePart()
    return Buffer.concat(this.parts)
  }

  /** Like `finish`, without copying large byte strings. Joining the records of a fetch would take several milliseconds. */
  finishParts(): Buffer[] {
    if (!this.parts.some(isWorthReference)) return [this.finish()]
    this.closePart()
    return this.parts.map(({ buffer, byteOffset, length }) => Buffer.from(buffer, byteOffset, length))
  }

  private reserve(bytes: number): void {
    if (this.end + bytes <= this.buffer.length) return
    this.closePart()
    this.buffer = Buffer.allocUnsafe(Math.max(bytes, 2 * this.buffer.length))
    this.start = 0
    this.end = 0
  }

  private closePart(): void {
    if (this.end > this.start) this.parts.push(this.buffer.subarray(this.start, this.end))
    this.start = this.end
  }
}
