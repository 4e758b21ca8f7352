/**
 * Memory for bytes that are dropped soon, such as the rows that one command reads. They are cut from shared slabs, because an
 * array of its own costs several times as much as a view. A slab is never reused, so the bytes stay valid, but any view keeps
 * its whole slab alive. A caller that holds many of them for long must use `detached`.
 */
import { type Bytes, copyOf, onHeapBytesMax } from './bytes.ts'

const slabBytes = 32 * 1024
/** Larger allocations get a buffer of their own, which bounds the unused space at the end of a slab. */
const sharedBytesMax = slabBytes / 4

class Slab {
  readonly buffer: ArrayBuffer
  readonly bytes: Uint8Array
  readonly view: DataView

  constructor(length: number) {
    this.buffer = new ArrayBuffer(length)
    this.bytes = new Uint8Array(this.buffer)
    this.view = new DataView(this.buffer)
  }
}

let shared = new Slab(0)
let used = 0

/** Where the last `reserve` has found its space. */
export let transient = shared

/** Returns the position of `length` zeroed bytes in `transient`. It creates no object unless the slab is full. */
export function reserve(length: number): number {
  if (length > sharedBytesMax) {
    transient = new Slab(length)
    return 0
  }
  if (used + length > shared.bytes.length) {
    shared = new Slab(slabBytes)
    used = 0
  }
  if (transient !== shared) transient = shared
  used += length
  return used - length
}

export function transientBytes(length: number): Bytes {
  if (length <= onHeapBytesMax) return new Uint8Array(length)
  const at = reserve(length)
  return new Uint8Array(transient.buffer, at, length)
}

/** A copy of [from, to). */
export function transientCopy(source: Bytes, from: number, to: number): Bytes {
  if (to - from <= onHeapBytesMax) return copyOf(source, from, to)
  const copy = transientBytes(to - from)
  copy.set(new Uint8Array(source.buffer, source.byteOffset + from, to - from))
  return copy
}

/** Returns the bytes, or a copy if they are a view of a slab. */
export function detached(bytes: Bytes): Bytes {
  // Reading the buffer of a short array would move it off V8's heap, and no short array comes from a slab.
  return bytes.length > onHeapBytesMax && bytes.buffer.byteLength === slabBytes
    ? new Uint8Array(bytes)
    : bytes
}
