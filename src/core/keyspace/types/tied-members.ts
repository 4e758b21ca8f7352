/**
 * The order of *tied* members of a sorted set: long ones (element-names.ts) with the same score and the same first 512 bytes.
 * They are adjacent in the tree, whose entries lack the bytes that order them.
 *
 * ```
 *   placed entry   its first 512 bytes, SHA-256 (32), 1 (1)     inserted at the rank of the full name
 *   hashed entry   its first 512 bytes, SHA-256 (32)            in the order of the hash, written below feature level 14
 * ```
 * Invariant: the entries of one tie are all placed or all hashed. Among placed entries, a name is found by a binary search
 * over ranks, which reads O(log n) full names. A hashed tie is read whole and sorted whenever its order matters.
 */
import { LimitError } from '../../../base/errors.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import { type Bytes, compareRanges } from '../../../base/lib/bytes.ts'
import type { Bound, CountedTree, Entry } from '../rows/counted-tree.ts'
import { longRowNameBytes, shortNameBytesMax } from '../rows/element-names.ts'

const placedMark = '\x01'
const afterAllEntries = '\xff'.repeat(longRowNameBytes - shortNameBytesMax + 2)
/** The most that a command sorts, besides the members that it returns. */
const sortedBytesMax = 64 * 1024 * 1024

const compareBytes = (a: Bytes, b: Bytes) => compareRanges(a, 0, a.length, b, 0, b.length)

export const isHashedEntry = (length: number) => length === longRowNameBytes

/** One tie, which may be empty. It is valid until the tree changes. */
export class Tie {
  /** The ranks of its members. */
  readonly from: number
  readonly to: number
  private readonly tree: CountedTree
  private readonly lowest: Bound
  private readonly fullName: (entry: string) => Bytes
  private sorted: Bytes[] | null = null

  /** `member` is a long name or its entry. */
  constructor(tree: CountedTree, { score, member }: Entry, fullName: Tie['fullName']) {
    const shared = member.slice(0, shortNameBytesMax)
    this.tree = tree
    this.fullName = fullName
    this.lowest = { score, member: `${shared}\0` }
    this.from = tree.countBefore(this.lowest)
    this.to = tree.countBefore({ score, member: shared + afterAllEntries })
  }

  get isEmpty(): boolean {
    return this.from === this.to
  }

  get isPlaced(): boolean {
    return !this.isEmpty && !isHashedEntry(this.entryAt(this.from).length)
  }

  /** Returns the number of members of the whole set that sort before this name. Throws INVALID_ARGUMENT. */
  countBefore(name: Bytes): number {
    const nameAt = this.isPlaced
      ? (rank: number) => this.fullName(this.entryAt(rank))
      : (rank: number) => this.sortedNames(sortedBytesMax)[rank - this.from]!
    return firstWhere(this.from, this.to, rank => compareBytes(nameAt(rank), name) >= 0)
  }

  /** The tie must be placed or empty. */
  insert(name: Bytes, rowName: string): void {
    const entry = { score: this.lowest.score, member: rowName + placedMark }
    this.tree.insertAt(this.countBefore(name), entry, this.lowest)
  }

  /** Returns the members of a hashed tie that have ranks in [from, to). Throws INVALID_ARGUMENT. */
  namesIn(from: number, to: number): Bytes[] {
    const isWhole = from <= this.from && to >= this.to
    const names = this.sortedNames(isWhole ? Number.POSITIVE_INFINITY : sortedBytesMax)
    return names.slice(Math.max(0, from - this.from), to - this.from)
  }

  private entryAt(rank: number): string {
    return this.tree.slice(rank, rank + 1)[0]!.member
  }

  private sortedNames(bytesMax: number): Bytes[] {
    if (this.sorted !== null) return this.sorted
    const names: Bytes[] = []
    for (let rank = this.from, bytes = 0; rank < this.to; rank++) {
      names.push(this.fullName(this.entryAt(rank)))
      bytes += names.at(-1)!.length
      if (bytes > bytesMax)
        throw new LimitError('INVALID_ARGUMENT', {
          what: `position among ${this.to - this.from} members with one score that share their first ${shortNameBytesMax} bytes`,
          accepted: `at most ${bytesMax} bytes of such members from an earlier release; add them to a new key, which has no such limit`,
        })
    }
    this.sorted = names.sort(compareBytes)
    return names
  }
}
