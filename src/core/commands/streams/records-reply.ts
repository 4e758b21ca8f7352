/**
 * The reply of STREAM.READ: a list with one item per record, and the cursor `<start> <visible end>` of the partition on
 * the replica that responds. If open or aborted records follow, the cursor continues with `<stable> <end> <next>`.
 * If the offsets have gaps, each item's key is its offset.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import type { Records } from '../../keyspace/streams/partitions.ts'
import type { ListItem, Reply } from '../command.ts'

const recordsByReply = new WeakMap<Reply, Records>()

/** The items are created on first use. A consumer on the same node takes the records from `recordsIn` and needs none. */
export function recordsReply(found: Records): Reply {
  const { start, visibleEnd, stable, end, next } = found
  let items: readonly ListItem[] | null = null
  const reply: Reply = {
    kind: 'list',
    get items() {
      items ??= itemsOf(found)
      return items
    },
    cursor: fromLatin1(
      visibleEnd === end ? `${start} ${end}` : `${start} ${visibleEnd} ${stable} ${end} ${next}`,
    ),
  }
  recordsByReply.set(reply, found)
  return reply
}

/** The records of a reply that this node has read, without creating its items. */
export const localRecordsOf = (reply: Reply): Slices | undefined => recordsByReply.get(reply)?.records

function itemsOf({ records, offsets }: Records): ListItem[] {
  return records
    .views()
    .map((value, i) => (offsets === null ? { value } : { key: fromLatin1(String(offsets[i])), value }))
}

/** `next` is exact only if there are no records. Throws UNSUPPORTED_ENTRY. */
export function recordsIn(reply: Reply): Records {
  const local = recordsByReply.get(reply)
  if (local !== undefined) return local
  if (reply.kind !== 'list' || reply.cursor === undefined)
    throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: 'the response of another node' })
  const { items, cursor } = reply
  const [start = 0, visibleEnd = 0, stable = visibleEnd, end = stable, next = end] = toLatin1(cursor)
    .split(' ')
    .map(Number)
  const offsets = items[0]?.key === undefined ? null : items.map(({ key }) => Number(toLatin1(key!)))
  return {
    records: Slices.of(items.map(({ value }) => value!)),
    offsets,
    start,
    visibleEnd,
    stable,
    end,
    next,
  }
}
