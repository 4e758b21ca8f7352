/**
 * The two forms (forms.ts) of a sorted set. In rows, each member is stored twice: in an 'f' row with its score, so that a score
 * lookup is one read, and in an order-statistic tree ('n' rows, rows/counted-tree.ts). Cost in rows, for n members of m bytes:
 *
 * ```
 *   ZSCORE        1                     ZADD, ZREM, ZINCRBY   1 + O(log n) per member; each node is written once
 *   ZCARD         the header            ZRANK, a bound        1 + O(log n)
 *   ZSCAN         1 per member          ZRANGE                O(log n) + 1 per 1,800 / (10 + m) entries
 * ```
 * Invariant: the 'f' rows and the tree hold the same members with the same scores.
 */
import { featureLevels } from '../../../base/feature-levels.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import { type Bytes, compareRanges, copyOf, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import type { Keys } from '../keys.ts'
import { type Bound, CountedTree, compareWithBound, type Entry } from '../rows/counted-tree.ts'
import {
  ElementRows,
  isLongName,
  isMemberRow,
  longRowNameBytes,
  shortNameBytesMax,
} from '../rows/element-names.ts'
import {
  decodeScore,
  encodeScore,
  isPacked,
  type PackedHeader,
  type SortedSetHeader,
  scoreBytes,
} from '../rows/rows.ts'
import type { Form, FormMakers } from './forms.ts'
import { isHashedEntry, Tie } from './tied-members.ts'

/** What a member of a range counts for a supervisor. A range of more than about 12,000 members then moves to a thread. */
const meteredBytesPerMember = 1_600

/** Members and their scores, lowest first. */
export interface ScoredRange {
  readonly members: Slices
  readonly scores: readonly number[]
}

export type OnMember = (member: Bytes) => void

export interface SortedSetForm extends Form<'zset'> {
  score(member: Bytes): number | undefined
  /** `old` is what `score` has returned. */
  set(member: Bytes, score: number, old: number | undefined): void
  /** The member must have this score. */
  remove(member: Bytes, score: number): void
  rank(member: Bytes, score: number): number
  countBefore(bound: Bound): number
  /** The ranks must be within the set. */
  /** `onMember` sees each member that has a row, before the next one is read. */
  range(from: number, to: number, onMember?: OnMember): ScoredRange
  /** Must be called after the last change. */
  flush(): void
}

export const sortedSetForms: FormMakers<'zset', SortedSetForm> = {
  type: 'zset',
  create: generation => ({
    type: 'zset',
    revision: 0,
    expiresAtMs: null,
    generation,
    members: 0,
    root: 0,
    nextNode: 1,
  }),
  open: (keys, name, header) =>
    isPacked(header) ? new PackedSortedSet(header) : new SortedSetRows(keys, name, header),
  fill(form, items) {
    const { bytes } = items
    for (let i = 0; i < items.count; i++)
      form.set(
        copyOf(bytes, items.from(i) + scoreBytes, items.to(i)),
        decodeScore(bytes, items.from(i)),
        undefined,
      )
  },
}

export class PackedSortedSet implements SortedSetForm {
  readonly header: PackedHeader<'zset'>

  constructor(header: PackedHeader<'zset'>) {
    this.header = header
  }

  score(member: Bytes): number | undefined {
    const { items } = this.header
    const rank = this.rank(member)
    return rank < 0 ? undefined : decodeScore(items.bytes, items.from(rank))
  }

  set(member: Bytes, score: number, old: number | undefined): void {
    if (old !== undefined) this.remove(member)
    const rank = this.countBefore({ score, member: toLatin1(member) })
    this.header.items = this.header.items.splice(rank, 0, [encodeScore(score, member)])
  }

  remove(member: Bytes): void {
    this.header.items = this.header.items.splice(this.rank(member), 1, [])
  }

  /** It is -1 for a missing member. */
  rank(member: Bytes): number {
    const { items } = this.header
    const { bytes } = items
    const length = scoreBytes + member.length
    for (let i = 0, from = items.from(0), to = from; i < items.count; i++, from = to) {
      to = items.to(i)
      // Members often share a prefix, so the last byte tells most of them apart.
      if (to - from !== length || (length > scoreBytes && bytes[to - 1] !== member[member.length - 1]))
        continue
      if (compareRanges(bytes, from + scoreBytes, to, member, 0, member.length) === 0) return i
    }
    return -1
  }

  countBefore(bound: Bound): number {
    const { items } = this.header
    return firstWhere(0, items.count, i => {
      const from = items.from(i)
      return compareWithBound(items.bytes, from, from + scoreBytes, items.to(i), bound) >= 0
    })
  }

  range(from: number, to: number): ScoredRange {
    const { items } = this.header
    const members = new Slices(Math.max(0, to - from))
    const scores: number[] = []
    for (let i = from; i < to; i++) {
      members.add(items.bytes, items.from(i) + scoreBytes, items.to(i))
      scores.push(decodeScore(items.bytes, items.from(i)))
    }
    return { members, scores }
  }

