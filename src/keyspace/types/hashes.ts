import { RoundhouseError } from '../../errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { checkGrowth, type Keys } from '../keys.ts'
import { isLongName, rowNameOfBytes } from '../rows/element-names.ts'
import {
  dueKey,
  emptyRow,
  encodeField,
  endOf,
  type FieldRow,
  type HashHeader,
  numberKey,
  prefixes,
  readNumberKey,
} from '../rows/rows.ts'
import { type Choice, chooseRows } from './choice.ts'

/**
 * Hashes. Each field is a row (rows/rows.ts) and may have its own expiry. An expired field is invisible even before it
 * is swept.
 *
 * Invariants: `fields` and `expiringFields` count the hash's 'f' and 'x' rows. The hash's 'f' entry in the due index is
 * no later than its earliest 'x' row.
 */
export class Hashes {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  /** Returns the values of `fields`, in the same order. Throws WRONG_TYPE. */
  get(key: Bytes, fields: readonly Bytes[]): (Bytes | undefined)[] {
    return this.rows(key, fields).map(row => row?.value)
  }

  /** Like `get`, but with each field's expiry. */
  rows(key: Bytes, fields: readonly Bytes[]): (FieldRow | undefined)[] {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'hash')
    return fields.map(field => {
      const row = header && this.load(name, header, rowNameOfBytes(field))
      return row === undefined || this.keys.isExpired(row.expiresAtMs) ? undefined : row
    })
  }

  /**
   * Sets fields and returns how many are new. Each field gets the given expiry, none (null), or keeps its own ('keep').
   * The key's expiry is unchanged. Throws WRONG_TYPE.
   */
  put(
    key: Bytes,
    pairs: readonly (readonly [field: Bytes, value: Bytes])[],
    expiresAtMs: number | null | 'keep',
  ): number {
    const { keys } = this
    const name = toLatin1(key)
    const header = keys.findOrCreate(name, 'hash', newHash)
    checkGrowth(header, pairs.length)
    let created = 0
    for (const [field, value] of pairs) {
      const fieldName = rowNameOfBytes(field)
      const old = this.load(name, header, fieldName)
      const existed = old !== undefined && !keys.isExpired(old.expiresAtMs)
      if (!existed) created++
      const retained = existed ? old.expiresAtMs : null
      const row: FieldRow = {
        value,
        expiresAtMs: expiresAtMs === 'keep' ? retained : expiresAtMs,
        ...(isLongName(fieldName) ? { name: field } : {}),
      }
      this.write(name, header, fieldName, row, old)
    }
    keys.store(name, header)
    return created
  }

  /** Returns the number of fields deleted. Deleting the last field deletes the key. Throws WRONG_TYPE. */
  delete(key: Bytes, fields: readonly Bytes[]): number {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'hash')
    if (header === undefined) return 0
    let deleted = 0
    for (const field of fields) {
      const fieldName = rowNameOfBytes(field)
      const row = this.load(name, header, fieldName)
      // An expired field counts as missing and is left to the sweep.
      if (row === undefined || this.keys.isExpired(row.expiresAtMs)) continue
      this.checkExpiry(name, row.expiresAtMs)
      this.drop(header, fieldName, row.expiresAtMs)
      deleted++
    }
    if (deleted > 0) this.keys.settle(name, header)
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

  /** Yields the live fields in byte order, or nothing if the key is missing. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  *all(key: Bytes): Generator<readonly [field: Bytes, value: Bytes]> {
    const hash = toLatin1(key)
    const header = this.keys.findTyped(hash, 'hash')
    if (header === undefined) return
    const prefix = prefixes.field + header.generation
    let visited = 0
    for (const [row, bytes] of this.keys.rows.range(prefix, endOf(prefix))) {
      this.keys.checkReplySize(
        ++visited,
        'the hash',
        'ask for the ones you need with HMGET, or for pages with HSCAN',
      )
      const { name, value, expiresAtMs } = this.keys.fieldOf(hash, bytes)
      if (!this.keys.isExpired(expiresAtMs)) yield [name ?? fromLatin1(row.slice(prefix.length)), value]
    }
    this.keys.checkCount(hash, visited, header.fields, 'fields')
  }

  /** Random live fields. Throws WRONG_TYPE. */
  choose(key: Bytes, choice: Choice): (readonly [field: Bytes, value: Bytes])[] {
    const { keys } = this
    const hash = toLatin1(key)
    const header = keys.findTyped(hash, 'hash')
    if (header === undefined) return []
    const prefix = prefixes.field + header.generation
    const isLive = (row: Bytes) => !keys.isExpired(keys.fieldOf(hash, row).expiresAtMs)
    return chooseRows(keys.rows, prefix, header.fields, choice, isLive, keys.random).map(([row, bytes]) => {
      const { name, value } = keys.fieldOf(hash, bytes)
      return [name ?? fromLatin1(row.slice(prefix.length)), value]
    })
  }

  /** Number of live fields, 0 when the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    const { keys } = this
    const header = keys.findTyped(toLatin1(key), 'hash')
    if (header === undefined) return 0
    keys.expiryObserver?.onFieldCount(header)
    if (header.fieldsDueMs === 0 || header.fieldsDueMs > keys.nowMs) return header.fields
    // Subtract the expired fields that have not been swept yet.
    let expired = 0
    const prefix = prefixes.fieldDue + header.generation
    for (const [row] of keys.rows.range(prefix, prefix + numberKey(keys.nowMs + 1))) {
      if (!keys.isExpired(readNumberKey(row, prefix.length))) break
      if (++expired > keys.limits.rowsVisitedMax)
        throw new RoundhouseError('OVERLOADED', {
          what: 'expired fields of this hash that wait for the sweep',
          max: keys.limits.rowsVisitedMax,
        })
    }
    return header.fields - expired
  }

  /** Removes up to `rowsMax` expired fields of a hash that is due. Returns the number of rows visited. */
  sweep(name: string, header: HashHeader, rowsMax: number): number {
    const { keys } = this
    const prefix = prefixes.fieldDue + header.generation
    const due: string[] = []
    for (const [row] of keys.rows.range(prefix, prefix + numberKey(keys.logNowMs + 1))) {
      due.push(row)
      if (due.length >= rowsMax) break
    }
    for (const row of due) this.drop(header, row.slice(prefix.length + 8), readNumberKey(row, prefix.length))
    // If the budget ran out, expired fields may remain. The due row then stays, so the next sweep continues.
    if (due.length < rowsMax) this.refile(name, header)
    keys.settle(name, header, header.revision)
    // The header keeps its revision, so `settle` reports only a deletion.
    if (due.length > 0) keys.onKey(prefixes.header + name, 'set')
    return due.length + 1
  }

  /** Copies the live fields of the hash `name`, with their expiries, into a new hash named `to`. */
  copy(name: string, from: HashHeader, to: string): HashHeader {
    const prefix = prefixes.field + from.generation
    const fields: [field: string, row: FieldRow][] = []
    const rows = this.keys.collect(prefix, endOf(prefix))
    this.keys.checkCount(name, rows.length, from.fields, 'fields')
    for (const [row, bytes] of rows) {
      const field = this.keys.fieldOf(name, bytes)
      if (!this.keys.isExpired(field.expiresAtMs)) fields.push([row.slice(prefix.length), field])
    }
    const copy = newHash(this.keys.birth())
    for (const [, row] of fields) this.checkExpiry(name, row.expiresAtMs)
    for (const [field, row] of fields) this.write(to, copy, field, row, undefined)
    return copy
  }

  private load(name: string, header: HashHeader, field: string): FieldRow | undefined {
    const bytes = this.keys.rows.get(prefixes.field + header.generation + field)
    return bytes && this.keys.fieldOf(name, bytes)
  }

  private write(
    name: string,
    header: HashHeader,
    field: string,
    { name: longName, value, expiresAtMs }: FieldRow,
    old: FieldRow | undefined,
  ): void {
    this.checkExpiry(name, old?.expiresAtMs ?? null)
    if (old === undefined) header.fields++
    else if (old.expiresAtMs !== null) this.unfile(header, field, old.expiresAtMs)
    this.keys.rows.put(prefixes.field + header.generation + field, encodeField(value, expiresAtMs, longName))
    if (expiresAtMs !== null) this.file(name, header, field, expiresAtMs)
  }

  /** Only an entry of an earlier feature level gets this far with a damaged field. */
  private checkExpiry(name: string, expiresAtMs: number | null): void {
    if (expiresAtMs !== null && !Number.isSafeInteger(expiresAtMs))
      throw this.keys.damaged(name, 'one of its fields cannot be decoded')
  }

  private drop(header: HashHeader, field: string, expiresAtMs: number | null): void {
    this.keys.rows.delete(prefixes.field + header.generation + field)
    header.fields--
    if (expiresAtMs !== null) this.unfile(header, field, expiresAtMs)
  }

  private file(name: string, header: HashHeader, field: string, expiresAtMs: number): void {
    this.keys.rows.put(prefixes.fieldDue + header.generation + numberKey(expiresAtMs) + field, emptyRow)
    header.expiringFields++
    if (header.fieldsDueMs !== 0 && header.fieldsDueMs <= expiresAtMs) return
    this.moveDue(name, header, expiresAtMs)
  }

  /** Leaves the hash's own due row, which may now be too early. The sweep reschedules it. */
  private unfile(header: HashHeader, field: string, expiresAtMs: number): void {
    this.keys.rows.delete(prefixes.fieldDue + header.generation + numberKey(expiresAtMs) + field)
    header.expiringFields--
  }

  private refile(name: string, header: HashHeader): void {
    const prefix = prefixes.fieldDue + header.generation
    let nextMs = 0
    for (const [row] of this.keys.rows.range(prefix, endOf(prefix))) {
      nextMs = readNumberKey(row, prefix.length)
      break
    }
    this.moveDue(name, header, nextMs)
  }

  private moveDue(name: string, header: HashHeader, dueMs: number): void {
    const { rows } = this.keys
    if (header.fieldsDueMs !== 0) rows.delete(dueKey(header.fieldsDueMs, 'fields', name))
    if (dueMs !== 0) rows.put(dueKey(dueMs, 'fields', name), emptyRow)
    header.fieldsDueMs = dueMs
  }
}

function newHash(generation: string): HashHeader {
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
