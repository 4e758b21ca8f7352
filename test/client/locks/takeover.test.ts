import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Engine } from '../../../src/client/core/engine.ts'
import { acquire, lockRequest } from '../../../src/client/locks/acquire.ts'
import { Watcher } from '../../../src/client/watch/watch.ts'

const stepMs = 5

/**
 * Returns the time from the end of a dead holder's lease until a waiter has the lock. The clock is simulated. No sweep runs,
 * so the watch never reports the expiry.
 */
async function takeoverMs(t: TestContext, leaseMs: number, callMs: number): Promise<number> {
  const endMs = Date.now() + leaseMs
  const travel = () => new Promise(resolve => setTimeout(resolve, callMs / 2))
  const replyOf = (command: string) => {
    const isFree = Date.now() > endMs
    if (command === 'PTTL') return { $case: 'count', value: BigInt(isFree ? -2 : endMs - Date.now()) }
    return { $case: 'success', value: isFree }
  }
  const execute = async ({ command }: { command: string }) => {
    await travel()
    const response = replyOf(command)
    await travel()
    return { response: { response, revision: 1n } }
  }
  const engine = { execute, watching: () => true, unwatch: () => {} } as unknown as Engine
  let heldMs: number | null = null
  const request = lockRequest(engine, { timeoutMs: 10_000, signal: null }, 'lock', 'name', {})
  void acquire(request).then(lock => {
    heldMs = Date.now()
    void lock.release()
  })
  for (await nextTurn(); heldMs === null; await nextTurn()) {
    assert.ok(Date.now() < endMs + 5_000, 'the waiter does not take over')
    t.mock.timers.tick(stepMs)
  }
  return heldMs - endMs
}

describe('a waiter takes over within 0.5 s of the end of a lease, if a call takes at most 150 ms', () => {
  const watches = {
    hangs: () => new Promise<void>(() => {}),
    fails: () => Promise.reject(new Error('no node serves the watch')),
  }
  for (const [description, ready] of Object.entries(watches))
    it(`even if its watch ${description}`, async t => {
      t.mock.timers.enable({ apis: ['setTimeout', 'Date'] })
      t.mock.method(performance, 'now', () => Date.now())
      t.mock.method(Watcher.prototype, 'ready', ready)
      // The leases end during the first calls, and before, at and after a poll.
      for (const leaseMs of [0, 100, 200, 300, 1_200, 2_000, 2_150, 2_300, 2_450, 4_700])
        for (const callMs of [10, 150]) {
          const delayMs = await takeoverMs(t, leaseMs, callMs)
          // At worst: the rest of one call, a read of the key, and the write.
          const boundMs = Math.min(500, 3 * callMs + 2 * stepMs)
          assert.ok(
            delayMs > 0 && delayMs <= boundMs,
            `${delayMs} ms after a lease of ${leaseMs} ms, calls of ${callMs} ms`,
          )
        }
    })
})
