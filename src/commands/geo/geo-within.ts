import { limits } from '../../keyspace/limits.ts'
import { assert } from '../../lib/assert.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type ListItem, type Plan, type Reply, read } from '../command.ts'
import { scanEnd } from '../shared/cursor.ts'
import { integerBytes } from '../shared/integer.ts'
import { refuseCursor } from '../shared/refusals.ts'
import { type AreaCursor, readAreaCursor, writeAreaCursor } from './area-cursor.ts'
import { checkNamespace, itemsOf, readAreaQuery } from './arguments.ts'

/** Shards that are asked concurrently: all for a small area, for a large one only as many as fill the reply. */
const shardsAtOnceMax = 64
/** What one shard answers at most. */
const pageBytesMax = 1024 * 1024
const pageThingsMin = 256
/** Of a whole reply: one more page fits behind it. */
const replyThingsMax = 100_000
const replyBytesMax = limits.replyBytesMax - 2 * pageBytesMax

/**
 * Things are spread over the shards by their ids, so all shards are asked. A reply goes on shard by shard, and in each by
 * id, with the things as they were at one revision of it, also over several pages (keyspace/places.ts).
 */
export const geoWithin = read({
  name: 'GEO.WITHIN',
  summary:
    'Things in an area, edges included, with their positions; where a cursor other than 0 comes, there are more',
  usage:
    'namespace BOX latitude west latitude east | CIRCLE latitude longitude metres | POLYGON latitude longitude … [LIMIT count] [CURSOR cursor]',
  arity: { min: 5, max: Number.POSITIVE_INFINITY },
  keys: 'shard-by-shard',
  since: 3,
  mayBeAtomic: false,
  check([namespace, ...words]) {
    checkNamespace(namespace!)
    readAreaQuery(words)
  },
  plan([namespace, ...words], shardCount) {
    const { thingsMax, cursor, rest } = readAreaQuery(words)
    const first = readAreaCursor(cursor)
    if (first.shard >= shardCount) refuseCursor(cursor)
    const most = Math.min(thingsMax ?? replyThingsMax, replyThingsMax)
    const items: ListItem[] = []
    let bytes = 0
    let finished = 0
    const ask = ({ shard: from, after, view }: AreaCursor, atOnce: number): Plan => {
      const to = Math.min(shardCount, from + atOnce)
      const left = most - items.length
      const share = Math.min(left, Math.max(pageThingsMin, Math.ceil((4 * left) / (to - from))))
      const limit = [fromLatin1('LIMIT'), integerBytes(share), fromLatin1('CURSOR')]
      return {
        ask: Array.from({ length: to - from }, (_, i) => {
          // Only the first goes on where one page is not enough: of the others that one is asked for again.
          const place = i === 0 ? { after, view: view ?? 0 } : { after: null, view: null }
          return {
            shard: from + i,
            args: [namespace!, ...rest, ...limit, writeAreaCursor({ shard: from + i, ...place })],
          }
        }),
        next(replies): Plan | Reply {
          for (const [i, reply] of replies.entries()) {
            assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
            const next = readAreaCursor(reply.cursor)
            const isWhole = next.shard !== from + i
            // A shard's things are of one revision: either all of this page come, or it is asked for as many as fit.
            if (i > 0 && (!isWhole || items.length + reply.items.length > most))
              return items.length === most
                ? pageTo({ shard: from + i, after: null, view: null })
                : ask({ shard: from + i, after: null, view: null }, 1)
            for (const item of reply.items) {
              items.push(item)
              bytes += item.key!.length + item.value!.length + 16
            }
            if (next.shard === shardCount) return { kind: 'list', items, cursor: scanEnd }
            if (items.length === most || bytes > replyBytesMax)
              return pageTo(isWhole ? { ...next, view: null } : next)
            if (!isWhole) return ask(next, 1)
            finished++
          }
          const wanted = Math.ceil((most - items.length) / Math.max(1, items.length / finished))
          return ask({ shard: to, after: null, view: null }, Math.min(shardsAtOnceMax, wanted))
        },
      }
    }
    const pageTo = (cursor: AreaCursor): Reply => ({ kind: 'list', items, cursor: writeAreaCursor(cursor) })
    return ask(first, first.shard === 0 && first.after === null ? shardsAtOnceMax : 1)
  },
  /** One shard's page; behind its last thing the cursor is the beginning of the next shard, whether there is one or not. */
  run(keyspace, [namespace, ...words]) {
    const { area, thingsMax, cursor } = readAreaQuery(words)
    const { shard, after, view } = readAreaCursor(cursor)
    const page = keyspace.places.within(toLatin1(namespace!), area, {
      after: after === null ? null : toLatin1(after),
      thingsMax: thingsMax ?? Number.POSITIVE_INFINITY,
      bytesMax: pageBytesMax,
      view,
    })
    const next =
      page.after === null
        ? { shard: shard + 1, after: null, view: page.view }
        : { shard, after: fromLatin1(page.after), view: page.view }
    return { kind: 'list', items: itemsOf(page.things), cursor: writeAreaCursor(next) }
  },
})
