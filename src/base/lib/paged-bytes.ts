/**
 * A long byte string that can be changed without copying it. It never changes itself: `with` returns a new one that shares all
 * other pages, so readers, write buffers and checkpoints can each hold their own version.
 *
 * ```
 *  groups   │ – │ ● │ – │          each has 128 pages
 *  pages        │ – │ ● │ – │ …    a missing page or group shows the base, and zeros beyond its end
 * ```
 */
import { type Bytes, copyBytes, partOf } from './bytes.ts'

const pageBytes = 512
const groupPages = 128

type Group = readonly (Bytes | undefined)[]

/** Bytes, and the position at which they are written. */
export type Patch = readonly [at: number, bytes: Bytes]

export class PagedBytes {
  readonly length: number
  private readonly base: Bytes
  private readonly groups: readonly (Group | undefined)[]
  private readonly pages: number

  constructor(base: Bytes, length = base.length, groups: PagedBytes['groups'] = [], pages = 0) {
    this.base = base
    this.length = length
    this.groups = groups
    this.pages = pages
  }

  /** Returns the bytes with this part written over them. Zeros fill any space between their end and `at`. */
  with(at: number, part: Bytes): PagedBytes {
    const end = at + part.length
    const groups = this.groups.slice()
    let { pages } = this
    for (let from = at; from < end; ) {
      const number = Math.floor(from / pageBytes)
      const [index, start] = [Math.floor(number / groupPages), number * pageBytes]
      if (groups[index] === this.groups[index])
        groups[index] = groups[index]?.slice() ?? new Array(groupPages)
      const group = groups[index] as (Bytes | undefined)[]
      if (group[number % groupPages] === undefined) pages++
      const page = new Uint8Array(pageBytes)
      this.copyTo(start, start + pageBytes, page, 0)
      const to = Math.min(end, start + pageBytes)
      copyBytes(part, from - at, to - at, page, from - start)
      group[number % groupPages] = page
      from = to
    }
    return new PagedBytes(this.base, Math.max(this.length, end), groups, pages)
  }

  /** Returns [from, to), which must be within the bytes. Do not modify the result. */
  slice(from = 0, to = this.length): Bytes {
    if (this.pages === 0 && to <= this.base.length) return partOf(this.base, from, to)
    const out = new Uint8Array(to - from)
    this.copyTo(from, to, out, 0)
    return out
  }

  /** Copies [from, to) into `out`, which must be zero there. */
  copyTo(from: number, to: number, out: Uint8Array, at: number): void {
    const { base, groups } = this
    if (from < base.length) copyBytes(base, from, Math.min(to, base.length), out, at)
    for (let number = Math.floor(from / pageBytes); number * pageBytes < to; number++) {
      const page = groups[Math.floor(number / groupPages)]?.[number % groupPages]
      if (page === undefined) continue
      const start = number * pageBytes
      const first = Math.max(from, start)
      copyBytes(page, first - start, Math.min(to - start, pageBytes), out, at + first - from)
    }
  }

  /** Returns the same bytes in less memory, once there are enough pages to have paid for the copy. */
  compacted(): PagedBytes {
    return 4 * this.pages * pageBytes > this.length ? new PagedBytes(this.slice()) : this
  }

  /** The pages that differ from those of `earlier`, from which these bytes must stem through `with` alone. */
  patchesSince(earlier: PagedBytes): Patch[] {
    const patches: Patch[] = []
    for (const [index, group] of this.groups.entries()) {
      if (group === undefined || group === earlier.groups[index]) continue
      for (const [i, page] of group.entries()) {
        const at = (index * groupPages + i) * pageBytes
        if (page !== undefined && page !== earlier.groups[index]?.[i])
          patches.push([at, page.subarray(0, this.length - at)])
      }
    }
    return patches
  }
}
