import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { checkGrowth, type Keys } from '../keys.ts'
import { isLongName, isMember, nameOf, rowNameOfBytes } from '../rows/element-names.ts'
import { emptyRow, endOf, prefixes, type SetHeader } from '../rows/rows.ts'
import { type Choice, chooseRows } from './choice.ts'

/** Sets. Each member is a row, in byte order. Adding, removing and testing a member touch O(1) rows. */
export class Sets {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  /** Returns the number of new members. Throws WRONG_TYPE. */
  add(key: Bytes, members: readonly Bytes[]): number {
    const name = toLatin1(key)
    const header = this.keys.findOrCreate(name, 'set', newSet)
    checkGrowth(header, members.length)
    const before = header.members
    for (const member of members) {
      const name = rowNameOfBytes(member)
      const row = prefixes.field + header.generation + name
      if (this.keys.rows.get(row) !== undefined) continue
      this.keys.rows.put(row, isLongName(name) ? member : emptyRow)
      header.members++
    }
    if (header.members > before) this.keys.store(name, header)
    return header.members - before
  }

  /** Returns the number of members removed. Removing the last member deletes the key. Throws WRONG_TYPE. */
  remove(key: Bytes, members: readonly Bytes[]): number {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'set')
    if (header === undefined) return 0
    const before = header.members
    for (const member of members) {
      const row = prefixes.field + header.generation + rowNameOfBytes(member)
      if (this.keys.rows.get(row) === undefined) continue
      this.keys.rows.delete(row)
      header.members--
    }
    if (header.members < before) this.keys.settle(name, header)
    return before - header.members
  }

  /** Throws WRONG_TYPE. */
  has(key: Bytes, member: Bytes): boolean {
    const header = this.keys.findTyped(toLatin1(key), 'set')
    if (header === undefined) return false
    return this.keys.rows.get(prefixes.field + header.generation + rowNameOfBytes(member)) !== undefined
  }

  /** Returns 0 if the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    return this.keys.findTyped(toLatin1(key), 'set')?.members ?? 0
  }

  /** Yields all members in byte order. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  *all(key: Bytes): Generator<Bytes> {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'set')
    if (header === undefined) return
    this.keys.checkReplySize(header.members, 'the set', 'ask for pages with SSCAN')
    const prefix = prefixes.field + header.generation
    let found = 0
    for (const [row, retained] of this.keys.rows.range(prefix, endOf(prefix))) {
      found++
      yield this.memberOf(name, row.slice(prefix.length), retained)
    }
    this.keys.checkCount(name, found, header.members, 'members')
  }

  private memberOf(name: string, rowName: string, retained: Bytes): Bytes {
    if (!isMember(rowName, retained, 0)) this.keys.rejectDamage(name, 'one of its members cannot be decoded')
    return nameOf(rowName, retained)
  }

  /** Random members. Throws WRONG_TYPE. */
  choose(key: Bytes, choice: Choice): Bytes[] {
    const { keys } = this
    const name = toLatin1(key)
    const header = keys.findTyped(name, 'set')
    if (header === undefined) return []
    const prefix = prefixes.field + header.generation
    const chosen = chooseRows(keys.rows, prefix, header.members, choice, () => true, keys.random)
    if (chosen.length === 0 && choice.count > 0) keys.checkCount(name, 0, header.members, 'members')
    return chosen.map(([row, retained]) => this.memberOf(name, row.slice(prefix.length), retained))
  }

  /** Overwrites the key, whatever its type, with these members, or deletes it if there are none. Returns the size. */
  replace(key: Bytes, members: Iterable<Bytes>): number {
    this.keys.clear(toLatin1(key))
    const all = [...members]
    return all.length === 0 ? 0 : this.add(key, all)
  }

  /** Copies the members of the set `name` into a new set. */
  copy(name: string, from: SetHeader): SetHeader {
    const { rows } = this.keys
    const prefix = prefixes.field + from.generation
    const members = this.keys.collect(prefix, endOf(prefix))
    this.keys.checkCount(name, members.length, from.members, 'members')
    const copy: SetHeader = { ...newSet(this.keys.birth()), members: from.members }
    for (const [row, retained] of members)
      rows.put(prefixes.field + copy.generation + row.slice(prefix.length), retained)
    return copy
  }
}

function newSet(generation: string): SetHeader {
  return { type: 'set', revision: 0, expiresAtMs: null, generation, members: 0 }
}
