import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { decode } from '../../keyspace/geo/object-rows.ts'
import { readHold } from '../../keyspace/hold.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import { openImageIdleMs, requireOpenImage, storeOpenImage } from '../../keyspace/open-image.ts'
import { databaseMax } from '../../keyspace/rows/database-rows.ts'
import { endOf, prefixes, revisionOfHeader } from '../../keyspace/rows/rows.ts'
import { type Reply, write } from '../command.ts'
import { integerBytes } from '../shared/integer.ts'
import { amountOf } from '../shared/stream-arguments.ts'

/** What one entry examines. These limits decide how it is applied, so they are fixed. */
const rowsMax = 1_000
const bytesMax = 4 * 1024 * 1024
/** Above the name of any key or geo object, and below what a RowStore can seek to. */
const rowNameBytesMax = 1_890

const everything = fromLatin1('*')
const isGeo = (scope: Bytes) => toLatin1(scope) === 'GEO'

/**
 * Follows the merge of an image with OVERWRITE. Whatever the image has brought is newer than the entry that opened it, and no client
 * writes to a held shard, so the older keys and geo objects are exactly those that the image lacks.
 */
export const imagePrune = write({
  name: 'IMAGE.PRUNE',
  summary:
    'Deletes some of the keys or geo objects that an open image has not written to a held shard; returns their number, and where to continue',
  usage: 'key revision database | GEO prefix from',
  mayBeAtomic: false,
  frees: true,
  takes: true,
  touchesAnyKey: true,
  events: 'del',
  rights: ([, , scope]) => ({
    kind: 'image',
    action: 'write',
    keys: isGeo(scope!) ? [] : [[Number(toLatin1(scope!)), everything]],
    namespaces: isGeo(scope!) ? [everything] : [],
  }),
  check: args => void parse(args),
  run(shard, args): Reply {
    const { revision, database, prefix, from } = parse(args)
    const image = requireOpenImage(shard.rows, shard.nowMs, revision)
    if (!readHold(shard.rows).isHeld) throw invalid('IMAGE.PRUNE', 'it only during a rewind')
    const keyspace = shard.inDatabase(database ?? 0)
    const start = (database === null ? prefixes.geoObject : prefixes.header) + prefix
    const older: string[] = []
    let [rows, bytes] = [0, 0]
    let next: string | null = null
    for (const [row, value] of keyspace.rows.range(start + from, endOf(start))) {
      if (rows++ === rowsMax || bytes > bytesMax) {
        next = row
        break
      }
      bytes += value.length
      if ((database === null ? decode(value).revision : revisionOfHeader(value)) < revision) older.push(row)
    }
    let deleted = 0
    for (const row of older) {
      if (shard.fences.isAtLimit) {
        next = row
        break
      }
      const name = row.slice(1)
      if (database === null ? deleteGeoObject(shard, name) : keyspace.deleteKey(fromLatin1(name))) deleted++
    }
    storeOpenImage(shard.rows, { ...image, dueMs: shard.nowMs + openImageIdleMs })
    const rest = next === null ? [] : [{ value: fromLatin1(next.slice(start.length)) }]
    return { kind: 'list', items: [{ value: integerBytes(deleted) }, ...rest] }
  },
})

/** `database` is null for geo objects. Throws INVALID_ARGUMENT. */
function parse([, revision, scope, prefix, from]: readonly Bytes[]) {
  const database = isGeo(scope!) ? null : amountOf(scope!, 'database')
  if (database !== null && database > databaseMax) throw invalid('database', `0 to ${databaseMax}, or GEO`)
  if (prefix!.length + from!.length > rowNameBytesMax)
    throw invalid('prefix', `at most ${limits.keyBytesMax} bytes`)
  return {
    revision: amountOf(revision!, 'revision'),
    database,
    prefix: toLatin1(prefix!),
    from: toLatin1(from!),
  }
}

function deleteGeoObject({ geoObjects }: Keyspace, name: string): boolean {
  const idAt = 2 + (name.charCodeAt(0) << 8) + name.charCodeAt(1)
  return geoObjects.delete(name.slice(2, idAt), name.slice(idAt))
}
