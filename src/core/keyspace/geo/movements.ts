import { type Bytes, fromLatin1, latin1Of, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Position } from '../../geometry/cells.ts'
import { bytesOf, type RowValue } from '../rows/long-row.ts'
import type { RowStore } from '../rows/row-store.ts'
import { prefixes } from '../rows/rows.ts'
import { ChangeRing } from '../watch/changes.ts'
import { expiryIn, nameOf, positionIn } from './object-rows.ts'

/**
 * A ring of recent geo object changes, for area watches. The new and old positions are part of a change's key, because
 * the ring evicts values under memory pressure and a movement without positions would match no watch.
 *
 * ```
 *  key   namespace bytes(2) namespace id [latitude(8) longitude(8)] [old position(16)] flags(1)
 *        bit 0: has a new position, bit 1: has an old position
 * ```
 */
export class MovementRing extends ChangeRing {
  override note(row: string, given: RowValue | null, rows: Pick<RowStore, 'get'>): void {
    if (row.charCodeAt(0) !== objectCode) return
    const value = given && bytesOf(given)
    const { timeMs, isSweep } = this.entry
    const old = rows.get(row)
    if (value === null && old === undefined) return
    const expiresAtMs = old === undefined ? null : expiryIn(old)
    const isOver = isSweep || (expiresAtMs !== null && expiresAtMs <= timeMs)
    // Saving an expired object creates a new one, so it has no old position.
    const from = old === undefined || (value !== null && isOver) ? null : old
    const flags = (value === null ? 0 : 1) | (from === null ? 0 : 2)
    const movement = `${positionText(value)}${positionText(from)}${String.fromCharCode(flags)}`
    this.add(row + movement, value !== null ? 'set' : isOver ? 'expire' : 'delete', 'thing', timeMs, null)
  }

  protected override placingKey(key: Bytes): Bytes {
    return fromLatin1(readMovement(toLatin1(key)).id)
  }
}

export interface Movement {
  readonly id: string
  readonly to: Position | null
  readonly from: Position | null
}

const objectCode = prefixes.geoObject.charCodeAt(0)
/** Offset of the latitude and longitude in an object's row. */
const positionAt = 8
const positionBytes = 16

function positionText(row: Bytes | null): string {
  return row === null ? '' : latin1Of(row, positionAt, positionAt + positionBytes)
}

/** Returns the key prefix of all changes in a namespace. */
export const movementsOf = (namespace: string) => nameOf(namespace)

/** Decodes the key of a change. */
export function readMovement(key: string): Movement {
  const flags = key.charCodeAt(key.length - 1)
  const count = (flags & 1) + (flags >> 1)
  const end = key.length - 1 - positionBytes * count
  const pointIn = (i: number) => {
    const bytes = new Uint8Array(positionAt + positionBytes)
    for (let at = 0; at < positionBytes; at++)
      bytes[positionAt + at] = key.charCodeAt(end + positionBytes * i + at)
    return positionIn(bytes)
  }
  return {
    id: key.slice(2 + key.charCodeAt(0) * 256 + key.charCodeAt(1), end),
    to: (flags & 1) === 0 ? null : pointIn(0),
    from: (flags & 2) === 0 ? null : pointIn(flags & 1),
  }
}
