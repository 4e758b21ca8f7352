/**
 * The image (rows/image.ts) that a restore is adding to the shard. A shard has at most one.
 *
 * ```
 *  'c' open    revision(8) due ms(8) rows(8) checksum(8) keys(8) geo objects(8) replaced(8) kept(8) expired(8)
 * ```
 *
 * The image's collections get their generations from the revision of the entry that opened it. That entry creates no other
 * collection, and no other entry has its revision, so they can collide with nothing that the shard has or will have.
 *
 * The elements of a collection arrive before its header. Until then they are marked as garbage, which the sweep spares
 * while the image is open. Whatever an interrupted restore leaves is therefore removed like a deleted collection.
 */
import { RoundhouseError } from '../../base/errors.ts'
import type { ImageDigest } from './rows/image.ts'
import type { RowStore } from './rows/row-store.ts'
import { readNumber, systemRows, writeNumber } from './rows/rows.ts'

/** What became of an image's keys and geo objects (`places`). Those that have replaced another also count as written. */
export type ImageOutcomes = Record<'keys' | 'places' | 'replaced' | 'kept' | 'expired', number>

export interface OpenImage extends ImageDigest, ImageOutcomes {
  readonly revision: number
  /** The image closes by itself at this log time. */
  dueMs: number
}

/** This decides how entries are applied, so it is fixed. */
export const openImageIdleMs = 3_600_000

const fields = [
  'revision',
  'dueMs',
  'rows',
  'checksum',
  'keys',
  'places',
  'replaced',
  'kept',
  'expired',
] as const

/** `rows` are those of the shard, not of one database. */
export function findOpenImage(rows: RowStore, nowMs: number): OpenImage | null {
  const bytes = rows.get(systemRows.openImage)
  if (bytes === undefined) return null
  const image = Object.fromEntries(fields.map((field, i) => [field, readNumber(bytes, 8 * i)]))
  return image.dueMs! > nowMs ? (image as Record<keyof OpenImage, number>) : null
}

/** Throws NO_SUCH_TRANSFER unless the image with this revision is open. */
export function requireOpenImage(rows: RowStore, nowMs: number, revision: number): OpenImage {
  const image = findOpenImage(rows, nowMs)
  if (image?.revision === revision) return image
  throw new RoundhouseError('NO_SUCH_TRANSFER', { id: `image ${revision}` })
}

export function storeOpenImage(rows: RowStore, image: OpenImage): void {
  const bytes = new Uint8Array(8 * fields.length)
  for (const [i, field] of fields.entries()) writeNumber(bytes, 8 * i, image[field])
  rows.put(systemRows.openImage, bytes)
}
