/**
 * The retention of a copy can delete records that the source still has. A copy is larger if it stores compressed batches as single
 * records, and Kafka keeps a record until its whole segment is due. A group that has yet to read those records would skip them.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import type { Stream } from '../../../base/gen/roundhouse/v1/streams.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { partitionKey } from '../../../core/metadata/partition-slots.ts'
import type { Cluster, Offsets } from './ports.ts'
import { describe, firstRecord, rangeOf, readerOf, run } from './reads.ts'

/** Throws MIRROR if this retention would delete a record of the copy that one of the groups has not read. */
export async function requireRead(
  target: Cluster,
  { name, retentionMs, retentionBytes }: Stream,
  groups: ReadonlyMap<string, Offsets>,
): Promise<void> {
  const { stream: copy, partitions } = await describe(target, name)
  const placement = { name, ...(copy!.slots.length > 0 && { slots: copy!.slots }) }
  const beforeMs = retentionMs === undefined ? '-' : Math.max(0, Date.now() - Number(retentionMs))
  for (const each of partitions) {
    const { partition } = each
    const { start, end } = rangeOf(each)
    const at = `${name}/${partition}`
    let [slowest, offset] = ['', end]
    for (const [group, offsets] of groups) {
      const committed = offsets.get(at)?.offset ?? end
      // The source's retention has already overtaken a group before the start.
      if (committed >= start && committed < offset) [slowest, offset] = [group, committed]
    }
    if (offset === end) continue
    const args = [copy!.id, partition, retentionBytes ?? '-', beforeMs].map(String)
    const kept = Number(await run(target, 'STREAM.RETAIN', [partitionKey(placement, partition), ...args]))
    if ((await firstRecord(readerOf(target), { stream: name, partition, offset }, kept)) === undefined)
      continue
    const why =
      `its retention would delete offsets ${offset} to ${kept - 1} here, which the group ${quote(Buffer.from(slowest, 'latin1'))} has not read; ` +
      'let the group catch up or raise the retention at the source, and repeat the import with --overwrite'
    throw new RoundhouseError('MIRROR', { partition: at, why })
  }
}
