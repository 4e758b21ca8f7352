import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { isPauseDue } from '../draw-method.ts'
import { checkGrowth, type Keys, sizeOf } from '../keys.ts'
import { type Cursor, compareKeys, ListedRows, merged, noRows, type Row } from '../rows/cursor.ts'
import { shortNameBytesMax } from '../rows/element-names.ts'
import { itemBytesOf } from '../rows/packed-items.ts'
import { emptyRow, endOf, prefixes, type SetHeader } from '../rows/rows.ts'
import type { Choice } from './choice.ts'
import { Forms } from './forms.ts'
import { type SetForm, setForms, withFullNames } from './set-forms.ts'

/** A lookup costs as much as moving a cursor over this many members. */
const rowsPerLookup = 6

/** Sets, in either form (set-forms.ts). Their cursors have the members as keys, in byte order. */
export class Sets {
  private readonly keys: Keys
  private readonly forms: Forms<'set', SetForm>

  constructor(keys: Keys) {
    this.keys = keys
    this.forms = new Forms(keys, setForms)
  }

  /** Returns the number of new members. Throws WRONG_TYPE. */
  add(key: Bytes, members: readonly Bytes[]): number {
    const name = toLatin1(key)
    let set = this.forms.findOrCreate(name, members, itemBytesOf)
    checkGrowth(set.header, members.length)
    let added = 0
    for (const member of members) {
      if (set.has(member)) continue
      set = this.forms.withSpace(name, set, 1, itemBytesOf(member), member)
      set.add(member)
      added++
    }
    if (added > 0) this.keys.store(name, set.header)
    return added
  }

  /** Returns the number of members removed. Removing the last member deletes the key. Throws WRONG_TYPE. */
  remove(key: Bytes, members: readonly Bytes[]): number {
    const name = toLatin1(key)
    const set = this.forms.find(name)
    if (set === undefined) return 0
    let removed = 0
    for (const member of members) {
      if (!set.has(member)) continue
      set.remove(member)
      removed++
    }
    if (removed > 0) this.keys.settle(name, set.header)
    return removed
  }

  /** Throws WRONG_TYPE. */
  has(key: Bytes, member: Bytes): boolean {
    return this.forms.find(toLatin1(key))?.has(member) ?? false
  }

  /** Returns 0 if the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    const header = this.keys.findTyped(toLatin1(key), 'set')
    return header === undefined ? 0 : sizeOf(header)
  }

  /** Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  all(key: Bytes): Cursor {
    return withFullNames(this.members(key))
  }

  private members(key: Bytes): Cursor {
    const set = this.forms.find(toLatin1(key))
    if (set === undefined) return noRows
    this.keys.checkReplySize(sizeOf(set.header), 'the set', 'ask for pages with SSCAN')
    return set.members()
  }

  /** The members of the smallest set that all the others contain. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  intersection(keys: readonly Bytes[]): Cursor {
    const sizes = keys.map(key => this.count(key))
    const size = sizes.reduce((least, each) => Math.min(least, each))
    const smallest = sizes.indexOf(size)
    const tests = keys.filter((_, i) => i !== smallest).map(key => this.testOf(key, size))
    return this.all(keys[smallest]!).filter(row => tests.every(has => has(row)))
  }

  /** The members of the first set that none of the others contains. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  difference([first, ...others]: readonly Bytes[]): Cursor {
    // The types of the other keys are checked even if the first set is empty.
    for (const key of others) this.count(key)
    const members = this.all(first!)
    const size = this.readsInOrder ? this.count(first!) : 0
    const tests = others.map(key => this.testOf(key, size))
    return members.filter(row => !tests.some(has => has(row)))
  }

  /** Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  union(keys: readonly Bytes[]): Cursor {
    if (this.readsInOrder) return withFullNames(mergedAll(keys.map(key => this.members(key))))
    const seen = new Set<string>()
    for (const key of keys) for (const [member] of this.all(key)) seen.add(member)
    return new ListedRows(seen, () => emptyRow)
  }

  /** The script in an earlier entry pays for each row that it reads, and a union of that level is in the order of the keys. */
  private get readsInOrder(): boolean {
    return this.keys.level >= featureLevels.orderedReads
  }

  /** Returns a test of membership for about `probes` members, which must come in order. */
  private testOf(key: Bytes, probes: number): (member: Row) => boolean {
    if (!this.readsInOrder) return member => this.has(key, member.name)
    const set = this.forms.find(toLatin1(key))
    if (set === undefined) return () => false
    if (sizeOf(set.header) > rowsPerLookup * probes) return member => set.has(member.name)
    const members = set.members()
    let next = members.next()
    return member => {
      if (member.keyLength > shortNameBytesMax) return set.has(member.name)
      for (; next !== null; next = members.next()) {
        const order = compareKeys(next, member)
        if (order >= 0) return order === 0
      }
      return false
    }
  }

  /** Random members. Throws WRONG_TYPE. */
  *choose(key: Bytes, choice: Choice): Pausable<Bytes[]> {
    const set = this.forms.find(toLatin1(key))
    return set === undefined ? [] : yield* set.choose(choice)
  }

  /** Like `remove` for members that were just chosen. It touches the same rows, because a script of level 4 pays for each. */
  *removeChosen(key: Bytes, members: readonly Bytes[]): Pausable<void> {
    const name = toLatin1(key)
    const set = this.forms.find(name)
    if (set === undefined) return
    let removed = 0
    for (const member of members) {
      if (isPauseDue(removed)) yield
      if (!set.has(member)) continue
      set.remove(member)
      removed++
    }
    if (removed > 0) this.keys.settle(name, set.header)
  }

  /** Overwrites the key, whatever its type, with these members, or deletes it if there are none. Returns the size. */
  replace(key: Bytes, members: readonly Bytes[]): number {
    this.keys.clear(toLatin1(key))
    return members.length === 0 ? 0 : this.add(key, members)
  }

  /** Copies the rows of the set `name` into a new set. */
  copy(name: string, from: SetHeader): SetHeader {
    const { rows } = this.keys
    const prefix = prefixes.field + from.generation
    const members = this.keys.collect(prefix, endOf(prefix))
    this.keys.checkCount(name, members.length, from.members, 'members')
    const copy: SetHeader = { ...from, revision: 0, expiresAtMs: null, generation: this.keys.birth() }
    for (const [row, retained] of members)
      rows.put(prefixes.field + copy.generation + row.slice(prefix.length), retained)
    return copy
  }
}

/** Merges in halves, so that a member passes through few merges. */
function mergedAll(cursors: readonly Cursor[]): Cursor {
  if (cursors.length <= 1) return cursors[0] ?? noRows
  const half = cursors.length >> 1
  return merged(mergedAll(cursors.slice(0, half)), mergedAll(cursors.slice(half)))
}
