import assert from 'node:assert/strict'
import type { LookupAddress } from 'node:dns'
import { describe, it } from 'node:test'
import type { Clock } from '../../../src/base/lib/clock.ts'
import { type Deferred, deferred } from '../../../src/base/lib/deferred.ts'
import { Names } from '../../../src/base/net/names.ts'

const at = (address: string) => [{ address, family: 4 }]

function start() {
  const lookups: Deferred<readonly LookupAddress[]>[] = []
  const timers: (() => void)[] = []
  const after = (_ms: number, run: () => void) => {
    timers.push(run)
    return () => {}
  }
  const clock: Clock = { now: () => 0, wall: () => 0, after }
  const names = new Names(() => lookups[lookups.push(deferred()) - 1]!.promise, clock)
  return { names, lookups, timers }
}

describe('names', () => {
  it('have one lookup in flight each, and an IP address needs none', async () => {
    const { names, lookups } = start()
    const slow = [names.resolve('a'), names.resolveOrRecall('a')]
    const other = names.resolve('b')
    assert.deepEqual(await names.resolve('127.0.0.9'), at('127.0.0.9'))
    assert.equal(lookups.length, 2)
    lookups[1]!.resolve(at('127.0.0.2'))
    assert.deepEqual(await other, at('127.0.0.2'))
    lookups[0]!.reject(new Error('EAI_AGAIN'))
    for (const each of slow) await assert.rejects(each, /EAI_AGAIN/)
  })

  it('are resolved for every dial, which uses the previous result only if the lookup is slow or fails', async () => {
    const { names, lookups, timers } = start()
    const dial = (then: () => void) => {
      const found = names.resolveOrRecall('a')
      then()
      return found
    }
    assert.deepEqual(await dial(() => lookups[0]!.resolve(at('127.0.0.1'))), at('127.0.0.1'))
    assert.deepEqual(await dial(() => lookups[1]!.resolve(at('127.0.0.2'))), at('127.0.0.2'))
    assert.deepEqual(await dial(() => lookups[2]!.reject(new Error('ENOTFOUND'))), at('127.0.0.2'))
    assert.deepEqual(await dial(() => timers.at(-1)!()), at('127.0.0.2'))
    lookups[3]!.resolve(at('127.0.0.3'))
    await names.resolve('a')
    assert.deepEqual(await dial(() => timers.at(-1)!()), at('127.0.0.3'))
  })
})
