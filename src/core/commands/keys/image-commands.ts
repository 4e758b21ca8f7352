/**
 * The commands with which a restore adds keys and geo objects to a shard (docs/internals/images.md). The first argument of
 * each only selects the shard. A *batch* is a part of an image's packed rows, small enough for one entry.
 */

import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { rowChecksum } from '../../../base/lib/crc.ts'
import { sum } from '../../../base/lib/lists.ts'
import { readHold } from '../../keyspace/hold.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import {
  type OpenImage,
  openImageIdleMs,
  requireOpenImage,
  storeOpenImage,
} from '../../keyspace/open-image.ts'
import { addToDigest, rowsBesideHeader } from '../../keyspace/rows/image.ts'
import { emptyRow, generationBytes, hasRows, prefixes, systemRows } from '../../keyspace/rows/rows.ts'
import { type Reply, read, write } from '../command.ts'
import { doublingCommands } from '../doubling/steps.ts'
import type { Rights } from '../rights.ts'
import { count } from '../shared/replies.ts'
import { amountOf } from '../shared/stream-arguments.ts'
import { holdCommands } from './hold-commands.ts'
import { type BatchRow, decodeBatch } from './image-batch.ts'
import { imagePrune } from './image-prune.ts'

const common = {
  mayBeAtomic: false,
  rights: { kind: 'cluster-admin' },
} as const

const open = write({
  ...common,
  name: 'IMAGE.OPEN',
  summary: 'Starts an image in the shard of the key, abandons any earlier one, and returns its revision',
  usage: 'key [rewind]',
  arity: { min: 1, max: 2 },
  run({ rows, revision, nowMs }, [, rewind]) {
    // A rewind writes only while it holds the shard, and no other restore does then.
    const { number, isHeld } = readHold(rows)
    if ((isHeld ? number : 0) !== (rewind === undefined ? 0 : amountOf(rewind, 'rewind', 1)))
      throw new RoundhouseError('RESTORE_ENDED', {})
    const dueMs = nowMs + openImageIdleMs
    storeOpenImage(rows, {
      revision,
      dueMs,
      rows: 0,
      checksum: 0,
      keys: 0,
      places: 0,
      replaced: 0,
      kept: 0,
      expired: 0,
    })
    return count(revision)
  },
})

const merge = write({
  ...common,
  name: 'IMAGE.MERGE',
  summary:
    'Adds a batch of an open image to the shard, and returns the number of bytes that are left to send again',
  usage: 'key revision KEEP | OVERWRITE batch',
  events: 'restore',
  rights: args => rightsOf('write', args[3]!),
  bundles: 'elements',
  touchesAnyKey: true,
  check(args) {
    overwrites(args[2]!)
    decodeBatch(args[3]!, amountOf(args[1]!, 'revision'))
  },
  run(keyspace, args) {
    const image = requireOpen(keyspace, args[1]!)
    const isOverwriting = overwrites(args[2]!)
    let left = args[3]!.length
    for (const row of decodeBatch(args[3]!, image.revision)) {
      // The other half of the entry's budget covers the events of any one geo object.
      if (keyspace.fences.isAtLimit) break
      left = args[3]!.length - (row.value.byteOffset + row.value.length - args[3]!.byteOffset)
      const own = keyspace.inDatabase(row.database)
      if (row.kind === 'element') addElement(own, row)
      else if (row.expiresAtMs !== null && row.expiresAtMs <= keyspace.nowMs) image.expired++
      else {
        const isTaken = exists(own, row)
        if (isTaken) image[isOverwriting ? 'replaced' : 'kept']++
        if (isOverwriting || !isTaken) addWhole(own, row, image)
      }
      // This is computed again, so that the restore can tell whether a row has changed on its way here.
      addToDigest(image, rowChecksum(row.row, row.value))
    }
    storeOpenImage(keyspace.rows, { ...image, dueMs: keyspace.nowMs + openImageIdleMs })
    return count(left)
  },
})

