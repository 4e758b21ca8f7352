import { Shard } from './shard.ts'

export const numbers = (from: number, to: number) =>
  Array.from({ length: to - from }, (_, i) => `${from + i}`)
export const mebibyte = new Uint8Array(1024 * 1024)
export const rows = (shard: Shard, prefix: string) =>
  Object.keys(shard.dump()).filter(row => row[0] === prefix).length

/** Returns a shard with a list of this length, pushed 10,000 elements per entry. */
export function filled(length: number): Shard {
  const shard = new Shard()
  for (let i = 0; i < length; i += 10_000)
    shard.call('RPUSH', 'l', ...numbers(i, Math.min(length, i + 10_000)))
  return shard
}
