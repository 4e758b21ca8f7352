/**
 * Writes protobuf primitives into a buffer whose size is known in advance. Raft groups wait while peer messages are
 * encoded, and all numbers between nodes are safe integers. A sizing pass with plain arithmetic costs a fraction of
 * growing a buffer, shifting bytes after a length prefix and using bigint.
 */
import { assert } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { writeVarint } from '../../base/lib/varint.ts'

/** A gathering sink references byte strings of at least this size instead of copying them. */
export const apartBytesMin = 8 * 1024

export class ByteSink {
  private readonly buffer: Buffer
  private at = 0
  /**
   * The finished parts, up to the last referenced byte string. The rest of the output starts at `from` in the buffer.
   */
  private readonly parts: Buffer[] = []
  private from = 0
  private readonly isGathering: boolean

  /** If `isGathering` is set, byte strings of `apartBytesMin` or more are not copied, and `bytes` must exclude them. */
  constructor(bytes: number, isGathering = false) {
    this.buffer = Buffer.allocUnsafe(bytes)
    this.isGathering = isGathering
  }

  byte(value: number): void {
    this.buffer[this.at++] = value
  }

  /** `value` is a safe integer ≥ 0. */
  varint(value: number): void {
    this.at = writeVarint(this.buffer, this.at, value)
  }

  /** Writes a tag of one byte and a varint. */
  tagged(tag: number, value: number): void {
    const { buffer, at } = this
    buffer[at] = tag
    if (value < 0x80) {
      buffer[at + 1] = value
      this.at = at + 2
    } else this.at = writeVarint(buffer, at + 1, value)
  }

  bytes(value: Bytes): void {
    this.varint(value.length)
    if (this.isGathering && value.length >= apartBytesMin) {
      this.seal()
      this.parts.push(Buffer.from(value.buffer, value.byteOffset, value.length))
      return
    }
    this.buffer.set(value, this.at)
    this.at += value.length
  }

  private seal(): void {
    if (this.from < this.at) this.parts.push(this.buffer.subarray(this.from, this.at))
    this.from = this.at
  }

  /** Returns the whole output as a list of buffers. */
  gathered(): Buffer[] {
    const last = this.finish()
    if (this.parts.length === 0) return [last]
    this.seal()
    return this.parts
  }

  finish(): Buffer {
    assert(this.at === this.buffer.length, () => `${this.at} bytes written, ${this.buffer.length} expected`)
    return this.buffer
  }
}
