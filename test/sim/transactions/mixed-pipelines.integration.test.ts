/** Pipelines on popular counters, some of which also move money between accounts that all nodes compete for. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { SimCluster } from '../sim-cluster.ts'
import { openConnection } from './pipeline-rules.ts'
import type { Words } from './scene.ts'

const transfer = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])"

it('plain pipelines keep most of their rate beside pipelines with contended scripts', async () => {
  const cluster = new SimCluster(7, { shardCount: 8 })
  const { world, machines } = cluster
  assert.ok(await cluster.boot(3))
  await world.run(world.nowMs + 2_000)
  const random = new Prng(1)
  const counter = () => `counter:${Math.floor(20 ** random.next())}`
  const account = () => `account:${random.below(10)}`
  const errors: string[] = []
  let [running, isOver] = [0, false]
  /** Starts connections that repeat a pipeline, and returns how many pipelines have ended. */
  const start = (count: number, callsOf: (own: string) => Words[]) => {
    const progress = { pipelines: 0 }
    const repeat = async (i: number) => {
      const send = openConnection(cluster, machines[i % machines.length]!)
      for (running++; !isOver; progress.pipelines++)
        await Promise.all(callsOf(`own:${i}`).map(send)).catch(error => errors.push(error.message))
      running--
    }
    for (let i = 0; i < count; i++) void repeat(i)
    return progress
  }
  const plain = start(18, own => [
    ['SET', own, '1'],
    ['INCR', counter()],
    ['GET', counter()],
  ])
  const countPlain = async () => {
    await world.run(world.nowMs + 200)
    const before = plain.pipelines
    await world.run(world.nowMs + 500)
    return plain.pipelines - before
  }
  const alone = await countPlain()
  const scripts = start(12, () => [
    ['EVAL', transfer, '2', account(), account()],
    ['INCR', counter()],
  ])
  const beside = await countPlain()
  isOver = true
  assert.ok(await world.run(world.nowMs + 5_000, () => running === 0))
  assert.deepEqual(errors, [])
  assert.ok(scripts.pipelines > 12 && beside > 0.7 * alone, `${beside} pipelines instead of ${alone}`)
})
