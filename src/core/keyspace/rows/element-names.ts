import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { sha256 } from '../../../base/lib/digest.ts'
import { prefixes } from './rows.ts'

/**
 * How element names (hash fields and members of sets and sorted sets) appear in row keys. LMDB limits keys to about
 * 2,000 bytes and a tree node must fit three entries, so a name over 512 bytes is replaced by its prefix and hash. The
 * full name is then stored in the row's value.
 *
 * ```
 *   up to 512 bytes   the name
 *   longer            its first 512 bytes, SHA-256 (32)
 * ```
 * The two forms differ in length, and names remain ordered by their first 512 bytes. Long names need feature level 3.
 */
export const shortNameBytesMax = 512
export const longRowNameBytes = shortNameBytesMax + 32

export function rowNameOf(name: string): string {
  return name.length <= shortNameBytesMax ? name : name.slice(0, shortNameBytesMax) + sha256(name)
}

export function rowNameOfBytes(name: Bytes): string {
  return rowNameOf(toLatin1(name))
}

export function isLongName(rowName: string): boolean {
  return rowName.length > shortNameBytesMax
}

/** Returns the full name, from the row key or, for a long name, from the row's value. */
export function nameOf(rowName: string, retained: Bytes): Bytes {
  return isLongName(rowName) ? retained : fromLatin1(rowName)
}

/** Whether a row with these lengths can be that of a set's member, or with a `scoreBytes` of 8, of a sorted set's. */
export function isMemberRow(rowNameLength: number, valueLength: number, scoreBytes: 0 | 8): boolean {
  return rowNameLength > shortNameBytesMax
    ? valueLength > scoreBytes + shortNameBytesMax
    : valueLength === scoreBytes
}

/** Names the 'f' rows of one collection. It remembers the last element, because a write follows a read of it. */
export class ElementRows {
  readonly prefix: string
  private element: Bytes | null = null
  private name = ''
  private row = ''

  constructor(generation: string) {
    this.prefix = prefixes.field + generation
  }

  /** The element's name as its row key has it. */
  nameOf(element: Bytes): string {
    if (element !== this.element) {
      this.element = element
      this.name = rowNameOfBytes(element)
      this.row = this.prefix + this.name
    }
    return this.name
  }

  rowOf(element: Bytes): string {
    this.nameOf(element)
    return this.row
  }
}
