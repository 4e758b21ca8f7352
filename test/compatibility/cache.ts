/** The cache of a sample: a database at its size limit, which has evicted keys. It needs feature level 10. */
import assert from 'node:assert/strict'
import type { Client } from '../../src/client/entry.ts'
import { eventually } from '../support/cluster-harness.ts'
import { inDatabase } from './contents.ts'

const database = 2
const maxBytes = 1024 * 1024
export const cacheSetting = { database, maxBytes: BigInt(maxBytes), eviction: 'allkeys-lru' } as const
const valueBytes = 16 * 1024
const pageOf = (key: string): string => key.padEnd(valueBytes, '.')

/** The names of the cached keys, after checking their values. */
export const cachedKeysOf = (port: number): Promise<string[]> =>
  inDatabase(database, port, async redis => {
    const keys = (await redis.keys('*')).sort()
    for (const key of keys) assert.equal(await redis.get(key), pageOf(key))
    return keys
  })

/** Writes twice the limit, and waits until eviction has brought the size below it. */
export async function overfillCache(client: Client, port: number, round: number): Promise<void> {
  await inDatabase(database, port, async redis => {
    for (let i = 0; i < (2 * maxBytes) / valueBytes; i++)
      await redis.set(`page:${round}:${i}`, pageOf(`page:${round}:${i}`))
  })
  await eventually('the cache has its exact size, just below its limit', 30_000, async () => {
    const keys = await cachedKeysOf(port)
    const { databases } = await client.admin.listDatabases({})
    const { bytes } = databases.find(each => each.database === database)!
    assert.equal(Number(bytes), keys.join('').length + keys.length * valueBytes)
    return bytes <= maxBytes && bytes > maxBytes / 2
  })
}
