import { BrokenInvariant } from '../../lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { checkGrowth, type Keys } from '../keys.ts'
import { type Bound, CountedTree, type Entry } from '../rows/counted-tree.ts'
import { isLongName, isMember, rowNameOfBytes } from '../rows/element-names.ts'
import { decodeScore, encodeScore, endOf, prefixes, type SortedSetHeader } from '../rows/rows.ts'

/**
 * Sorted sets. Each member is stored twice: in an 'f' row with its score, so that a score lookup is one read, and in an
 * order-statistic tree ('n' rows, rows/counted-tree.ts). Cost in rows, for n members of m bytes:
 *
 * ```
 *   ZSCORE        1                     ZADD, ZREM, ZINCRBY   1 + O(log n) per member; each node is written once
 *   ZCARD         the header            ZRANK, a bound        1 + O(log n)
 *   ZSCAN         1 per member          ZRANGE                O(log n) + 1 per 1,800 / (10 + m) entries
 * ```
 * Invariant: the 'f' rows and the tree hold the same members with the same scores.
 */
export interface AddRule {
  /** NX adds only, XX updates only. */
  readonly only: 'new' | 'present' | null
  /** GT only raises scores and LT only lowers them. Both still add new members. */
  readonly move: 'up' | 'down' | null
  /** Add the given scores to the existing ones. */
  readonly isIncrement: boolean
}

/** A list of pairs. A long one can create them while it is iterated, to save memory. */
export interface ScoredMembers extends Iterable<readonly [score: number, member: Bytes]> {
  readonly length: number
}

/** The result for one (score, member) pair. The outcome is `rejected` if the rule prevented the change. */
export interface Added {
  readonly outcome: 'added' | 'updated' | 'same' | 'rejected'
  readonly score: number
}

export class SortedSets {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  /**
   * Returns one result per pair. Calls `notANumber`, which must throw, if an increment yields NaN. Throws WRONG_TYPE.
   */
  add(key: Bytes, pairs: ScoredMembers, rule: AddRule, notANumber: (member: Bytes) => never): Added[] {
    const name = toLatin1(key)
    if (rule.only === 'present' && this.keys.findTyped(name, 'zset') === undefined)
      return Array.from(pairs, ([score]) => ({ outcome: 'rejected', score }))
    const header = this.keys.findOrCreate(name, 'zset', newSortedSet)
    checkGrowth(header, pairs.length)
    const tree = this.treeOf(key, header)
    const results: Added[] = []
    for (const [given, memberBytes] of pairs) {
      const member = rowNameOfBytes(memberBytes)
      const old = this.load(key, header, member)
      if (old === undefined) {
        // Adding 0 normalizes -0 to 0, so that equal scores have one encoding.
        const score = 0 + given
        if (rule.only === 'present') results.push({ outcome: 'rejected', score })
        else {
          this.write(header, tree, { score, member }, memberBytes)
          header.members++
          results.push({ outcome: 'added', score })
        }
        continue
      }
      if (rule.only === 'new') {
        results.push({ outcome: 'rejected', score: old })
        continue
      }
      const score = rule.isIncrement ? old + given : 0 + given
      if (Number.isNaN(score)) notANumber(memberBytes)
      if ((rule.move === 'up' && score <= old) || (rule.move === 'down' && score >= old)) {
        results.push({ outcome: 'rejected', score: old })
        continue
      }
      if (score !== old) {
        tree.remove({ score: old, member })
        this.write(header, tree, { score, member }, memberBytes)
      }
      results.push({ outcome: score === old ? 'same' : 'updated', score })
    }
    tree.flush()
    this.keys.store(name, header)
    return results
  }

