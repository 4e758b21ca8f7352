import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, it, type TestContext } from 'node:test'
import { closeLimits } from '../../../src/client/core/operations.ts'
import { done, FakeNodes } from '../fake-nodes.ts'

const closed = { code: 'CLOSED', outcome: 'refused' }
const never = Number.POSITIVE_INFINITY

async function start(t: TestContext, limits: Partial<typeof closeLimits>) {
  const defaults = { ...closeLimits }
  t.after(() => void Object.assign(closeLimits, defaults))
  Object.assign(closeLimits, { idleMsMax: never, waitMsMax: never }, limits)
  const fakes = await FakeNodes.start(1)
  const node = fakes.nodes[0]!
  node.onExecute = async () => done
  const client = await fakes.connect({ timeout: 30_000, retry: { attemptTimeout: 30_000 } })
  t.after(() => Promise.all([client.destroy(), fakes.close()]))
  const lock = await client.lock('l', { ttl: '1h' })
  return { client, lock, sent: () => node.calls.slice(1).map(({ command }) => command) }
}

describe('close', { timeout: 60_000 }, () => {
  it('returns inside a transaction, which commits nothing, and releases locks', async t => {
    const { client, sent } = await start(t, { idleMsMax: 1 })
    const running = client.transaction(async tx => {
      tx.set('k', 1)
      await client.close()
    })
    await assert.rejects(running, closed)
    assert.deepEqual(sent(), ['DELEX'])
  })

  it('lets no transaction commit after its lock is released', async t => {
    const { client, lock, sent } = await start(t, { waitMsMax: 1 })
    const running = client.transaction(tx => once(lock.signal, 'abort').then(() => tx.set('k', 1)))
    await Promise.all([client.close(), assert.rejects(running, closed)])
    assert.deepEqual(sent(), ['DELEX'])
  })

  it('waits for the steps of a pipeline within its limits', async t => {
    const { client, sent } = await start(t, {})
    await Promise.all([client.pipeline().flushdb().set('a', 3).settle(), client.close()])
    assert.deepEqual(sent(), ['FLUSHDB', 'SET', 'DELEX'])
  })
})
