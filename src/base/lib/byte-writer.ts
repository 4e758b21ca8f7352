import type { Arena } from './arena.ts'
import { BrokenInvariant } from './assert.ts'
import { type Bytes, copyBytes, copyOf, writeLatin1 } from './bytes.ts'
import { disposable, dispose } from './disposable.ts'
import { writeVarint } from './varint.ts'

/**
 * An append-only byte buffer. Integers are either fixed-width big-endian or varints in their shortest form (LEB128:
 * seven bits per byte, least significant first, with the high bit set if more bytes follow).
 */
export class ByteWriter {
  private bytes: Uint8Array
  private length = 0

  constructor(bytesExpected = 64) {
    // Writers are short-lived, so they reuse a few buffers and only `finish` allocates. A writer that an error
    // interrupts never returns its buffer, so a missing one is replaced.
    this.bytes = bytesExpected > spareBytes ? unzeroed(bytesExpected) : (spares.pop() ?? unzeroed(spareBytes))
  }

  /** Number of bytes written so far. */
  get written(): number {
    return this.length
  }

  private reserve(bytes: number): void {
    // This part is small enough to be inlined.
    if (this.length + bytes > this.bytes.length) this.grow(bytes)
  }

  private grow(bytes: number): void {
    const grown = unzeroed(Math.max(this.bytes.length * 2, this.length + bytes))
    grown.set(this.bytes.subarray(0, this.length))
    recycle(this.bytes)
    this.bytes = grown
  }

  byte(value: number): void {
    this.reserve(1)
    this.bytes[this.length++] = value
  }

  /** Writes a nonnegative safe integer in one to eight bytes. */
  varint(value: number): void {
    // This part is small enough to be inlined.
    if ((value & 0x7f) === value) this.byte(value)
    else this.longVarint(value)
  }

  private longVarint(value: number): void {
    // This is a hot path, so the message is built only on failure.
    if (!(Number.isSafeInteger(value) && value >= 0))
      throw new BrokenInvariant(`${value} is not a valid varint`)
    this.reserve(8)
    this.length = writeVarint(this.bytes, this.length, value)
  }

  /** Delta-encodes ascending numbers as varints: the first number, then the difference of each from its predecessor. */
  differences(ascending: readonly number[]): void {
    this.reserve(8 * ascending.length)
    const { bytes } = this
    let last = 0
    for (let i = 0; i < ascending.length; i++) {
      const difference = ascending[i]! - last
      last += difference
      if (difference >= 0 && difference < 0x80) bytes[this.length++] = difference
      else this.varint(difference)
    }
  }

  /** Writes eight bytes of big-endian two's complement. */
  int64(value: bigint): void {
    this.reserve(8)
    new DataView(this.bytes.buffer, this.bytes.byteOffset).setBigInt64(this.length, value)
    this.length += 8
  }

  raw(bytes: Bytes): void {
    this.reserve(bytes.length)
    this.bytes.set(bytes, this.length)
    this.length += bytes.length
  }

  /** Writes a varint length, then the latin1 string `text`. */
  sizedLatin1(text: string): void {
    this.varint(text.length)
    this.latin1(text)
  }

  latin1(text: string): void {
    this.reserve(text.length)
    this.length = writeLatin1(text, this.bytes, this.length)
  }

  /** Writes a varint length, then the bytes. */
  sized(bytes: Bytes): void {
    this.varint(bytes.length)
    this.raw(bytes)
  }

  /** Like `sized` for a part of `source`, without creating a view. */
  sizedRange(source: Bytes, from: number, to: number): void {
    this.varint(to - from)
    this.reserve(to - from)
    this.length = copyBytes(source, from, to, this.bytes, this.length)
  }

  /** Returns the output in its own buffer or in the arena. The writer must not be used afterward. */
  finish(arena: Arena | null = null): Bytes {
    const { length } = this.bytes
    // Return a large, nearly full buffer directly, because a copy would double the garbage.
    const isFit = length > spareBytes && length - this.length <= length / 16
    const written = isFit
      ? this.bytes.subarray(0, this.length)
      : (arena?.copy(this.bytes, 0, this.length) ?? copyOf(this.bytes, 0, this.length))
    this.release(isFit)
    return written
  }

  /** Like `finish`, but copies the output to a position in `target`. */
  finishInto(target: Bytes, at: number): void {
    target.set(this.bytes.subarray(0, this.length), at)
    this.release()
  }

  private release(isInUse = false): void {
    recycle(this.bytes, isInUse)
    this.bytes = nothing
    this.length = 0
  }
}

const spareBytes = 16 * 1024
/** Enough for the writers that are nested in one another. */
const sparesMax = 8
const disposedBytesMin = 4 * 1024 * 1024
const spares: Uint8Array[] = []
const nothing = new Uint8Array(0)

function recycle(bytes: Uint8Array, isInUse = false): void {
  if (bytes.length === spareBytes && spares.length < sparesMax) spares.push(bytes)
  // The discarded buffers of one large reply add up to twice its size.
  else if (bytes.length >= disposedBytesMin && !isInUse) dispose(disposable(bytes))
}

/** Allocates unpooled, uninitialized memory. Bytes that were not written are never read. */
function unzeroed(bytes: number): Uint8Array {
  return new Uint8Array(Buffer.allocUnsafeSlow(bytes).buffer)
}
