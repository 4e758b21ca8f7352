import { toLatin1, writeLatin1 } from '../../../base/lib/bytes.ts'

/**
 * The ID of a stream entry: a time in ms and a sequence number, both unsigned 64-bit integers. It is held as 16 latin1
 * characters, big-endian, so that IDs compare as strings and can be part of row keys.
 */
export type EntryId = string

export const idBytes = 16
export const partMax = 2n ** 64n - 1n
export const minId: EntryId = '\0'.repeat(idBytes)
export const maxId: EntryId = '\xff'.repeat(idBytes)

const scratch = new Uint8Array(idBytes)
const view = new DataView(scratch.buffer)

export function idOf(ms: bigint, sequence: bigint): EntryId {
  view.setBigUint64(0, ms)
  view.setBigUint64(8, sequence)
  return toLatin1(scratch)
}

export function partsOf(id: EntryId): readonly [ms: bigint, sequence: bigint] {
  writeLatin1(id, scratch, 0)
  return [view.getBigUint64(0), view.getBigUint64(8)]
}

/** Returns an ID as one 128-bit number. */
export function valueOfId(id: EntryId): bigint {
  const [ms, sequence] = partsOf(id)
  return (ms << 64n) | sequence
}

export function idOfValue(value: bigint): EntryId {
  return idOf(value >> 64n, value & partMax)
}

export function nextId(id: EntryId): EntryId | null {
  return id === maxId ? null : idOfValue(valueOfId(id) + 1n)
}

export function previousId(id: EntryId): EntryId | null {
  return id === minId ? null : idOfValue(valueOfId(id) - 1n)
}

export function idText(id: EntryId): string {
  return partsOf(id).join('-')
}

const idForm = /^(\d{1,63})(?:-(\d{1,63}))?$/

/** Parses `ms-sequence` or `ms`. Returns null for anything else. */
export function parseId(text: string, missingSequence = 0n): EntryId | null {
  const match = idForm.exec(text)
  if (match === null) return null
  const ms = BigInt(match[1]!)
  const sequence = match[2] === undefined ? missingSequence : BigInt(match[2])
  return ms > partMax || sequence > partMax ? null : idOf(ms, sequence)
}
