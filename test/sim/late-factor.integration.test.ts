import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const wait = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

/** Advances the simulated time until the promise has settled. */
async function finish<Result>(cluster: SimCluster, work: Promise<Result>): Promise<Result> {
  let isSettled = false
  const note = () => {
    isSettled = true
  }
  work.then(note, note)
  assert.ok(await wait(cluster, 30_000, () => isSettled))
  return work
}

async function boot(count: number): Promise<SimCluster> {
  const cluster = new SimCluster(1, { shardCount: 1, replicationFactor: 3 })
  assert.ok(await cluster.boot(count))
  await wait(cluster, 3_000)
  return cluster
}

/** Returns a function that delivers the machine's next request with this command once more. */
function duplicate({ node }: SimMachine, name: string): () => Promise<unknown> {
  const execute = node!.controller.execute.bind(node!.controller)
  let first: unknown
  node!.controller.execute = (command, request, hops) => {
    if (command === name) first ??= request
    return execute(command, request, hops)
  }
  return () => execute(name, first).catch(() => {})
}

describe('a late duplicate of a change of the replication factor', () => {
  it('does not delete the replicas that a later change has added', async () => {
    const cluster = await boot(3)
    const machine = cluster.machines[1]!
    const copies = () => cluster.machines.filter(({ node }) => node!.host.group(0) !== undefined).length
    const deliver = duplicate(machine, 'META.FACTOR')
    for (const factor of [1, 3]) {
      const request = { factor, allowLowering: factor === 1, allowUnderReplicated: false }
      await finish(cluster, machine.node!.placement.setFactor(request))
      await wait(cluster, 20_000)
      assert.equal(copies(), factor)
    }
    await finish(cluster, deliver())
    await wait(cluster, 20_000)
    assert.equal(copies(), 3)
  })
})
