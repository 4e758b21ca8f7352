import { type Bytes, onHeapBytesMax } from './bytes.ts'

/**
 * Small byte arrays, cut one after the other from larger ones: an array of its own beyond 64 bytes is an allocation outside of
 * V8's heap that the collector has to look after, and costs several times as much as a view.
 *
 * A slab lives as long as anything cut from it. So an arena is for what is made, kept and forgotten in one order, such as
 * the rows of one replica; arenas of many owners are never one.
 */
export class Arena {
  private slab = nothing
  private left = 0

  /** Zeroes, of which nobody else has any. */
  take(bytes: number): Bytes {
    if (bytes > ownBytes) return new Uint8Array(bytes)
    if (bytes >= this.left) {
      this.slab = new ArrayBuffer(slabBytes)
      this.left = slabBytes
    }
    const from = slabBytes - this.left
    this.left -= bytes
    return new Uint8Array(this.slab, from, bytes)
  }

  /** A copy of the first `length` bytes. */
  copy(bytes: Bytes, length: number): Bytes {
    const copy = length <= onHeapBytesMax ? new Uint8Array(length) : this.take(length)
    if (length > onHeapBytesMax) copy.set(new Uint8Array(bytes.buffer, bytes.byteOffset, length))
    else for (let at = 0; at < length; at++) copy[at] = bytes[at]!
    return copy
  }
}

const slabBytes = 8 * 1024
/** What is longer gets an array of its own: a slab's rest that is left unused is never more. */
const ownBytes = 1024
const nothing = new ArrayBuffer(0)
