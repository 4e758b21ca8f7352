/** Every protocol makes its requests wait while a rewind holds the clients. */
import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { ClientHold, type ClientHoldOptions } from '../../../src/cluster/node/backup/client-hold.ts'
import { until } from '../grpc/harness.ts'
import { type Endpoint, endpoints } from './endpoints.ts'
import { resultOf, startNode } from './node.ts'

async function heldNode(t: TestContext, endpoint: Endpoint) {
  const state = { isRewinding: false, timeMs: 0, waits: 0, calls: 0 }
  const clientHold = new ClientHold({
    clock: systemClock,
    timeMs: () => state.timeMs,
    metadata: () => (state.isRewinding ? { restore: { rewind: { seenMs: 0 } } } : {}),
    host: { all: () => [] },
    isStopping: () => false,
  } as unknown as ClientHoldOptions)
  const wait = clientHold.wait.bind(clientHold)
  clientHold.wait = (...args) => {
    state.waits++
    return wait(...args)
  }
  t.after(() => Object.assign(state, { isRewinding: false }))
  const restoreHold = () => (state.isRewinding ? new RoundhouseError('RESTORING', {}) : null)
  const node = await startNode(t, endpoint, {}, { clientHold, restoreHold })
  const client = await node.connect()
  assert.equal(await client.request(), 'ok')
  node.service.onExecute = async call => {
    state.calls++
    return resultOf(call)
  }
  state.isRewinding = true
  clientHold.registered()
  return { state, client }
}

for (const endpoint of endpoints)
  describe(`while clients are held, ${endpoint.name}`, () => {
    it('starts no request, and serves all afterward', async t => {
      const { state, client } = await heldNode(t, endpoint)
      const outcomes = Promise.all([client.request(), client.write(100), client.request()])
      await until('a request waits', () => state.waits > 0)
      assert.equal(state.calls, 0)
      state.isRewinding = false
      assert.deepEqual(await outcomes, ['ok', 'ok', 'ok'])
    })

    it('rejects a waiting request once the rewind is interrupted', async t => {
      const { state, client } = await heldNode(t, endpoint)
      const outcome = client.request()
      await until('a request waits', () => state.waits > 0)
      state.timeMs = 60_000
      assert.notEqual(await outcome, 'ok')
      assert.equal(state.calls, 0)
    })
  })
