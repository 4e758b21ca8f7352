import type { Membership } from '../../../src/core/keyspace/groups/groups.ts'
import type { Partition } from '../../../src/core/keyspace/groups/rows.ts'

/** Parses the reply of JOIN or HEARTBEAT as a caller does. The generation is 0 if there is no membership. */
export function readMembership(items: readonly (readonly [key: string, value: string])[]): Membership {
  let generation = 0
  const found: Record<string, Partition[]> = { assigned: [], revoked: [] }
  for (const [name, text] of items) {
    if (name === 'generation') generation = Number(text)
    const [stream, ranges] = text.split(' ')
    for (const range of ranges?.split(',') ?? []) {
      const [from, to = from] = range.split('-').map(Number)
      for (let partition = from!; partition <= to!; partition++)
        found[name]?.push({ stream: Number(stream), partition })
    }
  }
  return { generation, assigned: found.assigned!, revoked: found.revoked! }
}
