/**
 * The rows in which a shard records its steps of a doubling (docs/internals/doubling.md). Neither goes to a child.
 *
 * ```
 *  'c' closed      hold(8) is closed(1)
 *  'c' children    JSON
 * ```
 *
 * The first outlasts the hold, so that a late request cannot close the shard again.
 */

import { invalid } from '../../../base/errors.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import { fits, isCount } from '../../../base/lib/shape.ts'
import { tryJsonObject } from '../../../base/lib/try-json.ts'
import type { Fence } from '../geo/fences.ts'
import type { RowStore } from '../rows/row-store.ts'
import { systemRows } from '../rows/rows.ts'

interface ChildMember {
  readonly replica: number
  readonly node: string
}

/** What a parent's last entry says about its children. */
export interface ChildMembers {
  /** The count and the number of doublings under which the parent has its number. */
  readonly shardCount: number
  readonly doublings: number
  /** The members of the first child. Those of the second have the next IDs. */
  readonly voters: readonly ChildMember[]
  readonly learners: readonly ChildMember[]
  /** A partition in each child for each stream of a fence. */
  readonly fenceEvents?: readonly Fence['events'][]
}

/** Returns null unless the shard has applied its last entry. */
export function readChildMembers(rows: Pick<RowStore, 'get'>): ChildMembers | null {
  const bytes = rows.get(systemRows.children)
  return bytes === undefined ? null : decodeChildMembers(bytes)
}

/** Throws INVALID_ARGUMENT. */
export function decodeChildMembers(bytes: Bytes): ChildMembers {
  const members = tryJsonObject(toUtf8(bytes))
  if (isChildMembers(members)) return members as unknown as ChildMembers
  throw invalid('children', 'a JSON object with shardCount, doublings, voters and learners')
}

const isMember = fits<ChildMember>({
  replica: Number.isSafeInteger,
  node: value => typeof value === 'string',
})
const isMembers = (value: unknown) => Array.isArray(value) && value.every(isMember)
const isEvents = fits<Fence['events']>({
  stream: isCount,
  partition: isCount,
  key: value => typeof value === 'string',
})
const isChildMembers = fits<ChildMembers>({
  shardCount: Number.isSafeInteger,
  doublings: Number.isSafeInteger,
  voters: isMembers,
  learners: isMembers,
  fenceEvents: value => value === undefined || (Array.isArray(value) && value.every(isEvents)),
})