  flush(): void {}
}

class SortedSetRows implements SortedSetForm {
  readonly header: SortedSetHeader
  private readonly keys: Keys
  private readonly name: string
  private readonly elements: ElementRows
  private openedTree: CountedTree | null = null

  constructor(keys: Keys, name: string, header: SortedSetHeader) {
    this.keys = keys
    this.name = name
    this.header = header
    this.elements = new ElementRows(header.generation)
  }

  private get tree(): CountedTree {
    this.openedTree ??= new CountedTree(this.keys.rows, this.header, why => this.keys.damaged(this.name, why))
    return this.openedTree
  }

  score(member: Bytes): number | undefined {
    const { elements } = this
    const bytes = this.keys.rows.get(elements.rowOf(member))
    if (bytes === undefined) return undefined
    if (!isMemberRow(elements.nameOf(member).length, bytes.length, scoreBytes))
      this.keys.rejectDamage(this.name, 'one of its members cannot be decoded')
    return decodeScore(bytes)
  }

  set(name: Bytes, score: number, old: number | undefined): void {
    const member = this.elements.nameOf(name)
    if (old === undefined) this.header.members++
    else this.removeEntry(name, old)
    this.keys.rows.put(this.elements.rowOf(name), encodeScore(score, isLongName(member) ? name : undefined))
    const tie = this.tieOf({ score, member })
    if (tie?.isPlaced || (tie?.isEmpty && this.sortsTies)) tie.insert(name, member)
    else this.tree.insert({ score, member })
  }

  remove(name: Bytes, score: number): void {
    this.removeEntry(name, score)
    this.keys.rows.delete(this.elements.rowOf(name))
    this.header.members--
  }

  private removeEntry(name: Bytes, score: number): void {
    const entry = { score, member: this.elements.nameOf(name) }
    const tie = this.tieOf(entry)
    if (tie?.isPlaced) this.tree.removeAt(tie.countBefore(name))
    else this.tree.remove(entry)
  }

  rank(name: Bytes, score: number): number {
    const entry = { score, member: this.elements.nameOf(name) }
    return this.orderedTieOf(entry)?.countBefore(name) ?? this.tree.countBefore(entry)
  }

  countBefore(bound: Bound): number {
    const { score, member } = bound
    const tie = member === null ? null : this.orderedTieOf({ score, member })
    return tie?.countBefore(fromLatin1(member!)) ?? this.tree.countBefore(bound)
  }

  private get sortsTies(): boolean {
    return this.keys.level >= featureLevels.tiedMembers
  }

  private tieOf(entry: Entry): Tie | null {
    return isLongName(entry.member) ? new Tie(this.tree, entry, each => this.fullName(each)) : null
  }

  /** Returns null if the order of the tree applies. */
  private orderedTieOf(entry: Entry): Tie | null {
    const tie = this.tieOf(entry)
    return this.sortsTies || tie?.isPlaced ? tie : null
  }

  private fullName(entry: string): Bytes {
    const row = this.keys.rows.get(this.elements.prefix + entry.slice(0, longRowNameBytes))
    if (row === undefined) throw this.keys.damaged(this.name, 'one of its members is missing')
    return row.subarray(scoreBytes)
  }

  range(from: number, to: number, onMember?: OnMember): ScoredRange {
    const inTree = new Slices(Math.max(0, to - from))
    const scores: number[] = []
    let hasLongName = false
    this.tree.visit(from, to, (score, bytes, memberAt, end) => {
      inTree.add(bytes, memberAt, end)
      scores.push(score)
      hasLongName ||= end - memberAt > shortNameBytesMax
    })
    // One row holds dozens of members, and the caller is about to sort or format each of them.
    this.keys.meter?.read(meteredBytesPerMember * scores.length)
    return {
      members:
        hasLongName || onMember !== undefined ? this.withFullNames(inTree, scores, from, onMember) : inTree,
      scores,
    }
  }

  /** `from` is the rank of the first entry. */
  private withFullNames(
    inTree: Slices,
    scores: readonly number[],
    from: number,
    onMember?: OnMember,
  ): Slices {
    const members = new Slices()
    const add = (name: Bytes) => {
      onMember?.(name)
      members.add(name, 0, name.length)
    }
    while (members.length < inTree.length) {
      const i = members.length
      const entry = inTree.source(i).subarray(inTree.from(i), inTree.to(i))
      if (entry.length <= shortNameBytesMax) add(entry)
      else if (!isHashedEntry(entry.length) || !this.sortsTies) add(this.fullName(toLatin1(entry)))
      else {
        const tie = this.tieOf({ score: scores[i]!, member: toLatin1(entry) })!
        const names = tie.namesIn(from + i, from + inTree.length)
        if (names.length === 0) throw this.keys.damaged(this.name, 'its index is out of order')
        names.forEach(add)
      }
    }
    return members
  }

  flush(): void {
    this.openedTree?.flush()
  }
}
