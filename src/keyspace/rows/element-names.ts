import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { sha256 } from '../../lib/digest.ts'

/**
 * Names of elements, which are fields of hashes and members of sets and sorted sets, as they stand in row keys. Those
 * have no room for long ones (LMDB takes about 2,000 bytes, a node of a sorted set's tree wants three entries), so a
 * name over 512 bytes is its beginning and its hash there, and the row's value has the whole.
 *
 * ```
 *   up to 512 bytes   the name
 *   longer            its first 512 bytes, SHA-256 (32)
 * ```
 * The two can't be mistaken for each other, and names stay in order as far as 512 bytes tell. From feature level 3 on.
 */
export const shortNameBytesMax = 512

export function rowNameOf(name: string): string {
  return name.length <= shortNameBytesMax ? name : name.slice(0, shortNameBytesMax) + sha256(name)
}

export function rowNameOfBytes(name: Bytes): string {
  return rowNameOf(toLatin1(name))
}

export function isLongName(rowName: string): boolean {
  return rowName.length > shortNameBytesMax
}

/** The whole name from the row's, and from what the row's value keeps of a long one. */
export function nameOf(rowName: string, kept: Bytes): Bytes {
  return isLongName(rowName) ? kept : fromLatin1(rowName)
}
