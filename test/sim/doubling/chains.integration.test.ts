/** A client that has yet to learn of a doubling puts calls in one chain whose keys are now in several shards. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { execute } from '../../../src/cluster/node/ports.ts'
import { CallChain } from '../../../src/cluster/node/routing/call-chain.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { finish, wait } from '../by-hand.ts'
import { textOf } from '../client.ts'
import { keyIn } from '../fork.ts'
import { callOf } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'

type Words = [string, ...string[]]

const [left, right] = [keyIn(0, 2), keyIn(1, 2)]
const writes: Words[] = [
  ['MSET', left, '1', right, '1'],
  ['EVAL', "return redis.call('MSET', KEYS[1], 1, KEYS[2], 1)", '2', left, right],
]

for (const write of writes)
  it(`${write[0]} across shards keeps its position in a chain`, async () => {
    const cluster = new SimCluster(1, { shardCount: 2, isWatched: true })
    assert.ok(await cluster.boot(3))
    await wait(cluster, 1_000)
    const follower = cluster.machines.find(({ node }) => node!.host.group(0)?.isLeader === false)!
    const chained = () => {
      const shared = { order: new CallOrder(), chain: new CallChain(), forward: false }
      const send = (words: Words) => execute(follower.node!, { ...callOf(...words), ...shared })
      return { chain: shared.chain, send }
    }

    const behind = chained()
    const calls = [behind.send(['SET', left, '0']), behind.send(write)]
    const outcomes = await finish(cluster, Promise.allSettled(calls))
    assert.deepEqual(
      outcomes.map(({ status }) => status),
      ['rejected', 'rejected'],
    )
    const { reply } = await finish(cluster, execute(follower.node!, callOf('EXISTS', left, right)))
    assert.equal(textOf(reply), '0')

    for (const machine of cluster.machines) if (machine !== follower) machine.crash()
    const ahead = chained()
    await finish(cluster, assert.rejects(ahead.send(write)))
    assert.ok(ahead.chain.isBroken)
  })