const close = write({
  ...common,
  name: 'IMAGE.CLOSE',
  summary: 'Ends an open image, and returns the counts and the checksum of what the shard has taken',
  usage: 'key revision',
  frees: true,
  run(keyspace, args): Reply {
    const { revision: _, dueMs: __, ...totals } = requireOpen(keyspace, args[1]!)
    keyspace.rows.delete(systemRows.openImage)
    return { kind: 'value', value: fromUtf8(JSON.stringify(totals)) }
  },
})

const existing = read({
  ...common,
  name: 'IMAGE.EXISTING',
  summary:
    'Counts the keys and geo objects of a batch that the shard has, or the bytes of the batch that would only replace as many',
  usage: 'key batch [BYTES]',
  arity: { min: 2, max: 3 },
  check([, , unit]) {
    if (unit !== undefined && toLatin1(unit).toUpperCase() !== 'BYTES') throw invalid('unit', 'BYTES')
  },
  rights: args => rightsOf('read', args[1]!),
  bundles: 'values',
  touchesAnyKey: true,
  run(keyspace, [, batch, unit]) {
    const found = decodeBatch(batch!, null).filter(
      row => row.kind !== 'element' && exists(keyspace.inDatabase(row.database), row),
    )
    if (unit === undefined) return count(found.length)
    const bytesOf = ({ row, value }: BatchRow) =>
      row.length + Math.min(value.length, keyspace.rows.get(row)?.length ?? 0)
    return count(sum(found.map(bytesOf)))
  },
})

export const imageCommands = [open, merge, imagePrune, close, existing, ...holdCommands, ...doublingCommands]

function requireOpen({ rows, nowMs }: Keyspace, revisionText: Bytes): OpenImage {
  return requireOpenImage(rows, nowMs, amountOf(revisionText, 'revision'))
}

function overwrites(rule: Bytes): boolean {
  const text = toLatin1(rule).toUpperCase()
  if (text === 'KEEP' || text === 'OVERWRITE') return text === 'OVERWRITE'
  throw invalid('rule', 'KEEP or OVERWRITE')
}

type WholeRow = Exclude<BatchRow, { kind: 'element' }>

/** A damaged key exists, and must not fail the restore that is to replace it. */
function exists({ keys, geoObjects }: Keyspace, row: WholeRow): boolean {
  if (row.kind === 'geo object') return geoObjects.get(row.namespace, row.id) !== undefined
  const header = keys.load(row.name)
  return header !== undefined && keys.isLive(header)
}

function addElement({ rows }: Keyspace, { name, value }: Extract<BatchRow, { kind: 'element' }>): void {
  const garbage = prefixes.garbage + name.slice(1, 1 + generationBytes)
  if (rows.get(garbage) === undefined) rows.put(garbage, emptyRow)
  rows.put(name, value)
}

/** The elements of a collection are all there, so clients see the old key or the new one, and never a part. */
function addWhole({ keys, rows, geoObjects }: Keyspace, row: WholeRow, image: OpenImage): void {
  image[row.kind === 'key' ? 'keys' : 'places']++
  if (row.kind === 'geo object') {
    geoObjects.save(row.namespace, row.id, row.position, row.expiresAtMs)
    return
  }
  const { name, header } = row
  keys.clear(name)
  if (hasRows(header)) rows.delete(prefixes.garbage + header.generation)
  for (const [beside, value] of rowsBesideHeader(name, header)) rows.put(beside, value)
  keys.store(name, keys.create(header))
}

function rowsIn(batch: Bytes): readonly BatchRow[] {
  try {
    return decodeBatch(batch, null)
  } catch {
    // The command fails for the same reason, and changes nothing.
    return []
  }
}

/** These are the rights that writing the same data with other commands would need. */
function rightsOf(action: 'read' | 'write', batch: Bytes): Rights {
  const rows = rowsIn(batch)
  return {
    kind: 'image',
    action,
    keys: rows.flatMap(row => (row.kind === 'key' ? [[row.database, fromLatin1(row.name)] as const] : [])),
    namespaces: rows.flatMap(row => (row.kind === 'geo object' ? [fromLatin1(row.namespace)] : [])),
  }
}
