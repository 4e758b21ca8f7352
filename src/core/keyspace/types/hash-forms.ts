/**
 * The two forms (forms.ts) of a hash. Only a field in a row can have an expiry, because the sweep finds it through an index.
 *
 * Invariants of the rows: `fields` and `expiringFields` count the hash's 'f' and 'x' rows. The hash's 'f' entry in the due index is
 * no later than its earliest 'x' row.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, emptyBytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Keys } from '../keys.ts'
import type { Cursor, Row } from '../rows/cursor.ts'
import { ElementRows, isLongName } from '../rows/element-names.ts'
import {
  dueKey,
  emptyRow,
  encodeField,
  endOf,
  type FieldRow,
  type HashHeader,
  isPacked,
  numberKey,
  type PackedHeader,
  prefixes,
  readNumberKey,
} from '../rows/rows.ts'
import { type Choice, chooseIndexes, chooseRows, decodeChosen, type RowFilter } from './choice.ts'
import type { Form, FormMakers } from './forms.ts'

export type FieldPair = readonly [field: Bytes, value: Bytes]

export interface HashForm extends Form<'hash'> {
  /** Returns the field even if it has expired. */
  get(field: Bytes): FieldRow | undefined
  /** `old` is what `get` has returned. */
  set(field: Bytes, value: Bytes, expiresAtMs: number | null, old: FieldRow | undefined): void
  delete(field: Bytes, old: FieldRow): void
  /** The live fields and their values, by field. It throws REPLY_TOO_LARGE. */
  all(): Cursor
  /** The number of live fields. */
  count(): number
  choose(choice: Choice, valueBytesMax: number): Pausable<FieldPair[]>
}

export function newHash(generation: string): HashHeader {
  return {
    type: 'hash',
    revision: 0,
    expiresAtMs: null,
    generation,
    fields: 0,
    expiringFields: 0,
    fieldsDueMs: 0,
  }
}

export const hashForms: FormMakers<'hash', HashForm> = {
  type: 'hash',
  create: newHash,
  open: (keys, name, header) =>
    isPacked(header) ? new PackedHash(keys, header) : new HashRows(keys, name, header),
  fill(form, items) {
    for (let i = 0; i < items.count; i += 2) form.set(items.at(i), items.at(i + 1), null, undefined)
  },
}

class PackedHash implements HashForm {
  readonly header: PackedHeader<'hash'>
  private readonly keys: Keys

  constructor(keys: Keys, header: PackedHeader<'hash'>) {
    this.keys = keys
    this.header = header
  }

  get(field: Bytes): FieldRow | undefined {
    const { items } = this.header
    const index = items.search(field, 2)
    return index < 0 ? undefined : { value: items.at(index + 1), expiresAtMs: null }
  }

  set(field: Bytes, value: Bytes, expiresAtMs: number | null): void {
    assert(expiresAtMs === null, 'a packed field has no expiry')
    const { items } = this.header
    const index = items.search(field, 2)
    this.header.items =
      index < 0 ? items.splice(~index, 0, [field, value]) : items.splice(index + 1, 1, [value])
  }

  delete(field: Bytes): void {
    const { items } = this.header
    this.header.items = items.splice(items.search(field, 2), 2, [])
  }

  all(): Cursor {
    const { items } = this.header
    return items.cursor(0, items.count, 2)
  }

  count(): number {
    return this.header.items.count / 2
  }

  *choose(choice: Choice): Pausable<FieldPair[]> {
    const { items } = this.header
    return (yield* chooseIndexes(this.count(), choice, this.keys.random)).map(i => [
      items.at(2 * i),
      items.at(2 * i + 1),
    ])
  }
}

export class HashRows implements HashForm {
  readonly header: HashHeader
  private readonly keys: Keys
  private readonly name: string
  private readonly elements: ElementRows

  constructor(keys: Keys, name: string, header: HashHeader) {
    this.keys = keys
    this.name = name
    this.header = header
    this.elements = new ElementRows(header.generation)
  }

  private get duePrefix(): string {
    return prefixes.fieldDue + this.header.generation
  }

  get(field: Bytes): FieldRow | undefined {
    const bytes = this.keys.rows.get(this.elements.rowOf(field))
    return bytes && this.keys.fieldOf(this.name, bytes)
  }

  set(field: Bytes, value: Bytes, expiresAtMs: number | null, old: FieldRow | undefined): void {
    const rowName = this.elements.nameOf(field)
    this.checkExpiry(old?.expiresAtMs ?? null)
    if (old === undefined) this.header.fields++
    else if (old.expiresAtMs !== null) this.unfile(rowName, old.expiresAtMs)
    const row = encodeField(value, expiresAtMs, isLongName(rowName) ? field : undefined)
    this.keys.rows.put(this.elements.rowOf(field), row)
    if (expiresAtMs !== null) this.file(rowName, expiresAtMs)
  }

  /** Adds a field under the name that it has in another hash's row. */
  addCopy(rowName: string, { name, value, expiresAtMs }: FieldRow): void {
    this.header.fields++
    this.keys.rows.put(this.elements.prefix + rowName, encodeField(value, expiresAtMs, name))
    if (expiresAtMs !== null) this.file(rowName, expiresAtMs)
  }

