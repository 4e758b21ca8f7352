/**
 * Since when a group of Kafka clients has wanted each stream. A partition that is newer than that starts at its first record
 * (wire/kafka/groups/new-partitions.ts). The time outlasts the members for as long as the group has offsets in the stream.
 */
import { featureLevels } from '../../../../base/feature-levels.ts'
import type { Keys } from '../../keys.ts'
import type { GroupRow, Subscription } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import { subscriptionTimeRows } from './rows.ts'

/** Must precede the change of `row.streams`. `sinceMs` is when the member asked for the names or the pattern that now yield `reads`. */
export function noteSubscription(
  { rows, level }: Keys,
  store: GroupStore,
  name: string,
  row: GroupRow,
  reads: readonly Subscription[],
  sinceMs: number,
): void {
  if (level < featureLevels.subscriptionTimes) return
  const read = new Set(row.streams.map(({ stream }) => stream))
  const isUsed = (stream: number) => read.has(stream) || store.hasOffsets(row, stream)
  const added = reads.filter(({ stream }) => !isUsed(stream))
  if (added.length === 0) return
  const stored = subscriptionTimeRows(rows, name)
  const kept = (stored.get() ?? []).filter(([stream]) => isUsed(stream))
  stored.put([...kept, ...added.map(({ stream }) => [stream, sinceMs] as const)])
}
