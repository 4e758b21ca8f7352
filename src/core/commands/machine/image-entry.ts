/**
 * The entry that adds an image (keyspace/rows/image.ts) to a shard that has no keys and no partitions. In any other shard
 * it has no effect. It only describes the files; shard/catch-up/images.ts makes sure that every replica has them.
 *
 * ```
 *  header   envelope.ts
 *  JSON     {timestampMs, image}
 * ```
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { DatabaseSize } from '../../keyspace/eviction/size.ts'
import { decodeGroup, groupKeys } from '../../keyspace/groups/rows.ts'
import { findOpenImage, openImageIdleMs, storeOpenImage } from '../../keyspace/open-image.ts'
import {
  DatabaseRows,
  databasePrefix,
  markDatabaseUsed,
  usedDatabases,
} from '../../keyspace/rows/database-rows.ts'
import { addToDigest, allRows, type Image, imagePrefixes } from '../../keyspace/rows/image.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { endOf, prefixes, readNumberKey, systemRows, writeCount } from '../../keyspace/rows/rows.ts'
import { imageHeader } from './envelope.ts'

export interface ImageEntry {
  readonly timestampMs: number
  readonly image: Image
}

/** The shard's own rows are copied through memory. These limits decide how an entry is applied, so they are fixed. */
const ownRowsMax = 10_000
const ownBytesMax = 8 * 1024 * 1024

export function encodeImageEntry(entry: ImageEntry): Bytes {
  const body = fromUtf8(JSON.stringify(entry))
  const bytes = new Uint8Array(imageHeader.length + body.length)
  bytes.set(imageHeader)
  bytes.set(body, imageHeader.length)
  return bytes
}

/** Throws CORRUPT. */
export function decodeImageEntry(bytes: Bytes): ImageEntry {
  try {
    return JSON.parse(toUtf8(bytes.subarray(imageHeader.length))) as ImageEntry
  } catch {
    throw new RoundhouseError('CORRUPT', { where: 'entry', what: 'the description of an image is not JSON' })
  }
}

/** Whether the last image that the shard has loaded is this one, or another upload of the same restore. */
export function hasLoaded(rows: RowStore, { id }: Image): boolean {
  const last = rows.get(systemRows.image)
  return last !== undefined && toUtf8(last).startsWith(id.slice(0, id.length / 2))
}

/**
 * Whether none of the shard's rows can conflict with those of an image, and they are few enough to be copied. A prepared
 * transaction conflicts, because it has seen its keys missing.
 */
export function isVacant(rows: RowStore): boolean {
  for (const database of [0, ...usedDatabases(rows)])
    for (const namespace of [...imagePrefixes, prefixes.prepared]) {
      const prefix = databasePrefix(database) + namespace
      for (const _ of rows.range(prefix, endOf(prefix))) return false
    }
  let count = 0
  let bytes = 0
  for (const [key, value] of rows.range(...allRows)) {
    bytes += key.length + value.length
    if (++count > ownRowsMax || bytes > ownBytesMax) return false
  }
  return true
}

/**
 * An image of feature level 6 keeps the generations of its old shard, and `isVacant` does not see that of a consumer group
 * without offsets. Released entries must apply as they did, so the leader checks this before it proposes one. A group that is
 * created later is safe, because every client raises the shard's revision above the image's first.
 */
export function mayShareGeneration(rows: RowStore, { kind, revision }: Image): boolean {
  for (const [, group] of kind === undefined ? rows.range(groupKeys.groups, endOf(groupKeys.groups)) : [])
    if (readNumberKey(decodeGroup(group).incarnation, 0) <= revision) return true
  return false
}

/** Writes the rows that a shard maintains about the keys of an image. */
export function countImage(rows: RowStore, { id, keys, kind, digest }: Image, nowMs: number): void {
  rows.put(systemRows.image, fromUtf8(id))
  if (kind === 'keys') {
    const open = findOpenImage(rows, nowMs)!
    addToDigest(open, digest!.checksum, digest!.rows)
    for (const [, count] of keys) open.keys += count
    storeOpenImage(rows, { ...open, dueMs: nowMs + openImageIdleMs })
  }
  for (const [database, count] of keys) {
    if (database !== 0) markDatabaseUsed(rows, database)
    writeCount(new DatabaseRows(rows, database), systemRows.keys, count)
  }
  // An image may have elements in a database in which it has no keys.
  for (const database of [0, ...usedDatabases(rows)])
    DatabaseSize.restart(new DatabaseRows(rows, database), 0)
}
