/** A cache at its limit in database 2. It must stay near the limit, and keep a key that is read all the time. */
import assert from 'node:assert/strict'
import { connect } from '../../src/client/entry.ts'
import { callMsMax, type Traffic, type Workload } from './traffic.ts'

const database = 2
const maxBytes = 1024 * 1024
const value = 'v'.repeat(2_000)

export async function cache({ port }: Traffic): Promise<Workload> {
  const client = await connect({ addresses: [`127.0.0.1:${port}`], database, timeout: callMsMax })
  await client.admin.changeDatabase({ database, maxBytes: BigInt(maxBytes), eviction: 'allkeys-lru' })
  await client.set('hot', value)
  const step = async (n: number) => {
    await (n % 4 === 0 ? client.run('HSET', `page:${n}`, 'body', value) : client.set(`page:${n}`, value))
    assert.ok((await client.get('hot')) === value, 'the key that is read most was evicted')
    const keys = await client.dbsize()
    assert.ok(keys * value.length <= 1.2 * maxBytes, `the cache has grown to ${keys} keys`)
  }
  return { tasks: [{ name: 'SET in a full cache', perSecond: 20, step }], finish: () => client.close() }
}
