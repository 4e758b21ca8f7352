import assert from 'node:assert/strict'
import { before, describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { execute, passOutcome } from '../../../src/cluster/node/ports.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { callOf } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'
import { plays } from './races.ts'
import { evalOf, sceneOn, sendPipeline } from './scene.ts'

describe('scripts that a leader runs', () => {
  const cluster = new SimCluster(3, { isWatched: true, shardCount: 1 })
  const sceneOf = (name: string) => sceneOn(cluster, new Prng(name.length), name)!
  /** A scenario checks nothing if one of its calls fails or is still pending, so every call must succeed here. */
  const outcomes: string[] = []
  before(async () => {
    assert.ok(await cluster.boot(3))
    for (const node of cluster.machines.map(({ node }) => node!)) {
      const { submit } = node
      node.submit = (call, receiver) => {
        if (call.hops > 0) return submit(call, receiver)
        const at = outcomes.push('pending') - 1
        const result = execute({ submit }, call)
        void result.then(() => 'done', String).then(outcome => outcomes.splice(at, 1, outcome))
        passOutcome(result, receiver)
      }
    }
  })

  for (const [name, play] of Object.entries(plays))
    it(`survive the race ${name}`, async () => {
      const first = outcomes.length
      assert.equal(await play(sceneOf(name)), null)
      assert.deepEqual(new Set(outcomes.slice(first)), new Set(['done']))
      await cluster.world.run(cluster.world.nowMs + 500)
      assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
    })

  it('have applied all of the large writes in steps', async () => {
    const { run, key } = sceneOf('watchLargeWrite')
    assert.equal((await run(callOf('GET', `${key}40`))).text, 'set')
    assert.ok(cluster.coverage.counts.has('effectsPartlyApplied'))
  })

  it('need no entry if they change nothing and no copy of the call can arrive', async () => {
    const { run, key, replica, newSession } = sceneOf('unchanged')
    const call = evalOf("return redis.call('del', KEYS[1])", key)
    await run(call)
    const entriesOf = async (each: typeof call) => {
      const { lastIndex } = replica.raft
      assert.equal((await run(each)).text, '0')
      return replica.raft.lastIndex - lastIndex
    }
    assert.equal(await entriesOf(call), 0)
    assert.equal(
      await entriesOf({ ...call, session: newSession(), isSessionOwn: true, order: new CallOrder() }),
      0,
    )
    assert.equal(await entriesOf({ ...call, session: newSession() }), 1)
  })

  it('need no entry if they are forwarded together and none of them changes anything', async () => {
    const scene = sceneOf('forwarded')
    const { run, key, replica, other } = scene
    const call = evalOf("return redis.call('del', KEYS[1])", key)
    await run(call, other)
    const { lastIndex } = replica.raft
    const sent = await sendPipeline(scene, other!, [call, call, call])
    assert.deepEqual(
      sent.map(({ text }) => text),
      ['0', '0', '0'],
    )
    assert.equal(replica.raft.lastIndex, lastIndex)
  })
})