  delete(field: Bytes, { expiresAtMs }: FieldRow): void {
    this.checkExpiry(expiresAtMs)
    this.drop(this.elements.nameOf(field), expiresAtMs)
  }

  all(): Cursor {
    const { keys, name } = this
    const { prefix } = this.elements
    let visited = 0
    return keys.rows.range(prefix, endOf(prefix)).filter(
      row => {
        keys.checkReplySize(
          ++visited,
          'the hash',
          'ask for the ones you need with HMGET, or for pages with HSCAN',
        )
        row.keyAt += prefix.length
        return this.narrowToField(row)
      },
      () => keys.checkCount(name, visited, this.header.fields, 'fields'),
    )
  }

  /** Makes the row a field and its value. Returns false if the field has expired. */
  private narrowToField(row: Row): boolean {
    // Without flags, the value follows the first byte.
    if (row.valueLength > 0 && row.valueBytes[row.valueAt] === 0) {
      row.valueAt++
      return true
    }
    const { name, value, expiresAtMs } = this.keys.fieldOf(this.name, row.value)
    if (name !== undefined) row.setKey(name, 0, name.length)
    row.setValue(value, 0, value.length)
    return !this.keys.isExpired(expiresAtMs)
  }

  count(): number {
    const { keys, header, duePrefix } = this
    keys.expiryObserver?.onFieldCount(header)
    if (header.fieldsDueMs === 0 || header.fieldsDueMs > keys.nowMs) return header.fields
    // Subtract the expired fields that have not been swept yet.
    let expired = 0
    for (const [row] of keys.rows.range(duePrefix, duePrefix + numberKey(keys.nowMs + 1))) {
      if (!keys.isExpired(readNumberKey(row, duePrefix.length))) break
      if (++expired > keys.limits.rowsVisitedMax)
        throw new RoundhouseError('OVERLOADED', {
          what: 'expired fields of this hash that wait for the sweep',
          max: keys.limits.rowsVisitedMax,
        })
    }
    return header.fields - expired
  }

  *choose(choice: Choice, valueBytesMax: number): Pausable<FieldPair[]> {
    const { keys, name: hash } = this
    const { prefix } = this.elements
    const filter: RowFilter = {
      isLive: bytes => !keys.isExpired(keys.fieldOf(hash, bytes).expiresAtMs),
      retainer() {
        const budget = choice.budget?.()
        let valueBytes = 0
        return ([row, bytes]) => {
          const { name, value } = keys.fieldOf(hash, bytes)
          budget?.spendBytes(name?.length ?? row.length - prefix.length)
          if (valueBytes >= valueBytesMax) return [row, encodeField(emptyBytes, null, name)]
          valueBytes += value.length
          return [row, bytes]
        }
      },
    }
    const chosen = yield* chooseRows(keys, prefix, this.header.fields, choice, filter)
    return decodeChosen(chosen, choice, ([row, bytes]) => {
      const { name, value } = keys.fieldOf(hash, bytes)
      return [name ?? fromLatin1(row.slice(prefix.length)), value]
    })
  }

  /** Removes up to `rowsMax` expired fields, and returns how many. */
  sweep(rowsMax: number): number {
    const { keys, duePrefix } = this
    const due: string[] = []
    for (const [row] of keys.rows.range(duePrefix, duePrefix + numberKey(keys.logNowMs + 1))) {
      due.push(row)
      if (due.length >= rowsMax) break
    }
    for (const row of due) this.drop(row.slice(duePrefix.length + 8), readNumberKey(row, duePrefix.length))
    // If the budget ran out, expired fields may remain. The due row then stays, so the next sweep continues.
    if (due.length < rowsMax) {
      const next = keys.rows.range(duePrefix, endOf(duePrefix)).next()
      this.moveDue(next === null ? 0 : readNumberKey(next.key, duePrefix.length))
    }
    return due.length
  }

  /** Only an entry of an earlier feature level gets this far with a damaged field. */
  checkExpiry(expiresAtMs: number | null): void {
    if (expiresAtMs !== null && !Number.isSafeInteger(expiresAtMs))
      throw this.keys.damaged(this.name, 'one of its fields cannot be decoded')
  }

  private drop(rowName: string, expiresAtMs: number | null): void {
    this.keys.rows.delete(this.elements.prefix + rowName)
    this.header.fields--
    if (expiresAtMs !== null) this.unfile(rowName, expiresAtMs)
  }

  private file(rowName: string, expiresAtMs: number): void {
    const { header } = this
    this.keys.rows.put(this.duePrefix + numberKey(expiresAtMs) + rowName, emptyRow)
    header.expiringFields++
    if (header.fieldsDueMs === 0 || header.fieldsDueMs > expiresAtMs) this.moveDue(expiresAtMs)
  }

  /** Leaves the hash's own due row, which may now be too early. The sweep reschedules it. */
  private unfile(rowName: string, expiresAtMs: number): void {
    this.keys.rows.delete(this.duePrefix + numberKey(expiresAtMs) + rowName)
    this.header.expiringFields--
  }

  private moveDue(dueMs: number): void {
    const { header, name } = this
    const { rows } = this.keys
    if (header.fieldsDueMs !== 0) rows.delete(dueKey(header.fieldsDueMs, 'fields', name))
    if (dueMs !== 0) rows.put(dueKey(dueMs, 'fields', name), emptyRow)
    header.fieldsDueMs = dueMs
  }
}
