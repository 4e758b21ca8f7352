import type { Client } from '../../../src/client/entry.ts'

/** The last is in another shard. */
export const keys = ['{a}1', '{a}2', '{b}1'] as const

/** Release 0.9.0 needs two increments to count each of the first two. */
export const membersOf = (key: string) =>
  Array.from({ length: key === keys[2] ? 300 : 8_500 }, (_, i) => String(i))

/** The members that each set has lost. */
export function poppedOf(client: Client): Promise<string[][]> {
  return Promise.all(
    keys.map(async key => {
      const left = new Set(await client.smembers(key))
      return membersOf(key).filter(member => !left.has(member))
    }),
  )
}
