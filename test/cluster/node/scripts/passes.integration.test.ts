import assert from 'node:assert/strict'
import { it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { Sources } from '../../../../src/cluster/node/transactions/trial/sources.ts'
import { setLimits } from '../../../support/limits/shrink.ts'
import { scale } from '../../../support/scale.ts'
import { CoordinatingNode } from './coordinating-node.ts'

const shardCount = 8
const keys = Array.from({ length: scale(1_200, 9_000) }, (_, i) => `wp:posts:${i}`)
/** WordPress flushes a group of its object cache in this way. */
const flush = `local at, n = 0, 0 repeat
    local page = redis.call('scan', at, 'match', 'wp:posts:*')
    for _, key in ipairs(page[2]) do n = n + redis.call('del', key) end
    at = tonumber(page[1])
  until at == 0 return n`

for (const [name, isLocal] of Object.entries({ no: () => false, some: (shard: number) => shard % 2 === 0 }))
  it(`a flush by pattern with ${name} replicas takes few passes while its keys are evicted`, async t => {
    t.after(
      setLimits(
        new Map([['cluster/node/transactions/trial/limits:trialLimits.firstGuessedItems', keys.length / 4]]),
      ),
    )
    const node = new CoordinatingNode(shardCount, isLocal)
    const shardOf = (key: string) => node.shards[shardOfSlot(slotOf(fromLatin1(key)), shardCount)]!
    for (const key of keys) shardOf(key).call('SET', key, '1')
    const random = new Prng(3)
    let evicted = 0
    node.onWait = () => {
      for (let i = 0; i < 10; i++) {
        const key = keys[random.below(keys.length)]!
        if (!shardOf(key).machine.locks.keys.has(key)) evicted += Number(shardOf(key).call('DEL', key))
      }
    }
    const fetches = t.mock.method(Sources.prototype, 'fetch')
    assert.equal(await node.eval(flush), keys.length - evicted)
    const passes = new Map<unknown, number>()
    for (const call of fetches.mock.calls) passes.set(call.this, (passes.get(call.this) ?? 1) + 1)
    // The fifth trial at the latest locks all its keys first.
    assert.ok(
      evicted > 0 && passes.size <= 5 && Math.max(...passes.values()) <= 10,
      `passes: ${[...passes.values()]}`,
    )
  })
