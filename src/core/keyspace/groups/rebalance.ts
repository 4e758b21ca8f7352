import { limits } from '../limits.ts'
import { assign } from './assignment.ts'
import { type GroupRow, type MemberRow, type Members, partitionKey, throwFull } from './rows.ts'

/**
 * Starts a new generation: computes the target assignment and the revocations that it needs. Returns true if a member
 * without a pending revocation now has one. Throws GROUP_FULL.
 */
export function rebalance(row: GroupRow, members: Members, nowMs: number): boolean {
  const ids = [...members.keys()].sort()
  const sizes = new Map<number, number>()
  for (const { reads } of members.values())
    for (const { stream, partitions } of reads)
      sizes.set(stream, Math.max(sizes.get(stream) ?? 0, partitions))
  const streams = [...sizes].sort(([a], [b]) => a - b).map(([stream, partitions]) => ({ stream, partitions }))
  const total = streams.reduce((sum, { partitions }) => sum + partitions, 0)
  if (total > limits.groupPartitionsMax)
    throwFull('partitions that this group reads', limits.groupPartitionsMax)
  const partitions = streams.flatMap(({ stream, partitions }) =>
    Array.from({ length: partitions }, (_, partition) => ({ stream, partition })),
  )
  const positions = new Map(partitions.map((partition, index) => [partitionKey(partition), index]))
  const before = new Array<number>(total).fill(-1)
  for (const [index, id] of ids.entries()) {
    // The current owner takes precedence over a waiting one, because a partition that stays needs no revocation.
    for (const key of members.get(id)!.holds.keys())
      if (positions.has(key)) before[positions.get(key)!] = index
    for (const key of members.get(id)!.awaits.keys())
      if (before[positions.get(key) ?? -1] === -1) before[positions.get(key)!] = index
  }
  const readers = streams.map(({ stream }) =>
    [...ids.keys()].filter(index => members.get(ids[index]!)!.reads.some(read => read.stream === stream)),
  )
  const streamOf = streams.flatMap(({ partitions }, index) => new Array<number>(partitions).fill(index))
  const targets = assign(row.strategy, { streams: streamOf, readers, members: ids.length }, before)

  row.generation++
  let hasNewRevocation = false
  const held = new Set<string>()
  for (const [index, id] of ids.entries()) {
    const member = members.get(id)!
    for (const [key, holding] of member.holds) {
      held.add(key)
      const at = positions.get(key)
      if (at !== undefined && targets[at] === index) holding.to = null
      else holding.to ??= row.generation
    }
    member.awaits.clear()
    if (!hasRevocation(member, row.generation)) member.revokedMs = null
    else if (member.revokedMs === null) {
      member.revokedMs = nowMs
      hasNewRevocation = true
    }
  }
  for (const [key, index] of positions) {
    const target = members.get(ids[targets[index]!] ?? '')
    if (target === undefined || target.holds.has(key)) continue
    if (held.has(key)) target.awaits.set(key, partitions[index]!)
    else target.holds.set(key, { ...partitions[index]!, from: row.generation, to: null })
  }
  row.streams = streams
  row.members = members.size
  row.emptySinceMs = null
  return hasNewRevocation
}

export function hasRevocation({ holds }: MemberRow, generation: number): boolean {
  for (const { to } of holds.values()) if (to !== null && to <= generation) return true
  return false
}

/** Passes the partitions whose revocation the member has acknowledged to the members waiting for them. */
export function release(row: GroupRow, members: Members, from: MemberRow): void {
  for (const [key, { stream, partition, to }] of from.holds) {
    if (to === null || to > from.generation) continue
    from.holds.delete(key)
    from.revokedMs = null
    for (const { awaits, holds } of members.values())
      if (awaits.delete(key)) holds.set(key, { stream, partition, from: row.generation, to: null })
  }
}
