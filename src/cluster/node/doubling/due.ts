/**
 * When a cluster should double its shards. The meta leader acts on this rule if the count is automatic, and otherwise the
 * status reports it. Moves never wait for a doubling: children start on their parent's nodes, so no data moves twice, and
 * a new node must relieve a disk that has no space for the children.
 */
import { shardCountMax } from '../../../base/api/slot.ts'
import { amount } from '../../../base/lib/plural.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { reorderedFence } from '../../../core/metadata/fence-ranges.ts'
import { type ClusterMetadata, memberIdsOf, membersOf } from '../../../core/metadata/metadata.ts'

export interface DueDoubling {
  /** The lowest count at which no further doubling is due. */
  readonly shardCount: number
  readonly cause: string
}

/** Each shard costs CPU time and memory, so sizes alone stop doubling the shards at this many. */
const shardsPerMemberMax = 32
/** A move of this size takes about one minute without clients, and four under load (control/copy-time.ts). */
const shardBytesMax = 2 * 1024 ** 3
/**
 * From this fill on, the rule uses the size that the shards would have on full disks, because a node that uses over 28% of its capacity for
 * rows has no space for the children (needs.ts). The difference is a margin for the recorded sizes, which lag by up to a quarter.
 */
const lastChanceFill = 0.2

/** Returns null if the cluster has enough shards. A doubling in progress is not considered. */
export function dueDoubling(metadata: ClusterMetadata, shardsPerMemberMin = 2): DueDoubling | null {
  const { shardCount: current } = metadata.settings
  const members = memberIdsOf(metadata.nodes).length
  const isFew = (count: number) => count < shardsPerMemberMin * members
  const bytes = typicalBytes(metadata)
  const fill = bytes === 0 ? 0 : highestFill(metadata)
  const expectedBytes = fill < lastChanceFill ? bytes : bytes / Math.min(1, fill)
  const isLarge = (count: number) =>
    (expectedBytes * current) / count > shardBytesMax && count < shardsPerMemberMax * members
  let shardCount = current
  while (shardCount < shardCountMax && (isFew(shardCount) || isLarge(shardCount))) shardCount *= 2
  if (shardCount === current) return null
  const cause = isFew(current)
    ? `the cluster has ${amount(current, 'shard')} for ${amount(members, 'node')}, fewer than ${shardsPerMemberMin} per node`
    : `most shards ${bytes > shardBytesMax ? 'hold' : 'would grow to'} over ${bytesText(shardBytesMax)}, which takes long to move`
  return { shardCount, cause }
}

/**
 * The size that more than half of the shards reach. A huge key, partition or database stays in one child, so it does not count.
 * Neither do the sizes that a doubling has assumed, because they would call for one doubling after another.
 */
function typicalBytes({ sizes }: ClusterMetadata): number {
  if (sizes === undefined || sizes.isAssumed) return 0
  return sizes.shardBytes.toSorted((a, b) => a - b)[(sizes.shardBytes.length - 1) >> 1]!
}

/** The largest part of its capacity that any node uses. */
function highestFill({ sizes, shards }: ClusterMetadata): number {
  const { shardBytes, capacities } = sizes!
  const held = new Map<string, number>()
  for (const [shard, bytes] of shardBytes.entries())
    for (const { node } of membersOf(shards.get(shard)!)) held.set(node, (held.get(node) ?? 0) + bytes)
  return Math.max(0, ...capacities.map(({ nodeId, bytes }) => (held.get(nodeId) ?? 0) / Math.max(1, bytes)))
}

/** The due doubling, limited to a count at which the events of every fence stay in their partitions. */
export function allowedDoubling(metadata: ClusterMetadata): DueDoubling | null {
  const { fences, settings } = metadata
  const due = dueDoubling(metadata)
  if (due === null) return null
  let { shardCount } = due
  while (reorderedFence(fences?.fences, settings.shardCount, shardCount) !== undefined) shardCount /= 2
  return shardCount === settings.shardCount ? null : { ...due, shardCount }
}

/** The doubling that the meta leader must start now, if any. */
export function automaticDoubling(metadata: ClusterMetadata): DueDoubling | null {
  return metadata.isShardCountAuto && metadata.doubling === undefined ? allowedDoubling(metadata) : null
}
