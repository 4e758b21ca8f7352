import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Call, execute } from '../../../src/cluster/node/ports.ts'
import { CallOrder, publishInOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { deadMs, finish, wait } from '../by-hand.ts'
import { Session, textOf } from '../client.ts'
import { keyIn } from '../fork.ts'
import { callOf } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { openConnection } from '../transactions/pipeline-rules.ts'
import { doubleShards } from './double-shards.ts'

type Words = [string, ...string[]]
type Step = (round: number) => Promise<void>

const increment = "return redis.call('INCR', KEYS[1])"

async function boot(seed: number): Promise<SimCluster> {
  const cluster = new SimCluster(seed, { shardCount: 2, isWatched: true })
  assert.ok(await cluster.boot(3))
  await wait(cluster, 1_000)
  return cluster
}

/** Each step fails unless its writes are applied once and in order. The numbers are those of the shards after the doubling. */
function stepsAt(cluster: SimCluster, machine: SimMachine): Step[] {
  const keyOf = (shard: number, name: string) => `{${keyIn(shard, 4)}}${name} at ${machine.nodeId}`
  const session = new Session(cluster, 0)
  const send = (words: Words, options: Partial<Call> = {}) => {
    const use = session.start()
    const call = { ...callOf(...words), session: use, ...options }
    return execute(machine.node!, call).finally(() => session.end(use))
  }
  const pipelined = (name: string, shards: number[]): Step => {
    const connection = openConnection(cluster, machine)
    return async round => {
      const ended: number[] = []
      const calls = shards.map(async (shard, i) => {
        assert.equal(textOf((await connection(['INCR', keyOf(shard, name + i)])).reply), `${round}`)
        ended.push(i)
      })
      await Promise.all(calls)
      assert.deepEqual(ended, [...shards.keys()])
    }
  }
  const alone =
    (...words: Words): Step =>
    async round =>
      assert.equal(textOf((await send(words)).reply), `${round}`)
  const order = new CallOrder()
  return [
    alone('INCR', keyOf(1, 'plain')),
    alone('EVAL', increment, '1', keyOf(2, 'script')),
    pipelined('one parent', [0, 1, 0, 1]),
    pipelined('batch', [3, 0, 2, 1]),
    async round => {
      const keys = [0, 3].map(shard => keyOf(shard, 'pair'))
      await send(['MSET', keys[0]!, `${round}`, keys[1]!, `${round}`])
      assert.equal(textOf((await send(['EXISTS', ...keys], { session: null })).reply), '2')
    },
    async round => {
      const key = keyOf(0, 'database')
      const calls: Words[] = [
        ['INCR', key],
        ['EVAL', increment, '1', key],
        ['INCR', key],
      ]
      const results = await Promise.all(calls.map(words => send(words, { order, database: 3 })))
      assert.deepEqual(
        results.map(({ reply }) => Number(textOf(reply))),
        [3 * round - 2, 3 * round - 1, 3 * round],
      )
    },
  ]
}

/** Repeats each step until `work` has ended. */
async function during(cluster: SimCluster, steps: readonly Step[], work: () => Promise<unknown>) {
  let isOver = false
  const repeated = steps.map(async step => {
    for (let round = 1; !isOver; round++) await step(round)
  })
  const all = Promise.all(repeated)
  all.catch(() => (isOver = true))
  await work()
  isOver = true
  await finish(cluster, all)
}

describe('a node that misses the hold of a doubling', () => {
  for (const seed of [1, 2, 3])
    it(`starts its calls in flight again, once and in order (seed ${seed})`, async () => {
      const cluster = await boot(seed)
      const machine = cluster.machines[seed - 1]!
      machine.node!.callPause.start = async () => {}
      await during(cluster, stepsAt(cluster, machine), () => doubleShards(cluster))
    })

  it('fails no call when it returns with the former count', async () => {
    const cluster = await boot(1)
    const last = cluster.machines[2]!
    last.crash()
    await wait(cluster, deadMs)
    await doubleShards(cluster)
    void last.start()
    assert.ok(await wait(cluster, 5_000, () => last.node?.isServing() === true))
    assert.equal(last.node!.sharding().shardEpoch, 0)
    await during(cluster, stepsAt(cluster, last), () => wait(cluster, 1_000))
    assert.equal(last.node!.sharding().shardEpoch, 1)
  })

  it('publishes no message ahead of an earlier write', async () => {
    const cluster = await boot(1)
    const { node } = cluster.machines[0]!
    node!.callPause.start = async () => {}
    const order = new CallOrder()
    const step = async () => {
      await node!.clientHold.released()
      let isPublished = false
      const writing = execute(node!, { ...callOf('SET', 'key', 'value'), order }).catch(() => null)
      // The message leaves a moment after the write has, and before any timer.
      const publishing = publishInOrder({ order }, async () =>
        cluster.world.at(0, () => (isPublished = true)),
      )
      if ((await writing) !== null) assert.ok(!isPublished)
      await publishing
      await new Promise<void>(resolve => cluster.world.at(0, resolve))
    }
    await during(cluster, [step], () => doubleShards(cluster))
  })
})
