import { ByteReader } from './byte-reader.ts'
import type { Bytes } from './bytes.ts'
import { varintBytes, writeVarint } from './varint.ts'

/**
 * Byte strings concatenated in one array, each prefixed with its length as a varint. Thousands of small values become a
 * single object to store, pass around and garbage-collect.
 */
export interface Packed {
  readonly bytes: Bytes
  readonly count: number
}

export function pack(parts: readonly Bytes[]): Packed {
  const bytes = new Uint8Array(packedLength(parts))
  packInto(bytes, 0, parts)
  return { bytes, count: parts.length }
}

export function packedLength(parts: readonly Bytes[]): number {
  let total = 0
  for (const { length } of parts) total += varintBytes(length) + length
  return total
}

export function packInto(bytes: Bytes, position: number, parts: readonly Bytes[]): void {
  let at = position
  for (const part of parts) {
    at = writeVarint(bytes, at, part.length)
    bytes.set(part, at)
    at += part.length
  }
}

/** Returns views of the byte strings. Throws Malformed. */
export function unpack(bytes: Bytes): Bytes[] {
  const parts: Bytes[] = []
  for (const walk = new PackedWalk(bytes); walk.next(); ) parts.push(bytes.subarray(walk.from, walk.to))
  return parts
}

/** Validates and counts packed byte strings. Throws Malformed if one is incomplete. */
export function asPacked(bytes: Bytes): Packed {
  let count = 0
  for (const walk = new PackedWalk(bytes); walk.next(); ) count++
  return { bytes, count }
}

/** A cursor over packed byte strings. */
export class PackedWalk {
  private readonly reader: ByteReader
  /** The range of the current byte string, excluding its length prefix. */
  from = 0
  to = 0

  constructor(bytes: Bytes) {
    this.reader = new ByteReader(bytes)
  }

  /** Advances the cursor, and returns false after the last byte string. Throws Malformed. */
  next(): boolean {
    const { reader } = this
    if (reader.isAtEnd) return false
    const length = reader.varint()
    this.from = reader.at
    reader.skip(length)
    this.to = reader.at
    return true
  }
}
