import assert from 'node:assert/strict'
import { it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { errorOf, FakeNodes, notLeader } from '../fake-nodes.ts'

it('a write is retried just before its deadline only if its outcome is already unknown', async t => {
  const fakes = await FakeNodes.start(1)
  const node = fakes.nodes[0]!
  const client = await fakes.connect({ timeout: 20_000, retry: { attempts: 2, attemptTimeout: 20_000 } })
  t.after(() => Promise.all([client.destroy(), fakes.close()]))
  let nowMs = performance.now()
  t.mock.method(performance, 'now', () => nowMs)
  for (const write of [() => client.set('k', 1), () => client.atomic([['SET', 'k', 1]])])
    for (const [error, leftMs, expected] of [
      [notLeader(null), 200, ['refused', 1]],
      [notLeader(node.address), 200, ['refused', 1]],
      [notLeader(null), 15_000, ['refused', 2]],
      [new RoundhouseError('OUTCOME_UNKNOWN', { why: 'test' }), 200, ['unknown', 2]],
    ] as const) {
      const failsAtMs = nowMs + 20_000 - leftMs
      node.onExecute = () => {
        nowMs = Math.max(nowMs, failsAtMs)
        return Promise.reject(error)
      }
      const { outcome, attempts } = await errorOf(write())
      assert.deepEqual([outcome, attempts], expected, `${write}: ${error.message}, ${leftMs} ms left`)
    }
})
