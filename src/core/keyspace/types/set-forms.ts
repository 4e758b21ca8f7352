/** The two forms (forms.ts) of a set. In rows, adding, removing and testing a member touch O(1) of them. */
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Keys } from '../keys.ts'
import type { Cursor } from '../rows/cursor.ts'
import { ElementRows, isLongName, isMemberRow, nameOf, shortNameBytesMax } from '../rows/element-names.ts'
import { emptyRow, endOf, isPacked, type PackedHeader, type SetHeader } from '../rows/rows.ts'
import { type Choice, chooseIndexes, chooseRows, decodeChosen, type RowFilter } from './choice.ts'
import type { Form, FormMakers } from './forms.ts'

export interface SetForm extends Form<'set'> {
  has(member: Bytes): boolean
  /** The member must be new. */
  add(member: Bytes): void
  /** The member must exist. */
  remove(member: Bytes): void
  /** The members in order, as rows have them: the key of a long one is shortened, and `withFullNames` restores it. */
  members(): Cursor
  choose(choice: Choice): Pausable<Bytes[]>
}

export function withFullNames(members: Cursor): Cursor {
  return members.filter(row => {
    if (row.keyLength > shortNameBytesMax) row.setKey(row.valueBytes, row.valueAt, row.valueEnd)
    return true
  })
}

export const setForms: FormMakers<'set', SetForm> = {
  type: 'set',
  create: generation => ({ type: 'set', revision: 0, expiresAtMs: null, generation, members: 0 }),
  open: (keys, name, header) =>
    isPacked(header) ? new PackedSet(keys, header) : new SetRows(keys, name, header),
  fill(form, items) {
    for (let i = 0; i < items.count; i++) form.add(items.at(i))
  },
}

class PackedSet implements SetForm {
  readonly header: PackedHeader<'set'>
  private readonly keys: Keys

  constructor(keys: Keys, header: PackedHeader<'set'>) {
    this.keys = keys
    this.header = header
  }

  has(member: Bytes): boolean {
    return this.header.items.search(member, 1) >= 0
  }

  add(member: Bytes): void {
    const { items } = this.header
    this.header.items = items.splice(~items.search(member, 1), 0, [member])
  }

  remove(member: Bytes): void {
    const { items } = this.header
    this.header.items = items.splice(items.search(member, 1), 1, [])
  }

  members(): Cursor {
    const { items } = this.header
    return items.cursor(0, items.count, 1)
  }

  *choose(choice: Choice): Pausable<Bytes[]> {
    const { items } = this.header
    return (yield* chooseIndexes(items.count, choice, this.keys.random)).map(index => items.at(index))
  }
}

const undecodableText = 'one of its members cannot be decoded'

class SetRows implements SetForm {
  readonly header: SetHeader
  private readonly keys: Keys
  private readonly name: string
  private readonly elements: ElementRows

  constructor(keys: Keys, name: string, header: SetHeader) {
    this.keys = keys
    this.name = name
    this.header = header
    this.elements = new ElementRows(header.generation)
  }

  has(member: Bytes): boolean {
    return this.keys.rows.get(this.elements.rowOf(member)) !== undefined
  }

  add(member: Bytes): void {
    const { elements } = this
    this.keys.rows.put(elements.rowOf(member), isLongName(elements.nameOf(member)) ? member : emptyRow)
    this.header.members++
  }

  remove(member: Bytes): void {
    this.keys.rows.delete(this.elements.rowOf(member))
    this.header.members--
  }

  members(): Cursor {
    const { keys, name } = this
    const { prefix } = this.elements
    let found = 0
    return keys.rows.range(prefix, endOf(prefix)).filter(
      row => {
        found++
        row.keyAt += prefix.length
        if (!isMemberRow(row.keyLength, row.valueLength, 0)) keys.rejectDamage(name, undecodableText)
        return true
      },
      () => keys.checkCount(name, found, this.header.members, 'members'),
    )
  }

  *choose(choice: Choice): Pausable<Bytes[]> {
    const { keys, name, header } = this
    const { prefix } = this.elements
    const filter: RowFilter = {
      isLive: () => true,
      retainer() {
        const budget = choice.budget?.()
        return row => {
          budget?.spendBytes(row[1].length || row[0].length - prefix.length)
          return row
        }
      },
    }
    const chosen = yield* chooseRows(keys, prefix, header.members, choice, filter)
    if (chosen.length === 0 && choice.count > 0) keys.checkCount(name, 0, header.members, 'members')
    return decodeChosen(chosen, choice, ([row, retained]) => {
      if (!isMemberRow(row.length - prefix.length, retained.length, 0))
        keys.rejectDamage(name, undecodableText)
      return nameOf(row.slice(prefix.length), retained)
    })
  }
}
