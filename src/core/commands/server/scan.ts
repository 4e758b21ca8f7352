import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { limits, readLevel } from '../../keyspace/limits.ts'
import { scanKeys } from '../../keyspace/scan.ts'
import { type ListItem, type Plan, type Reply, read } from '../command.ts'
import { readKeyCursor, scanEnd, writeKeyCursor } from '../shared/cursor.ts'
import { pageLimits, parseScanOptions } from '../shared/paging.ts'
import { planScan } from '../shared/scan-doubling.ts'

/** The most shards that one call visits to fill a page. All but the first are queried concurrently, in groups. */
const shardsPerPageMax = 256
export const shardsAtOnce = 16

/**
 * Returns keys shard by shard, ordered by name within each. A key that exists during the whole scan is returned exactly
 * once; one that is added or deleted meanwhile may be missed. The cursor is the only state, so a scan can continue on
 * any node at any time (cursor.ts).
 */
export const scan = read({
  name: 'SCAN',
  summary: 'Returns the next cursor and a page of keys; a scan starts and ends with cursor 0',
  usage: 'cursor [MATCH pattern] [COUNT count] [TYPE type]',
  rights: { kind: 'names', of: 'key' },
  keys: 'shard-by-shard',
  redis: { since: '2.8.0', group: 'generic', reply: 'page' },
  check(args) {
    readKeyCursor(args[0]!)
    parseKeyScan(args)
  },
  plan: (args, sharding, _random, level = readLevel) =>
    planScan(args[0]!, sharding, (cursor, count) => planPage(args.with(0, cursor), count, level)),
  /** Returns one shard's page. After its last key, the cursor is the start of the next shard, even if there is none. */
  run(keyspace, args) {
    const { shard, after } = readKeyCursor(args[0]!)
    const options = parseKeyScan(args)
    const { glob, type } = options
    const page = scanKeys(
      keyspace.keys,
      after,
      glob?.prefix ?? '',
      pageLimits(options),
      (name, header) => (type === null || header.type === type) && (glob === null || glob.matches(name)),
    )
    const next = page.after === null ? { shard: shard + 1, after: null } : { shard, after: page.after }
    return { kind: 'list', items: page.items.map(key => ({ key })), cursor: writeKeyCursor(next) }
  },
})

function planPage(args: readonly Bytes[], shardCount: number, level: number): Plan {
  const { shard } = readKeyCursor(args[0]!)
  const { count } = parseKeyScan(args)
  const items: ListItem[] = []
  let bytes = 0
  let requested = 0
  const planFor = (from: number, cursor: Bytes, atOnce: number): Plan => {
    const to = Math.min(shardCount, from + atOnce)
    requested += to - from
    return {
      request: Array.from({ length: to - from }, (_, i) => ({
        shard: from + i,
        args: [i === 0 ? cursor : writeKeyCursor({ shard: from + i, after: null }), ...args.slice(1)],
      })),
      next(replies): Plan | Reply {
        for (const [i, reply] of replies.entries()) {
          assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
          for (const { key } of reply.items) bytes += key!.length + 8
          if (level >= featureLevels.smallPages && items.length > 0 && bytes > limits.pageBytesMax)
            return { kind: 'list', items, cursor: writeKeyCursor({ shard: from + i, after: null }) }
          items.push(...reply.items)
          const { shard: next } = readKeyCursor(reply.cursor)
          if (next === shardCount) return { kind: 'list', items, cursor: scanEnd }
          // The replies of the later shards are discarded, and the next page queries them again.
          const isFull = items.length >= count || bytes > limits.scanBytesMax
          if (next === from + i || isFull) return { kind: 'list', items, cursor: reply.cursor }
        }
        const cursor = writeKeyCursor({ shard: to, after: null })
        return requested >= shardsPerPageMax
          ? { kind: 'list', items, cursor }
          : planFor(to, cursor, shardsAtOnce)
      },
    }
  }
  return planFor(shard, args[0]!, 1)
}

export const parseKeyScan = (args: readonly Bytes[]) => parseScanOptions(args, 1, ['MATCH', 'COUNT', 'TYPE'])