  /** Returns the number of members removed. Removing the last member deletes the key. Throws WRONG_TYPE. */
  remove(key: Bytes, members: readonly Bytes[]): number {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'zset')
    if (header === undefined) return 0
    const tree = this.treeOf(key, header)
    const before = header.members
    for (const bytes of members) {
      const member = rowNameOfBytes(bytes)
      const score = this.load(key, header, member)
      if (score === undefined) continue
      tree.remove({ score, member })
      this.keys.rows.delete(prefixes.field + header.generation + member)
      header.members--
    }
    if (header.members === before) return 0
    tree.flush()
    this.keys.settle(name, header)
    return before - header.members
  }

  /** Returns undefined if the key or member is missing. Throws WRONG_TYPE. */
  score(key: Bytes, member: Bytes): number | undefined {
    const header = this.keys.findTyped(toLatin1(key), 'zset')
    return header && this.load(key, header, rowNameOfBytes(member))
  }

  /** Returns 0 if the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    return this.keys.findTyped(toLatin1(key), 'zset')?.members ?? 0
  }

  /** Returns the rank from 0 for the lowest, or undefined if the key or member is missing. Throws WRONG_TYPE. */
  rank(key: Bytes, memberBytes: Bytes): number | undefined {
    const header = this.keys.findTyped(toLatin1(key), 'zset')
    const member = rowNameOfBytes(memberBytes)
    const score = header && this.load(key, header, member)
    if (score === undefined) return undefined
    return this.treeOf(key, header!).countBefore({ score, member })
  }

  /** Returns the number of entries before each bound. Throws WRONG_TYPE. */
  countBefore(key: Bytes, ...bounds: readonly Bound[]): number[] {
    const header = this.keys.findTyped(toLatin1(key), 'zset')
    if (header === undefined) return bounds.map(() => 0)
    const tree = this.treeOf(key, header)
    return bounds.map(bound => tree.countBefore(bound))
  }

  /** Returns the entries with ranks in [from, to), lowest first. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  slice(key: Bytes, from: number, to: number): Entry[] {
    const header = this.keys.findTyped(toLatin1(key), 'zset')
    if (header === undefined || from >= to) return []
    const end = Math.min(to, header.members)
    this.keys.checkReplySize(end - from, 'the range', 'ask for a shorter one')
    const entries = this.treeOf(key, header).slice(from, end)
    return entries.map(entry => (isLongName(entry.member) ? this.whole(key, header, entry) : entry))
  }

  private whole(key: Bytes, header: SortedSetHeader, { score, member }: Entry): Entry {
    const row = this.keys.rows.get(prefixes.field + header.generation + member)
    if (row === undefined) throw this.keys.damaged(toLatin1(key), 'one of its members is missing')
    return { score, member: toLatin1(row.subarray(8)) }
  }

  /** Overwrites the key, whatever its type, with these entries, or deletes it if there are none. Returns the size. */
  replace(key: Bytes, entries: readonly Entry[]): number {
    this.keys.clear(toLatin1(key))
    if (entries.length === 0) return 0
    return this.put(
      key,
      entries.map(({ score, member }) => [score, fromLatin1(member)] as const),
    )
  }

  /** Adds members or updates their scores, and returns the number of pairs. Throws WRONG_TYPE. */
  put(key: Bytes, pairs: readonly (readonly [score: number, member: Bytes])[]): number {
    return this.add(key, pairs, { only: null, move: null, isIncrement: false }, neverSummed).length
  }

  /** Copies the member rows and the tree of `from` into a new sorted set. */
  copy(from: SortedSetHeader): SortedSetHeader {
    const { rows } = this.keys
    const copy: SortedSetHeader = { ...from, generation: this.keys.birth() }
    for (const prefix of [prefixes.field, prefixes.node]) {
      const start = prefix + from.generation
      for (const [row, value] of this.keys.collect(start, endOf(start)))
        rows.put(prefix + copy.generation + row.slice(start.length), value)
    }
    return copy
  }

  private treeOf(key: Bytes, header: SortedSetHeader): CountedTree {
    return new CountedTree(this.keys.rows, header, why => this.keys.damaged(toLatin1(key), why))
  }

  private load(key: Bytes, header: SortedSetHeader, member: string): number | undefined {
    const bytes = this.keys.rows.get(prefixes.field + header.generation + member)
    if (bytes === undefined) return undefined
    if (!isMember(member, bytes, 8))
      this.keys.rejectDamage(toLatin1(key), 'one of its members cannot be decoded')
    return decodeScore(bytes)
  }

  private write(header: SortedSetHeader, tree: CountedTree, entry: Entry, name: Bytes): void {
    const retained = isLongName(entry.member) ? name : undefined
    this.keys.rows.put(prefixes.field + header.generation + entry.member, encodeScore(entry.score, retained))
    tree.insert(entry)
  }
}

function newSortedSet(generation: string): SortedSetHeader {
  return { type: 'zset', revision: 0, expiresAtMs: null, generation, members: 0, root: 0, nextNode: 1 }
}

function neverSummed(): never {
  throw new BrokenInvariant('replacing a score cannot yield NaN')
}
