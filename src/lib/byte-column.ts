import { type Bytes, latin1Of, writeLatin1 } from './bytes.ts'

const slabBytes = 8 * 1024
/** What is longer is kept as it is: a slab's rest that is left unused is never more. */
const packedBytesMax = 1024
const noSlab = new Uint8Array(0)

/**
 * Byte strings in numbered slots, without an object for each: short ones are copied side by side into slabs. Objects that are
 * kept for a while are what collections cost: each is copied twice and then marked again and again.
 *
 * Nothing in a slab is ever overwritten, so a view stays true. A slab lives as long as a slot or a view refers to it: the
 * column is for what is forgotten in about the order in which it came.
 */
export class ByteColumn {
  /** By slot; null: it is empty. */
  private readonly slabs: (Bytes | null)[]
  /** Two a slot: where in the slab it begins, and its length. */
  private readonly places: Int32Array
  private slab = noSlab
  private filled = 0

  constructor(size: number) {
    this.slabs = new Array(size).fill(null)
    this.places = new Int32Array(2 * size)
  }

  /** Long bytes must not change afterwards. */
  set(slot: number, bytes: Bytes): void {
    const { length } = bytes
    if (length > packedBytesMax) this.place(slot, bytes, 0, length)
    else {
      const from = this.reserve(slot, length)
      this.slab.set(bytes, from)
    }
  }

  /** `text` has a char a byte. */
  setText(slot: number, text: string): void {
    if (text.length > packedBytesMax) {
      const bytes = new Uint8Array(text.length)
      this.place(slot, bytes, 0, writeLatin1(text, bytes, 0))
    } else {
      const from = this.reserve(slot, text.length)
      writeLatin1(text, this.slab, from)
    }
  }

  clear(slot: number): void {
    this.place(slot, null, 0, 0)
  }

  /** Makes `slot` hold what `source` of another column does, without a copy. */
  share(slot: number, other: ByteColumn, source: number): void {
    this.place(slot, other.slabs[source]!, other.places[2 * source]!, other.length(source))
  }

  /** 0 for an empty slot. */
  length(slot: number): number {
    return this.places[2 * slot + 1]!
  }

  /** A view; null for an empty slot. */
  bytes(slot: number): Bytes | null {
    const from = this.places[2 * slot]!
    return this.slabs[slot]?.subarray(from, from + this.length(slot)) ?? null
  }

  /** Its bytes from `skipped` on, a char each. */
  text(slot: number, skipped: number): string {
    const from = this.places[2 * slot]!
    return latin1Of(this.slabs[slot]!, from + skipped, from + this.length(slot))
  }

  /** Whether `text` stands in it, `skipped` bytes from its beginning. */
  has(slot: number, text: string, skipped: number): boolean {
    if (skipped + text.length > this.length(slot)) return false
    const slab = this.slabs[slot]!
    const from = this.places[2 * slot]! + skipped
    for (let i = 0; i < text.length; i++) if (slab[from + i] !== text.charCodeAt(i)) return false
    return true
  }

  /** Gives the slot room in the slab, which may be a new one afterwards, and answers where. */
  private reserve(slot: number, length: number): number {
    if (this.filled + length > this.slab.length) {
      this.slab = new Uint8Array(slabBytes)
      this.filled = 0
    }
    const from = this.filled
    this.filled += length
    this.place(slot, this.slab, from, length)
    return from
  }

  private place(slot: number, slab: Bytes | null, from: number, length: number): void {
    this.slabs[slot] = slab
    this.places[2 * slot] = from
    this.places[2 * slot + 1] = length
  }
}
