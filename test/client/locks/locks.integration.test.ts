import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, describe, it } from 'node:test'
import { Engine } from '../../../src/client/core/engine.ts'
import type { Client } from '../../../src/client/entry.ts'
import type { Cluster } from '../../../src/testing.ts'
import { until } from '../../wire/grpc/harness.ts'
import { connect, startCluster } from '../setup.ts'

let cluster: Cluster
let client: Client
const open = () => connect({ addresses: cluster.addresses, timeout: 20_000 })
before(async () => {
  cluster = await startCluster({ nodes: 1, shardCount: 2, settings: { cleanup_interval: '1h' } })
  client = await open()
})
after(async () => {
  await client.destroy()
  await cluster.stop()
})

describe('client.lock', { concurrency: true }, () => {
  it('admits one holder at a time, each with a higher token', async () => {
    const tokens: number[] = []
    let holders = 0
    const work = async () => {
      for (let i = 0; i < 3; i++) {
        const lock = await client.lock('counter', { ttl: '1m' })
        assert.equal(++holders, 1)
        tokens.push(lock.token)
        await client.set('counter', Number(await client.get('counter')) + 1)
        holders--
        await lock.release()
        assert.equal(lock.signal.reason.code, 'LOCK_RELEASED')
      }
    }
    await Promise.all(Array.from({ length: 5 }, work))
    assert.equal(await client.get('counter'), '15')
    assert.ok(tokens.every((token, i) => token > (tokens[i - 1] ?? 0)))
  })

  it('serves the waiters of a client in order, with a few calls each', async t => {
    const own = await open()
    t.after(() => own.destroy())
    const execute = t.mock.method(Engine.prototype, 'execute')
    const leaving = new AbortController()
    const served: number[] = []
    const waiters = Array.from({ length: 40 }, async (_, i) => {
      const lock = await own.lock('queued', { ttl: '1h', signal: i % 10 === 5 ? leaving.signal : undefined })
      served.push(i)
      leaving.abort()
      await lock.release()
    })
    const results = await Promise.allSettled(waiters)
    assert.deepEqual(
      results.flatMap(each => (each.status === 'rejected' ? [each.reason.code] : [])),
      Array(4).fill('ABORTED'),
    )
    assert.deepEqual(
      served,
      [...waiters.keys()].filter(i => i % 10 !== 5),
    )
    const calls = execute.mock.calls.filter(({ arguments: [{ keys }] }) => String(keys[0]) === 'lock:queued')
    assert.ok(calls.length < 10 * waiters.length, `${calls.length} calls`)
  })

  it('renews the lease, and reports a deleted key as a loss', async () => {
    const lock = await client.lock('renewed', { ttl: 3_000 })
    const expiry = async () => Number(await client.run('PEXPIRETIME', 'lock:renewed'))
    const first = await expiry()
    await until('the lease is renewed', async () => (await expiry()) > first)
    assert.equal(await client.tryLock('renewed'), null)
    assert.ok(lock.isHeld)
    const lost = once(lock.signal, 'abort')
    await client.del('lock:renewed')
    const next = await client.lock('renewed')
    await lost
    assert.equal(lock.signal.reason.code, 'LOCK_LOST')
    await lock.release()
    assert.equal(await client.tryLock('renewed'), null, 'the former holder does not free the new one')
    await next.release()
  })

  // takeover.test.ts checks how soon, on a simulated clock.
  it('passes to a waiter after the end of the lease, without a sweep', async () => {
    const dying = await open()
    const held = await dying.lock('takeover', { ttl: 1_200 })
    await dying.destroy()
    const endMs = Number(await client.run('PEXPIRETIME', 'lock:takeover'))
    const lock = await client.lock('takeover', { ttl: 60_000 })
    // Both moments come from the shard's clock.
    assert.ok(Number(await client.run('PEXPIRETIME', 'lock:takeover')) - 60_000 >= endMs)
    assert.ok(lock.token > held.token)
    await lock.release()
  })

  it('fences an atomic batch with its guard', async () => {
    const lock = await client.lock('{job}')
    await client.atomic([lock.guard, ['SET', '{job}state', 'first']])
    assert.ok(Number(await client.run('PTTL', 'lock:{job}')) > 0)
    await lock.release()
    await assert.rejects(client.atomic([lock.guard, ['SET', '{job}state', 'late']]), {
      code: 'CONDITION_NOT_MET',
    })
    assert.equal(await client.get('{job}state'), 'first')
  })

  it('stops waiting when the signal aborts or the client closes, and closing releases', async () => {
    const other = await open()
    const lock = await other.lock('closing', { ttl: '1m' })
    await assert.rejects(client.lock('closing', { signal: AbortSignal.timeout(50) }), { code: 'ABORTED' })
    const rejections = ['closing', 'in flight'].map(name =>
      assert.rejects(other.lock(name), { code: 'CLOSED' }),
    )
    await Promise.all([other.close(), ...rejections])
    assert.equal(lock.isHeld, false)
    assert.deepEqual(await client.mget('lock:closing', 'lock:in flight'), [null, null])
  })

  it('rejects an empty name, an unknown option and a ttl that looks like seconds', async () => {
    await assert.rejects(client.lock(''), /the name is empty/)
    await assert.rejects(client.lock('x', { lease: 1 } as never), /lease/)
    await assert.rejects(client.lock('x', { ttl: 10 }), /milliseconds/)
  })
})

describe('client.election', () => {
  it('has one leader, whose value observers see', async () => {
    const observer = await open()
    const seen: (string | null)[] = []
    const observing = (async () => {
      for await (const leader of observer.election('primary').observe()) seen.push(leader)
    })()
    await until('there is no leader', () => seen.length === 1)
    const election = client.election('primary', { ttl: '1m' })
    const first = await election.campaign('a:1')
    const campaign = election.campaign('b:2')
    assert.equal(await election.leader(), 'a:1')
    await until('the first leader is observed', () => seen.at(-1) === 'a:1')
    await first.release()
    const second = await campaign
    assert.ok(second.token > first.token)
    await until('the second leader is observed', () => seen.at(-1) === 'b:2')
    await second.release()
    await until('the resignation is observed', () => seen.at(-1) === null)
    await observer.close()
    await observing
    assert.deepEqual(
      seen.filter(each => each !== null),
      ['a:1', 'b:2'],
    )
  })
})
