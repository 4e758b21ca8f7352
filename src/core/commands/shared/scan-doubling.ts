/**
 * Continues a scan across doublings of the shards, so that it still returns each name once.
 *
 * A cursor names its shard under the count at which it was issued (cursor.ts). If the cursor is in the middle of a shard that has split
 * since, the scan has returned the names of each descendant up to the cursor's name. The scan therefore stays under the old count, and
 * reads such a shard by merging the pages of its descendants. It changes to the current count when a cursor is at the start of a shard.
 */
import { descendantsOf, type Sharding } from '../../../base/api/slot.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, equalBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { ListItem, Plan, Reply } from '../command.ts'
import { readAreaCursor, writeAreaCursor } from '../geo/area-cursor.ts'
import { type KeyCursor, scanEnd, writeKeyCursor } from './cursor.ts'
import { rejectCursor } from './errors.ts'

/** Returns the shards that hold the rest of the cursor's shard. Throws INVALID_ARGUMENT. */
export function shardsOfCursor(cursor: KeyCursor, { shardCount, shardEpoch }: Sharding): number[] {
  const since = shardEpoch - (cursor.shardEpoch ?? 0)
  if (since < 0 || cursor.shard >= shardCount >> since) rejectCursor(writeKeyCursor(cursor))
  return descendantsOf([cursor.shard], since)
}

/** Plans the next page of a scan or an area query. `planFrom` plans it as if the cluster had always had the count that it receives. */
export function planScan(
  text: Bytes,
  sharding: Sharding,
  planFrom: (cursor: Bytes, shardCount: number) => Plan,
): Plan {
  const cursor = readAreaCursor(text)
  const { shardCount, shardEpoch } = sharding
  const [first] = shardsOfCursor(cursor, sharding)
  if (shardEpoch === 0) return planFrom(text, shardCount)
  const since = cursor.after === null ? 0 : shardEpoch - (cursor.shardEpoch ?? 0)
  const start = writeAreaCursor({ ...cursor, shard: first! >> since, shardEpoch: 0 })
  const width = 2 ** since
  const adapted = ({ request, next }: Plan): Plan => ({
    request: request.flatMap(part => descendantsOf([part.shard], since).map(shard => ({ ...part, shard }))),
    next(replies) {
      const pageAt = (i: number) => merged(replies.slice(i * width, (i + 1) * width))
      const step = next(since === 0 ? replies : request.map((_, i) => pageAt(i)))
      if ('request' in step) return adapted(step)
      if (step.kind !== 'list' || equalBytes(step.cursor!, scanEnd)) return step
      return {
        ...step,
        cursor: writeAreaCursor({ ...readAreaCursor(step.cursor!), shardEpoch: shardEpoch - since }),
      }
    },
  })
  return adapted(planFrom(start, shardCount >> since))
}

const compareBytes = (a: Bytes, b: Bytes) => (toLatin1(a) < toLatin1(b) ? -1 : 1)

const bytesOf = ({ key, value }: ListItem) => key!.length + (value?.length ?? 0)

/** Merges the descendants' pages. The result is no larger than the largest of them, and ends before any name that one has yet to visit. */
function merged(replies: readonly Reply[]): Reply {
  const pages = replies.map(reply => {
    assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
    return { items: reply.items, next: readAreaCursor(reply.cursor) }
  })
  const unfinished = pages.map(({ next }) => next).filter(({ after }) => after !== null)
  const { shard, after } = unfinished.sort((a, b) => compareBytes(a.after!, b.after!))[0] ?? pages[0]!.next
  const itemsMax = Math.max(...pages.map(({ items }) => items.length))
  let bytesLeft = Math.max(...pages.map(({ items }) => items.reduce((sum, each) => sum + bytesOf(each), 0)))
  const all = pages
    .flatMap(({ items }) => items)
    .filter(({ key }) => after === null || toLatin1(key!) <= toLatin1(after))
    .sort((a, b) => compareBytes(a.key!, b.key!))
  const items: ListItem[] = []
  for (const item of all) {
    bytesLeft -= bytesOf(item)
    if (items.length === itemsMax || bytesLeft < 0) {
      const cursor = writeKeyCursor({ shard: after === null ? shard - 1 : shard, after: items.at(-1)!.key! })
      return { kind: 'list', items, cursor }
    }
    items.push(item)
  }
  return { kind: 'list', items, cursor: writeKeyCursor({ shard, after }) }
}
