import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits, readLimits } from '../../keyspace/limits.ts'
import { scanKeys } from '../../keyspace/scan.ts'
import { type Plan, type Reply, read } from '../command.ts'
import { readElementCursor, scanEnd, writeElementCursor } from '../shared/cursor.ts'
import { itemBytesOf, itemCountOf, ListBuilder, type ListReply } from '../shared/encoded-list.ts'
import { Glob } from '../shared/glob.ts'
import { checkPattern, pageLimits } from '../shared/paging.ts'
import { ReplyBudget } from '../shared/replies.ts'

/** The most shards that are queried in one step. */
const shardsAtOnce = 16
/** Each step of a call queries this many times as many shards as the one before, as long as their replies should fit in `stepBytes`. */
const growth = 4
const stepBytes = 8 * 1024 * 1024
const pageRows = 512
const hint = 'ask for pages with SCAN'

/**
 * With only a pattern, a shard returns all its matches as of one moment, from a thread if they are many. With a cursor as the second
 * argument, it returns a page. Scripts ask for pages, since nothing else changes their shard meanwhile.
 */
export const keys = read({
  name: 'KEYS',
  summary: 'Returns all keys that match a pattern; use SCAN if there are many',
  usage: 'pattern',
  rights: { kind: 'names', of: 'key' },
  arity: { min: 1, max: 2 },
  keys: 'shard-by-shard',
  redis: { since: '1.0.0', group: 'generic', reply: 'array', arity: { min: 1, max: 1 } },
  mayBeAtomic: false,
  check([pattern, cursor]) {
    checkPattern(pattern!)
    if (cursor !== undefined) readElementCursor(cursor)
  },
  plan([pattern], { shardCount }, _random, level) {
    const isInScript = level !== undefined
    const budget = new ReplyBudget(hint, readLimits)
    const found = new ListBuilder()
    let nextShard = 0
    let width = isInScript ? shardsAtOnce : 1
    let largestBytes = 1
    const planFor = (request: { readonly shard: number; readonly args: readonly Bytes[] }[]): Plan => {
      while (request.length < width && nextShard < shardCount)
        request.push({ shard: nextShard++, args: isInScript ? [pattern!, scanEnd] : [pattern!] })
      return { request, next: replies => next(request, replies) }
    }
    const next = (request: Plan['request'], replies: readonly Reply[]): Plan | Reply => {
      const left: { shard: number; args: readonly Bytes[] }[] = []
      for (const [i, reply] of replies.entries()) {
        assert(reply.kind === 'list', 'a shard returns a list of keys')
        // Copying the only reply could stall the node.
        if (shardCount === 1 && reply.cursor === undefined) return reply
        const bytes = itemBytesOf(reply)
        budget.spendBytes(bytes, itemCountOf(reply))
        largestBytes = Math.max(largestBytes, bytes)
        found.add(reply)
        if (reply.cursor !== undefined && toLatin1(reply.cursor) !== '0')
          left.push({ shard: request[i]!.shard, args: [pattern!, reply.cursor] })
      }
      if (!isInScript) width = Math.min(shardsAtOnce, growth * width, Math.ceil(stepBytes / largestBytes))
      return left.length === 0 && nextShard === shardCount ? found.finish() : planFor(left)
    }
    return planFor([])
  },
  run(keyspace, [pattern, cursor]) {
    if (cursor === undefined) return matchAll(keyspace, pattern!)
    // Below this level every replica runs a script, and the number of pages counts toward its budget, so the page size must stay.
    const count = keyspace.level < featureLevels.effects ? limits.rowsVisitedMax : pageRows
    const { items, after } = matchPage(keyspace, pattern!, readElementCursor(cursor), count)
    return { kind: 'list', items, cursor: after === null ? scanEnd : writeElementCursor(after) }
  },
})

function matchAll(keyspace: Keyspace, pattern: Bytes): ListReply {
  const budget = new ReplyBudget(hint, readLimits)
  const found = new ListBuilder()
  let after: Bytes | null = null
  do {
    const page = matchPage(keyspace, pattern, after, pageRows)
    for (const { key } of page.items) budget.spend(key)
    found.add({ kind: 'list', items: page.items })
    // A costly pattern must also move the read to a thread, however few rows it has visited.
    keyspace.keys.meter?.skip?.(page.steps)
    after = page.after
  } while (after !== null)
  return found.finish()
}

function matchPage({ keys }: Keyspace, pattern: Bytes, from: Bytes | null, count: number) {
  const text = toLatin1(pattern)
  const glob = text === '*' ? null : new Glob(text)
  const isMatch = (name: string) => glob === null || glob.matches(name)
  const { items, after } = scanKeys(keys, from, glob?.prefix ?? '', pageLimits({ glob, count }), isMatch)
  return { items: items.map(key => ({ key })), after, steps: glob?.steps ?? 0 }
}
