import { BrokenInvariant } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, latin1Of, toLatin1 } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import { checkGrowth, type Keys, sizeOf } from '../keys.ts'
import type { Bound, Entry } from '../rows/counted-tree.ts'
import { itemBytesOf } from '../rows/packed-items.ts'
import { endOf, prefixes, type SortedSetHeader, scoreBytes } from '../rows/rows.ts'
import { Forms } from './forms.ts'
import { type OnMember, type ScoredRange, type SortedSetForm, sortedSetForms } from './sorted-set-forms.ts'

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

/** Sorted sets, in either form (sorted-set-forms.ts). */
export class SortedSets {
  private readonly keys: Keys
  private readonly forms: Forms<'zset', SortedSetForm>

  constructor(keys: Keys) {
    this.keys = keys
    this.forms = new Forms(keys, sortedSetForms)
  }

  /**
   * Returns one result per pair. Calls `notANumber`, which must throw, if an increment yields NaN. Throws WRONG_TYPE.
   */
  add(key: Bytes, pairs: ScoredMembers, rule: AddRule, notANumber: (member: Bytes) => never): Added[] {
    const name = toLatin1(key)
    if (rule.only === 'present' && this.keys.findTyped(name, 'zset') === undefined)
      return Array.from(pairs, ([score]) => ({ outcome: 'rejected', score }))
    let set = this.forms.findOrCreate(name, pairs, pair => scoreBytes + itemBytesOf(pair[1]))
    checkGrowth(set.header, pairs.length)
    const results: Added[] = []
    for (const [given, member] of pairs) {
      const old = set.score(member)
      if (old === undefined) {
        // Adding 0 normalizes -0 to 0, so that equal scores have one encoding.
        const score = 0 + given
        if (rule.only === 'present') results.push({ outcome: 'rejected', score })
        else {
          set = this.forms.withSpace(name, set, 1, scoreBytes + itemBytesOf(member), member)
          set.set(member, score, undefined)
          results.push({ outcome: 'added', score })
        }
        continue
      }
      if (rule.only === 'new') {
        results.push({ outcome: 'rejected', score: old })
        continue
      }
      const score = rule.isIncrement ? old + given : 0 + given
      if (Number.isNaN(score)) notANumber(member)
      if ((rule.move === 'up' && score <= old) || (rule.move === 'down' && score >= old)) {
        results.push({ outcome: 'rejected', score: old })
        continue
      }
      if (score !== old) set.set(member, score, old)
      results.push({ outcome: score === old ? 'same' : 'updated', score })
    }
    set.flush()
    this.keys.store(name, set.header)
    return results
  }

  /** Returns the number of members removed. Removing the last member deletes the key. Throws WRONG_TYPE. */
  remove(key: Bytes, members: readonly Bytes[]): number {
    const name = toLatin1(key)
    const set = this.forms.find(name)
    if (set === undefined) return 0
    let removed = 0
    for (const member of members) {
      const score = set.score(member)
      if (score === undefined) continue
      set.remove(member, score)
      removed++
    }
    if (removed === 0) return 0
    set.flush()
    this.keys.settle(name, set.header)
    return removed
  }

  /** Returns undefined if the key or member is missing. Throws WRONG_TYPE. */
  score(key: Bytes, member: Bytes): number | undefined {
    return this.forms.find(toLatin1(key))?.score(member)
  }

  /** Returns 0 if the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    const header = this.keys.findTyped(toLatin1(key), 'zset')
    return header === undefined ? 0 : sizeOf(header)
  }

  /** Returns the rank from 0 for the lowest, or undefined if the key or member is missing. Throws WRONG_TYPE. */
  rank(key: Bytes, member: Bytes): number | undefined {
    const set = this.forms.find(toLatin1(key))
    const score = set?.score(member)
    return score === undefined ? undefined : set!.rank(member, score)
  }

  /** Returns the number of entries before each bound. Throws WRONG_TYPE. */
  countBefore(key: Bytes, ...bounds: readonly Bound[]): number[] {
    const set = this.forms.find(toLatin1(key))
    return bounds.map(bound => set?.countBefore(bound) ?? 0)
  }

  /** Returns the members with ranks in [from, to). Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  range(key: Bytes, from: number, to: number, onMember?: OnMember): ScoredRange {
    const set = this.forms.find(toLatin1(key))
    if (set === undefined || from >= to) return { members: new Slices(), scores: [] }
    const end = Math.min(to, sizeOf(set.header))
    this.keys.checkReplySize(end - from, 'the range', 'ask for a shorter one')
    return set.range(Math.max(0, from), end, onMember)
  }

  /** Like `range`, with an object for each member. */
  slice(key: Bytes, from: number, to: number): Entry[] {
    const { members, scores } = this.range(key, from, to)
    return scores.map((score, i) => ({
      score,
      member: latin1Of(members.source(i), members.from(i), members.to(i)),
    }))
  }

  /** Overwrites the key, whatever its type, with these entries, or deletes it if there are none. Returns the size. */
  replace(key: Bytes, entries: readonly Entry[]): number {
    this.keys.clear(toLatin1(key))
    return entries.length === 0 ? 0 : this.extend(key, entries)
  }

  /** Like `put`, for entries. */
  extend(key: Bytes, entries: readonly Entry[]): number {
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
}

function neverSummed(): never {
  throw new BrokenInvariant('replacing a score cannot yield NaN')
}
