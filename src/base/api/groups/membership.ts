/** The reply of GROUP.JOIN and GROUP.HEARTBEAT (core/commands/shared/groups.ts). */
export interface Membership {
  /** 0 if the command was applied but its reply was lost. */
  readonly generation: number
  /** The partitions to read, by the ID of their stream. */
  readonly assigned: ReadonlyMap<number, readonly number[]>
}

/** Each `assigned` item holds a stream's ID and ranges of partitions: `7 0-3,5`. */
export function parseMembership(items: readonly (readonly [key: string, value: string])[]): Membership {
  const assigned = new Map<number, number[]>()
  let generation = 0
  for (const [key, value] of items) {
    if (key === 'generation') generation = Number(value)
    if (key !== 'assigned') continue
    const [stream, ranges = ''] = value.split(' ')
    const partitions = ranges.split(',').flatMap(range => {
      const [from, to = from] = range.split('-').map(Number)
      return Array.from({ length: to! - from! + 1 }, (_, i) => from! + i)
    })
    assigned.set(Number(stream), partitions)
  }
  return { generation, assigned }
}
