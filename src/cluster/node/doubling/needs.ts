/** What a doubling needs. The plan, the check of a request and the copying all use these estimates. */
import type { BrokenRule } from '../../../base/api/placement.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { reorderedFence, reorderText } from '../../../core/metadata/fence-ranges.ts'
import { type ClusterMetadata, membersOf, metaGroup } from '../../../core/metadata/metadata.ts'
import type { Survey } from '../control/next-sizes.ts'

/** The pages of the children can be half empty, and a checkpoint needs new pages before it frees the old ones. */
const copyFactor = 2.25
/** This share of the rows' size must stay free to the end, so that the children are dropped before a write is rejected. */
const marginFactor = 0.25

/** The free space that a replica needs for its children, once they have the share `progress` of its rows. */
export const doublingBytes = (rowBytes: number, progress = 0): number =>
  Math.ceil(rowBytes * (copyFactor * (1 - progress) + marginFactor))

/**
 * An idle replica takes about 64 KiB, and the parents run until their children do. With this allowance, the replicas take a fifth of the
 * memory limit, and leave the rest to the runtime and to the shares in server/memory-plan.ts.
 */
export const memoryBytesPerReplica = 512 * 1024

/** The rules that a doubling to `count` shards would break permanently. Disk space is not among them, because the doubling waits for it. */
export function rulesBrokenByCount(
  metadata: ClusterMetadata,
  { reports }: Survey,
  count: number,
): BrokenRule[] {
  const { settings, shards, fences } = metadata
  if (count <= settings.shardCount) return []
  const replicas = new Map<string, number>()
  for (const [group, record] of shards)
    for (const { node } of group === metaGroup ? [] : membersOf(record))
      replicas.set(node, (replicas.get(node) ?? 0) + count / settings.shardCount)
  // A node that has not reported its memory is assumed to have as little as any other.
  const leastBytes = Math.min(...Array.from(reports.values(), each => each.memoryBytes ?? Infinity))
  const broken = [...replicas].flatMap(([node, own]): BrokenRule[] => {
    const [neededBytes, bytes] = [own * memoryBytesPerReplica, reports.get(node)?.memoryBytes ?? leastBytes]
    if (neededBytes <= bytes) return []
    const message = `${node} would need ${bytesText(neededBytes)} of memory for ${own} replicas, but has ${bytesText(bytes)}`
    return [{ rule: 'memory', message }]
  })
  const fence = reorderedFence(fences?.fences, settings.shardCount, count)
  return fence === undefined ? broken : [...broken, { rule: 'fence_order', message: reorderText(fence) }]
}
