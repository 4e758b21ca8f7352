import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { deferred } from '../../src/base/lib/deferred.ts'
import type { Client } from '../../src/client/entry.ts'
import { connect, startCluster } from './setup.ts'

describe('closing a client', { timeout: 120_000 }, () => {
  let cluster: Awaited<ReturnType<typeof startCluster>>
  let other: Client
  let readAt = 0
  const open = () => connect({ addresses: cluster.addresses, timeout: 30_000 })
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 4 })
    other = await open()
    await other.streams.create('s', { partitions: 2 })
    // A revision after the key's own makes compareAndSet take three calls.
    await other.set('{c}', 1)
    readAt = (await other.execute('SET', '{c}later', 1)).revision
  })
  after(() => other.close().then(() => cluster.stop()))

  const objects = Array.from({ length: 600 }, (_, id) => ({ id, latitude: 1, longitude: 2 }))
  const operations: Record<string, [(client: Client) => Promise<unknown>, () => Promise<unknown>, unknown]> =
    {
      pipeline: [
        client => client.pipeline().mset({ a: 1, b: 2 }).incr('a').incr('b').run(),
        () => other.mget('a', 'b'),
        ['2', '3'],
      ],
      compareAndSet: [client => client.compareAndSet('{c}', 2, readAt), () => other.get('{c}'), '2'],
      atomic: [
        client => client.atomic([['SET', 'd', 1], { stream: 's', records: [{ key: 'k', value: 'v' }] }]),
        () => other.get('d'),
        '1',
      ],
      transaction: [
        client =>
          client.transaction(async tx => {
            tx.set('e', Number(await tx.get('e')) + 1)
            tx.produce('s', 'v')
          }),
        () => other.get('e'),
        '1',
      ],
      produce: [
        client => client.produce('default', 'v'),
        async () => (await other.produce('default', 'w')).offset,
        1,
      ],
      'geo.saveAll': [client => client.geo.saveAll('g', objects), () => other.geo.count('g'), objects.length],
      'geo.import': [client => client.geo.import('h', 'id,lat,lon\nx,1,2\n'), () => other.geo.count('h'), 1],
    }
  for (const [name, [start, read, expected]] of Object.entries(operations))
    it(`waits for all of a running ${name}, and rejects a new one`, async () => {
      const client = await open()
      await Promise.all([
        start(client),
        client.close().then(async () => assert.deepEqual(await read(), expected)),
        assert.rejects(start(client), { code: 'CLOSED', outcome: 'refused' }),
      ])
    })

  it('releases a lock after the operations that it protects', async () => {
    const client = await open()
    const lock = await client.lock('l', { ttl: '1h' })
    const running = client.transaction(async tx => [(await tx.get('lock:l')) !== null, lock.isHeld])
    await client.close()
    assert.deepEqual([await running, await other.get('lock:l')], [[true, true], null])
  })

  it('with destroy does not wait for the function of a transaction', async () => {
    const client = await open()
    const resumed = deferred<void>()
    const running = client.transaction(tx => resumed.promise.then(() => tx.set('f', 1)))
    await Promise.all([client.close(), other.get('f').then(() => client.destroy())])
    resumed.resolve()
    await assert.rejects(running, { code: 'CLOSED', outcome: 'refused' })
  })
})
