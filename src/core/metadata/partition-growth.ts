/**
 * The partition count by which a node routes a write that has a session.
 *
 * A session deduplicates only on the shard that received the first attempt, so a retry must choose the same partition even if
 * the stream has gained some in between. The count therefore depends on the session's creation time, which every attempt has
 * in common. A shard accepts a session at most `sessionAheadMs` before that time. A session that was created later than that
 * after a growth cannot have written before it, and only such a session uses the new partitions.
 *
 * This does not cover a first attempt at a node that has not learned of the growth by then.
 */

import { featureLevels } from '../../base/feature-levels.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { limits } from '../keyspace/limits.ts'
import { createdAt } from '../keyspace/sessions.ts'
import type { StreamRecord } from './metadata.ts'

/** The time of a growth that a restored or imported stream has from its original. */
export const beforeRestoreMs = 0

/** `firstPartitions` is the number that the original had at first, if it has gained some. */
export function copiedGrowths(
  firstPartitions: number | undefined,
  level: number,
): Pick<StreamRecord, 'growths'> {
  if (firstPartitions === undefined || level < featureLevels.groupAges) return {}
  return { growths: [{ atMs: beforeRestoreMs, from: firstPartitions }] }
}

export function partitionsFor(
  { partitions, growths }: Pick<StreamRecord, 'partitions' | 'growths'>,
  session: { readonly id: Bytes } | null,
): number {
  if (session === null || growths === undefined) return partitions
  const createdMs = createdAt(session.id)
  return growths.find(({ atMs }) => createdMs <= atMs + limits.sessionAheadMs)?.from ?? partitions
}
