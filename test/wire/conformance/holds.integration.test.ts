/** Every protocol makes its requests wait while a rewind holds the clients. */

import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { RewindPause, type RewindPauseOptions } from '../../../src/cluster/node/backup/rewind-pause.ts'
import { Pause } from '../../../src/cluster/node/routing/pause.ts'
import type { ConnectionLimits } from '../../../src/wire/shared/options.ts'
import { until } from '../grpc/harness.ts'
import { type Endpoint, endpoints } from './endpoints.ts'
import { resultOf, startNode } from './node.ts'

async function heldNode(t: TestContext, endpoint: Endpoint, limits: Partial<ConnectionLimits> = {}) {
  const state = { isRewinding: false, timeMs: 0, waits: 0, calls: 0 }
  const clientHold = new Pause(systemClock)
  const rewind = new RewindPause({
    requests: clientHold,
    clock: systemClock,
    timeMs: () => state.timeMs,
    metadata: () => (state.isRewinding ? { restore: { rewind: { seenMs: 0 } } } : {}),
    host: { all: () => [] },
    isStopping: () => false,
  } as unknown as RewindPauseOptions)
  const wait = clientHold.wait.bind(clientHold)
  clientHold.wait = (...args) => {
    state.waits++
    return wait(...args)
  }
  t.after(() => Object.assign(state, { isRewinding: false }))
  const restoreHold = () => (state.isRewinding ? new RoundhouseError('RESTORING', {}) : null)
  const node = await startNode(t, endpoint, limits, { clientHold, restoreHold })
  const client = await node.connect()
  assert.equal(await client.request(), 'ok')
  node.service.onExecute = async call => {
    state.calls++
    return resultOf(call)
  }
  state.isRewinding = true
  rewind.registered()
  return { state, client, node }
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

    it('leaves large requests with their senders, so that memory suffices for all', async t => {
      // A line of Loggerhead is never that large.
      const bytes = endpoint.name.startsWith('Loggerhead') ? 100 : 512 * 1024
      const mebibyte = 1024 * 1024
      const limits = { requestBytesMax: mebibyte, allBytesMax: 8 * mebibyte }
      const { state, node } = await heldNode(t, endpoint, limits)
      const clients = await Promise.all(Array.from({ length: 24 }, () => node.connect()))
      const outcomes = Promise.all(clients.map(each => each.write(bytes)))
      await until('the requests wait', () => state.waits >= clients.length)
      await pause(100)
      state.isRewinding = false
      assert.deepEqual(new Set(await outcomes), new Set(['ok']))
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

describe('a held Redis client that ends its input', () => {
  const redis = endpoints.find(({ name }) => /redis|resp/i.test(name))!
  for (const [title, afterMs, outcome, calls] of [
    ['at once gets its reply', 0, 'ok', 1],
    ['after a long wait has given up', 1_100, 'closed', 0],
  ] as const)
    it(title, async t => {
      const { state, client } = await heldNode(t, redis)
      const written = client.write(100)
      await until('the request waits', () => state.waits > 0)
      await pause(afterMs)
      client.socket.end()
      await pause(50)
      state.isRewinding = false
      assert.deepEqual([await written, state.calls], [outcome, calls])
    })
})
