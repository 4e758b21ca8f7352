import { type Bytes, latin1Of, withoutExcess, writeLatin1 } from './bytes.ts'

const slabBytes = 8 * 1024
/** Longer values are not copied into a slab, which bounds the unused space at the end of a slab. */
const packedBytesMax = 1024
const noSlab = new Uint8Array(0)

/**
 * Stores byte strings in numbered slots without one object per value: short values are packed into slabs. Objects that
 * live for a while dominate garbage collection time, because each is copied twice and then marked repeatedly.
 *
 * Slabs are never overwritten, so views stay valid. A slab lives as long as any slot or view refers to it, so use a
 * column for data that is freed roughly in insertion order.
 */
export class ByteColumn {
  /** The slab of each slot, or null if the slot is empty. */
  private readonly slabs: (Bytes | null)[]
  /** Two numbers per slot: the offset in the slab and the length. */
  private readonly ranges: Int32Array
  private slab = noSlab
  private filled = 0

  constructor(size: number) {
    this.slabs = new Array(size).fill(null)
    this.ranges = new Int32Array(2 * size)
  }

  /** A long value may be stored by reference, so the caller must not modify it afterward. */
  set(slot: number, bytes: Bytes): void {
    const { length } = bytes
    if (length > packedBytesMax) this.assign(slot, withoutExcess(bytes), 0, length)
    else {
      const from = this.reserve(slot, length)
      this.slab.set(bytes, from)
    }
  }

  /** `text` is a latin1 string. */
  setText(slot: number, text: string): void {
    if (text.length > packedBytesMax) {
      const bytes = new Uint8Array(text.length)
      this.assign(slot, bytes, 0, writeLatin1(text, bytes, 0))
    } else {
      const from = this.reserve(slot, text.length)
      writeLatin1(text, this.slab, from)
    }
  }

  clear(slot: number): void {
    this.assign(slot, null, 0, 0)
  }

  /** Points `slot` at the value in slot `source` of another column, without copying. */
  share(slot: number, other: ByteColumn, source: number): void {
    this.assign(slot, other.slabs[source]!, other.ranges[2 * source]!, other.length(source))
  }

  /** Returns 0 for an empty slot. */
  length(slot: number): number {
    return this.ranges[2 * slot + 1]!
  }

  /** Returns a view without the first `skipped` bytes, or null for an empty slot. */
  bytes(slot: number, skipped = 0): Bytes | null {
    const from = this.ranges[2 * slot]!
    return this.slabs[slot]?.subarray(from + skipped, from + this.length(slot)) ?? null
  }

  /** Returns the value as a latin1 string, without its first `skipped` bytes. */
  text(slot: number, skipped: number): string {
    const from = this.ranges[2 * slot]!
    return latin1Of(this.slabs[slot]!, from + skipped, from + this.length(slot))
  }

  /** Whether the value contains `text` at offset `skipped`. */
  has(slot: number, text: string, skipped: number): boolean {
    if (skipped + text.length > this.length(slot)) return false
    const slab = this.slabs[slot]!
    const from = this.ranges[2 * slot]! + skipped
    for (let i = 0; i < text.length; i++) if (slab[from + i] !== text.charCodeAt(i)) return false
    return true
  }

  /** Allocates space for the slot, starting a new slab if needed, and returns its offset. */
  private reserve(slot: number, length: number): number {
    if (this.filled + length > this.slab.length) {
      this.slab = new Uint8Array(slabBytes)
      this.filled = 0
    }
    const from = this.filled
    this.filled += length
    this.assign(slot, this.slab, from, length)
    return from
  }

  private assign(slot: number, slab: Bytes | null, from: number, length: number): void {
    this.slabs[slot] = slab
    this.ranges[2 * slot] = from
    this.ranges[2 * slot + 1] = length
  }
}
