import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sleep } from '../../../src/base/lib/clock.ts'
import { execute } from '../../../src/cluster/node/ports.ts'
import { finish, wait } from '../by-hand.ts'
import { callOf } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { doubleShards, hasShards, requestShards } from './double-shards.ts'

/** Three nodes, on which `GET <number>` takes that many milliseconds. */
async function boot() {
  const cluster = new SimCluster(1, { shardCount: 2, isWatched: true })
  assert.ok(await cluster.boot(3))
  await wait(cluster, 1_000)
  const scene = { cluster, pauses: 0, isOver: false, clients: [] as Promise<void>[] }
  for (const { node } of cluster.machines) {
    const { router, options } = node!
    const submit = router.submit.bind(router)
    router.submit = (call, receiver, run, rerouter) => {
      const ms = call.command === 'GET' ? Number(Buffer.from(call.args[0]!)) : 0
      const slowly = async () => {
        await sleep(options.clock, ms)
        return { reply: { kind: 'nil' }, revision: 0, lagMs: 0 } as const
      }
      submit(call, receiver, ms > 0 ? slowly : run, rerouter)
    }
  }
  const { clientHold } = cluster.machines[0]!.node!
  const start = clientHold.start.bind(clientHold)
  clientHold.start = cause => {
    if (!clientHold.has(cause)) scene.pauses++
    start(cause)
  }
  const repeat = async ({ node }: SimMachine, ms: number, isOpenLoop = false) => {
    while (!scene.isOver) {
      await node!.clientHold.released()
      const reply = execute(node!, callOf('GET', `${ms}`))
      await (isOpenLoop ? sleep(node!.options.clock, ms / 3) : reply)
    }
  }
  return { scene, start: (...args: Parameters<typeof repeat>) => void scene.clients.push(repeat(...args)) }
}

describe('a doubling beside long calls', () => {
  for (const times of [[600], [3_000], [500, 900, 700], [350, 0, 2_000]])
    it(`pauses once while clients repeat calls of ${times.join(', ')} ms`, async () => {
      const { scene, start } = await boot()
      const { cluster } = scene
      for (const [i, ms] of times.entries()) if (ms > 0) start(cluster.machines[i]!, ms)
      await doubleShards(cluster)
      scene.isOver = true
      await finish(cluster, Promise.all(scene.clients))
      assert.equal(scene.pauses, 1)
    })

  it('pauses once, but for longer, after they have overlapped for half a minute', async () => {
    const { scene, start } = await boot()
    const { cluster } = scene
    for (const machine of cluster.machines) start(machine, 900, true)
    await doubleShards(cluster)
    scene.isOver = true
    await finish(cluster, Promise.all(scene.clients))
    assert.equal(scene.pauses, 1)
  })

  it('pauses no client while those of several seconds overlap, and says what it waits for', async () => {
    const { scene, start } = await boot()
    const { cluster } = scene
    const busy = cluster.machines[1]!
    start(busy, 3_000, true)
    await requestShards(cluster, 4)
    await wait(cluster, 90_000)
    assert.equal(busy.node!.controller.metadata!.doubling!.waitsFor, `long calls at ${busy.nodeId} to finish`)
    assert.equal(scene.pauses, 0)
    scene.isOver = true
    assert.ok(await wait(cluster, 70_000, () => hasShards(cluster, 4)))
    assert.equal(scene.pauses, 1)
  })
})
