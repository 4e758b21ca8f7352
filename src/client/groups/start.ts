/**
 * Decides where a consumer group starts in partitions that have no offset yet. `latest`, and a time after the last record,
 * mean a later offset whenever records arrive. If each new owner of a partition resolved them again, the group would skip the
 * records in between. A member therefore records a start for every partition of the stream before it joins or reports added
 * partitions, and the first start that reaches the group's shard holds for all members.
 */
import type { Offsets, Source } from '../streams/source.ts'
import type { GroupMember, GroupOffset } from './member.ts'

/**
 * Makes the start of these partitions durable, and returns the group's offsets. A partition is absent only if its start does
 * not move: an offset outside its range, or the first record of a partition that is unavailable.
 */
export async function recordStarts(
  member: GroupMember,
  source: Source,
  partitions: readonly number[],
): Promise<Offsets> {
  const committed = await member.committed(source.id)
  const missing = partitions.filter(each => !committed.has(each))
  const starts = missing.length === 0 ? [] : await resolve(member, source, missing, committed)
  if (starts.length === 0) return committed
  await member.start(starts)
  return await member.committed(source.id)
}

async function resolve(
  member: GroupMember,
  source: Source,
  partitions: readonly number[],
  committed: Offsets,
): Promise<GroupOffset[]> {
  // The first member gives every partition a start, so one beyond them was added since, and all its records are new to the group.
  const knownCount = committed.size === 0 ? Number.POSITIVE_INFINITY : Math.max(...committed.keys()) + 1
  const startOf = (partition: number) => {
    const start = source.startOf(partition)
    // An offset leaves out the partitions that are too short, and a reset may have covered only some.
    const isAdded = partition >= knownCount && (start === 'latest' || partition >= source.firstCount)
    return isAdded && !source.hasOwnStart(partition) ? 'earliest' : start
  }
  const isLatest = (partition: number) => startOf(partition) === 'latest'
  // A member that joins with GROUP.JOIN alone records no start. A group that has had such members started when they did.
  const sinceMs = partitions.some(isLatest) ? await member.activeSinceMs(source.id) : null
  const parts = await source.rangesOf(
    partitions.filter(each => isLatest(each) || startOf(each) instanceof Date),
  )
  const resolveOne = async (partition: number): Promise<GroupOffset[]> => {
    const part = parts[partition]
    if (part === undefined || part.start === null || part.end === null) return []
    const start = isLatest(partition) && sinceMs !== null ? new Date(sinceMs) : startOf(partition)
    const offset = await source.offsetOf(start, part)
    return offset < part.start || offset > part.end ? [] : [{ streamId: source.id, partition, offset }]
  }
  return (await Promise.all(partitions.map(resolveOne))).flat()
}
