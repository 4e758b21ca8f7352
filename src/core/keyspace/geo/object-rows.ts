import type { Position } from '../../geometry/cells.ts'
import { cellNumberOf } from '../../geometry/cover.ts'
import { numberKey, prefixes, readNumber, writeNumber } from '../rows/rows.ts'

/** The stored state of a geo object. See objects.ts for the row layout. */
export interface GeoObject {
  readonly position: Position
  readonly expiresAtMs: number | null
  /** Revision of the entry that last saved it. */
  readonly revision: number
}

/** Prefixes the namespace with its length, so that no namespace is a prefix of another. */
export function nameOf(namespace: string): string {
  return String.fromCharCode(namespace.length >>> 8, namespace.length & 0xff) + namespace
}

export function cellRow(name: string, id: string, position: Position): string {
  return prefixes.cell + name + numberKey(cellNumberOf(position)) + id
}

/** Scratch buffer for positions. Creating a DataView per row would cost more than the rest of the work. */
const positionBytes = new Uint8Array(16)
const degrees = new DataView(positionBytes.buffer)

export function encode({ position, expiresAtMs, revision }: GeoObject): Uint8Array {
  const bytes = new Uint8Array(expiresAtMs === null ? 24 : 32)
  writeNumber(bytes, 0, revision)
  degrees.setFloat64(0, position.latitude)
  degrees.setFloat64(8, position.longitude)
  bytes.set(positionBytes, 8)
  if (expiresAtMs !== null) writeNumber(bytes, 24, expiresAtMs)
  return bytes
}

export function decode(bytes: Uint8Array): GeoObject {
  return { position: positionIn(bytes), expiresAtMs: expiryIn(bytes), revision: readNumber(bytes, 0) }
}

export function positionIn(bytes: Uint8Array): Position {
  for (let i = 0; i < 16; i++) positionBytes[i] = bytes[8 + i]!
  return { latitude: degrees.getFloat64(0), longitude: degrees.getFloat64(8) }
}

export function expiryIn(bytes: Uint8Array): number | null {
  return bytes.length === 24 ? null : readNumber(bytes, 24)
}
