import { type Bytes, copyOf, onHeapBytesMax } from './bytes.ts'

/**
 * Allocates small byte arrays as consecutive views of larger slabs. A standalone array over 64 bytes lives outside the
 * V8 heap and must be tracked by the garbage collector, which makes it several times as expensive as a view.
 *
 * A slab lives as long as any of its views. Use an arena for data that is freed in allocation order, such as the rows
 * of one replica, and never share one between owners.
 */
export class Arena {
  private slab = nothing
  private left = 0
  /** The first few small allocations get their own arrays, because many arenas serve only one command. */
  private looseLeft = 8

  /** Returns zero-filled bytes that overlap no other allocation. */
  take(bytes: number): Bytes {
    if (bytes > ownBytes) return new Uint8Array(bytes)
    if (bytes >= this.left) {
      if (bytes <= onHeapBytesMax && this.looseLeft > 0) {
        this.looseLeft--
        return new Uint8Array(bytes)
      }
      this.slab = new ArrayBuffer(slabBytes)
      this.left = slabBytes
    }
    const from = slabBytes - this.left
    this.left -= bytes
    return new Uint8Array(this.slab, from, bytes)
  }

  /** A copy of [from, to). */
  copy(bytes: Bytes, from: number, to: number): Bytes {
    if (to - from <= onHeapBytesMax) return copyOf(bytes, from, to)
    const copy = this.take(to - from)
    copy.set(new Uint8Array(bytes.buffer, bytes.byteOffset + from, to - from))
    return copy
  }
}

const slabBytes = 8 * 1024
/** Larger allocations get their own array, which bounds the unused space at the end of a slab. */
const ownBytes = 1024
const nothing = new ArrayBuffer(0)
