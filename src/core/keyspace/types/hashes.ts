import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { checkGrowth, type Keys } from '../keys.ts'
import { type Cursor, noRows } from '../rows/cursor.ts'
import { itemBytesOf } from '../rows/packed-items.ts'
import { endOf, type FieldRow, type HashHeader, prefixes } from '../rows/rows.ts'
import type { Choice } from './choice.ts'
import { Forms } from './forms.ts'
import { type FieldPair, type HashForm, HashRows, hashForms, newHash } from './hash-forms.ts'

/** Hashes, in either form (hash-forms.ts). A field may have its own expiry, and is invisible from then on, even before it is swept. */
export class Hashes {
  private readonly keys: Keys
  private readonly forms: Forms<'hash', HashForm>

  constructor(keys: Keys) {
    this.keys = keys
    this.forms = new Forms(keys, hashForms)
  }

  /** Returns the values of a few fields, in the same order. Throws WRONG_TYPE. */
  get(key: Bytes, fields: readonly Bytes[]): (Bytes | undefined)[] {
    return fields.map(this.valuesIn(key))
  }

  /** Returns a lookup of live fields, so that its caller need not hold all values. It is valid until a write. Throws WRONG_TYPE. */
  valuesIn(key: Bytes): (field: Bytes) => Bytes | undefined {
    const rowOf = this.rowsIn(key)
    return field => rowOf(field)?.value
  }

  /** Like `valuesIn`, but with each field's expiry. */
  rowsIn(key: Bytes): (field: Bytes) => FieldRow | undefined {
    const hash = this.forms.find(toLatin1(key))
    return field => {
      const row = hash?.get(field)
      return row === undefined || this.keys.isExpired(row.expiresAtMs) ? undefined : row
    }
  }

  /**
   * Sets fields and returns how many are new. Each field gets the given expiry, none (null), or keeps its own ('keep').
   * The key's expiry is unchanged. Throws WRONG_TYPE.
   */
  put(key: Bytes, pairs: readonly FieldPair[], expiresAtMs: number | null | 'keep'): number {
    const { keys, forms } = this
    const name = toLatin1(key)
    let hash = forms.findOrCreate(name, pairs, pair => itemBytesOf(pair[0]) + itemBytesOf(pair[1]))
    checkGrowth(hash.header, pairs.length)
    if (typeof expiresAtMs === 'number') hash = forms.inRows(name, hash)
    let created = 0
    for (const [field, value] of pairs) {
      const old = hash.get(field)
      const existed = old !== undefined && !keys.isExpired(old.expiresAtMs)
      if (!existed) created++
      hash =
        old === undefined
          ? forms.withSpace(name, hash, 1, itemBytesOf(field) + itemBytesOf(value), field)
          : forms.withSpace(name, hash, 0, value.length - old.value.length)
      const retained = existed ? old.expiresAtMs : null
      hash.set(field, value, expiresAtMs === 'keep' ? retained : expiresAtMs, old)
    }
    keys.store(name, hash.header)
    return created
  }

  /** Returns the number of fields deleted. Deleting the last field deletes the key. Throws WRONG_TYPE. */
  delete(key: Bytes, fields: readonly Bytes[]): number {
    const name = toLatin1(key)
    const hash = this.forms.find(name)
    if (hash === undefined) return 0
    let deleted = 0
    for (const field of fields) {
      const row = hash.get(field)
      // An expired field counts as missing and is left to the sweep.
      if (row === undefined || this.keys.isExpired(row.expiresAtMs)) continue
      hash.delete(field, row)
      deleted++
    }
    if (deleted > 0) this.keys.settle(name, hash.header)
    return deleted
  }

  /** Returns false if the key is missing. Throws WRONG_TYPE. */
  deleteAll(key: Bytes): boolean {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'hash')
    if (header === undefined) return false
    this.keys.remove(name, header)
    return true
  }

  /** The live fields in byte order, with their values. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  all(key: Bytes): Cursor {
    return this.forms.find(toLatin1(key))?.all() ?? noRows
  }

  /** Random live fields. Once their values reach `valueBytesMax`, the other values may be left empty. Throws WRONG_TYPE. */
  *choose(key: Bytes, choice: Choice, valueBytesMax: number): Pausable<FieldPair[]> {
    const hash = this.forms.find(toLatin1(key))
    return hash === undefined ? [] : yield* hash.choose(choice, valueBytesMax)
  }

  /** Number of live fields, 0 when the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    return this.forms.find(toLatin1(key))?.count() ?? 0
  }

  /** Removes up to `rowsMax` expired fields of a hash that is due. Returns the number of rows visited. */
  sweep(name: string, header: HashHeader, rowsMax: number): number {
    const { keys } = this
    const swept = new HashRows(keys, name, header).sweep(rowsMax)
    keys.settle(name, header, header.revision)
    // The header keeps its revision, so `settle` reports only a deletion.
    if (swept > 0) keys.onKey(prefixes.header + name, 'set')
    return swept + 1
  }

  /** Copies the live fields in the rows of the hash `name`, with their expiries, into a new hash named `to`. */
  copy(name: string, from: HashHeader, to: string): HashHeader {
    const { keys } = this
    const prefix = prefixes.field + from.generation
    const fields: [field: string, row: FieldRow][] = []
    const rows = keys.collect(prefix, endOf(prefix))
    keys.checkCount(name, rows.length, from.fields, 'fields')
    for (const [row, bytes] of rows) {
      const field = keys.fieldOf(name, bytes)
      if (!keys.isExpired(field.expiresAtMs)) fields.push([row.slice(prefix.length), field])
    }
    const source = new HashRows(keys, name, from)
    const copy = new HashRows(keys, to, newHash(keys.birth()))
    for (const [, row] of fields) source.checkExpiry(row.expiresAtMs)
    for (const [field, row] of fields) copy.addCopy(field, row)
    return copy.header
  }
}
