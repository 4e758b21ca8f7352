/**
 * SCAN for a caller that may read only some keys. An ordinary cursor is the last name that was visited, so filtering an ordinary
 * page would reveal hidden names. This plan reads on until it has COUNT visible keys, and its cursor is the last of them. The page
 * is therefore the same as if the hidden keys did not exist, even for a cursor or a pattern that the caller has made up.
 *
 * A long run of hidden keys takes several calls. The cursor between those calls is a bookmark: a random name right after the last visible
 * key, for which the node remembers how far it has read. A bookmark is a valid position on its own, so a node that does not know it reads
 * the run again.
 */
import type { Sharding } from '../../../base/api/slot.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { limits } from '../../keyspace/limits.ts'
import type { ListItem, Plan, Reply } from '../command.ts'
import { type KeyCursor, readKeyCursor, scanEnd, writeKeyCursor } from '../shared/cursor.ts'
import { threadCursors } from '../shared/numeric-cursors.ts'
import { planScan } from '../shared/scan-doubling.ts'
import { parseKeyScan, shardsAtOnce } from './scan.ts'

export interface KeyFilter {
  /** Names the caller and the database, so that no scan continues at the bookmark of another. */
  readonly id: string
  isVisible(key: Bytes): boolean
  /** If present, every visible key starts with one of these. */
  readonly prefixes?: readonly string[] | undefined
}

/** Each step visits at most `rowsVisitedMax` rows. */
const stepsPerPageMax = 16
const rowsGrowth = 4
/** The marker starts with the lowest byte, so that hardly any key sorts between a name and its bookmark. */
const marker = '\0\0\0\0bookmark'
const randomBytes = 12

export function filteredScan(
  args: readonly Bytes[],
  sharding: Sharding,
  random: Random,
  filter: KeyFilter,
): Plan {
  return planScan(args[0]!, sharding, (cursor, count) =>
    planPage(args.with(0, cursor), count, random, filter),
  )
}

function planPage(args: readonly Bytes[], shardCount: number, random: Random, filter: KeyFilter): Plan {
  const start = readKeyCursor(args[0]!)
  const { count } = parseKeyScan(args)
  const items: ListItem[] = []
  let bytes = 0
  let steps = 0
  let rows = count
  /** The latest position that the caller may know. */
  let visible = start
  const page = (cursor: Bytes): Reply => ({ kind: 'list', items, cursor })
  const idOf = (bookmark: Bytes) => `bookmark ${toLatin1(bookmark)} ${filter.id}`
  const isResumed = toLatin1(start.after ?? scanEnd)
    .slice(0, -randomBytes)
    .endsWith(marker)

  /** Returns null if the bookmark would lie beyond `reached`, and could skip a key. */
  const bookmarkFor = (reached: KeyCursor): Bytes | null => {
    // Keeping the bookmark lets each node continue where it stopped if the calls of a scan go to several nodes in turn.
    let bookmark = args[0]!
    if (!isResumed || visible !== start) {
      const name =
        (visible.after === null ? '' : toLatin1(visible.after)) + marker + toLatin1(random.bytes(randomBytes))
      if (name > toLatin1(reached.after!)) return null
      bookmark = writeKeyCursor({ shard: visible.shard, after: fromLatin1(name) })
    }
    threadCursors.remember([[idOf(bookmark), toLatin1(writeKeyCursor(reached))]])
    return bookmark
  }

  const readFrom = (from: KeyCursor, shards: number): Plan => {
    // A fixed number would let a caller count the hidden keys between two positions, and so search for their names.
    const rowsNow = steps++ === 0 ? rows : rows - random.below(Math.ceil(rows / 2))
    const options = [...args.slice(1), fromLatin1('COUNT'), fromLatin1(String(rowsNow))]
    return {
      request: Array.from({ length: Math.min(shards, shardCount - from.shard) }, (_, i) => ({
        shard: from.shard + i,
        args: [writeKeyCursor(i === 0 ? from : { shard: from.shard + i, after: null }), ...options],
      })),
      next(replies) {
        for (const [i, reply] of replies.entries()) {
          assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
          for (const item of reply.items) {
            if (!filter.isVisible(item.key!)) continue
            bytes += item.key!.length + 8
            if (items.length > 0 && bytes > limits.pageBytesMax) return page(writeKeyCursor(visible))
            visible = { shard: from.shard + i, after: item.key! }
            if (items.push(item) === count) return page(writeKeyCursor(visible))
          }
          const reached = readKeyCursor(reply.cursor)
          if (reached.shard === shardCount) return page(scanEnd)
          if (reached.shard === from.shard + i) {
            const bookmark = steps >= stepsPerPageMax ? bookmarkFor(reached) : null
            rows = Math.min(rows * rowsGrowth, limits.rowsVisitedMax)
            return bookmark === null ? readFrom(reached, 1) : page(bookmark)
          }
          visible = reached
        }
        if (steps >= stepsPerPageMax) return page(writeKeyCursor(visible))
        return readFrom(visible, Math.min(shardsAtOnce, Math.ceil(limits.rowsVisitedMax / rows)))
      },
    }
  }

  const remembered = isResumed ? threadCursors.get(idOf(args[0]!)) : null
  if (isResumed) rows = limits.rowsVisitedMax
  return readFrom(remembered === null ? start : readKeyCursor(fromLatin1(remembered)), 1)
}
