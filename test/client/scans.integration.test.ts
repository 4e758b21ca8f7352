import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Engine } from '../../src/client/core/engine.ts'
import { connect, startCluster } from './setup.ts'

it('a scan takes few requests, unless its caller sets a small count', async t => {
  const cluster = await startCluster({ nodes: 1, shardCount: 2 })
  const client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
  t.after(() => client.destroy().then(() => cluster.stop()))
  const entries = Object.fromEntries(Array.from({ length: 900 }, (_, i) => [`COUNT${i}`, i]))
  await Promise.all([client.mset(entries), client.hset('hash', entries)])
  const execute = t.mock.method(Engine.prototype, 'execute')
  const requestsOf = async (scan: AsyncIterable<unknown>) => {
    execute.mock.resetCalls()
    const found = new Set<unknown>()
    for await (const each of scan) found.add(each)
    assert.equal(found.size, 900)
    return execute.mock.callCount()
  }
  assert.ok((await requestsOf(client.scan({ match: 'COUNT*' }))) <= 2)
  assert.equal(await requestsOf(client.hscan('hash')), 1)
  assert.ok((await requestsOf(client.hscan('hash', { count: 100 }))) >= 9)
})
