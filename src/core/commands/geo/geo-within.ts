import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { type ListItem, type Plan, type Reply, read } from '../command.ts'
import { scanEnd } from '../shared/cursor.ts'
import { integerBytes } from '../shared/integer.ts'
import { planScan } from '../shared/scan-doubling.ts'
import { type AreaCursor, readAreaCursor, writeAreaCursor } from './area-cursor.ts'
import { type AreaQuery, checkNamespace, itemsOf, readAreaQuery } from './arguments.ts'

/** The most shards that are queried concurrently. A large area queries only as many as are needed to fill the reply. */
const shardsAtOnceMax = 64
/** The maximum size of one shard's page. */
const pageBytesMax = 1024 * 1024
const pageObjectsMin = 256
/** The limits of a whole reply leave room for one more page. */
const replyObjectsMax = 100_000
const replyBytesMax = limits.pageBytesMax - pageBytesMax

/**
 * Objects are sharded by ID, so every shard is queried. The result is ordered by shard and then by ID. Each shard's
 * objects are read at one revision, even across several pages (keyspace/geo).
 */
export const geoWithin = read({
  name: 'GEO.WITHIN',
  summary:
    'Returns the geo objects in an area or on its edge, with their positions; a cursor other than 0 means that there are more',
  usage:
    'namespace BOX latitude west latitude east | CIRCLE latitude longitude meters | POLYGON latitude longitude … [LIMIT count] [CURSOR cursor]',
  arity: { min: 5, max: Number.POSITIVE_INFINITY },
  keys: 'shard-by-shard',
  mayBeAtomic: false,
  // The next page may be requested through any node, and must find the view. `plan` puts the cursor last.
  needsLeader: args => readAreaCursor(args.at(-1)!).view !== null,
  check([namespace, ...words]) {
    checkNamespace(namespace!)
    readAreaQuery(words)
  },
  plan([namespace, ...words], sharding) {
    const query = readAreaQuery(words)
    return planScan(query.cursor, sharding, (cursor, count) =>
      planPage(namespace!, { ...query, cursor }, count),
    )
  },
  /**
   * Returns one shard's page. After its last object, the cursor is the start of the next shard, even if there is none.
   */
  run(keyspace, [namespace, ...words]) {
    const { area, objectsMax, cursor } = readAreaQuery(words)
    const { shard, after, view } = readAreaCursor(cursor)
    const page = keyspace.geoObjects.within(toLatin1(namespace!), area, {
      after: after === null ? null : toLatin1(after),
      objectsMax: objectsMax ?? Number.POSITIVE_INFINITY,
      bytesMax: pageBytesMax,
      view,
    })
    const next =
      page.after === null
        ? { shard: shard + 1, after: null, view: page.view }
        : { shard, after: fromLatin1(page.after), view: page.view }
    return { kind: 'list', items: itemsOf(page.objects), cursor: writeAreaCursor(next) }
  },
})

function planPage(namespace: Bytes, { objectsMax, cursor, rest }: AreaQuery, shardCount: number): Plan {
  const first = readAreaCursor(cursor)
  const max = Math.min(objectsMax ?? replyObjectsMax, replyObjectsMax)
  const items: ListItem[] = []
  let bytes = 0
  let finished = 0
  const planFor = ({ shard: from, after, view }: AreaCursor, atOnce: number): Plan => {
    const to = Math.min(shardCount, from + atOnce)
    const left = max - items.length
    const share = Math.min(left, Math.max(pageObjectsMin, Math.ceil((4 * left) / (to - from))))
    const limit = [fromLatin1('LIMIT'), integerBytes(share), fromLatin1('CURSOR')]
    return {
      request: Array.from({ length: to - from }, (_, i) => {
        // Only the first shard needs a view. If another one has several pages, the next call queries it again.
        const cursor = i === 0 ? { after, view: view ?? 0 } : { after: null, view: null }
        return {
          shard: from + i,
          args: [namespace, ...rest, ...limit, writeAreaCursor({ shard: from + i, ...cursor })],
        }
      }),
      next(replies): Plan | Reply {
        for (const [i, reply] of replies.entries()) {
          assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
          const next = readAreaCursor(reply.cursor)
          const isWhole = next.shard !== from + i
          // A shard's objects must be from one revision: either its whole page is used, or it is queried again for as
          // many as fit.
          if (i > 0 && (!isWhole || items.length + reply.items.length > max))
            return items.length === max
              ? pageTo({ shard: from + i, after: null, view: null })
              : planFor({ shard: from + i, after: null, view: null }, 1)
          for (const item of reply.items) {
            items.push(item)
            bytes += item.key!.length + item.value!.length + 16
          }
          if (next.shard === shardCount) return { kind: 'list', items, cursor: scanEnd }
          if (items.length === max || bytes > replyBytesMax)
            return pageTo(isWhole ? { ...next, view: null } : next)
          if (!isWhole) return planFor(next, 1)
          finished++
        }
        const wanted = Math.ceil((max - items.length) / Math.max(1, items.length / finished))
        return planFor({ shard: to, after: null, view: null }, Math.min(shardsAtOnceMax, wanted))
      },
    }
  }
  const pageTo = (cursor: AreaCursor): Reply => ({ kind: 'list', items, cursor: writeAreaCursor(cursor) })
  return planFor(first, first.shard === 0 && first.after === null ? shardsAtOnceMax : 1)
}
