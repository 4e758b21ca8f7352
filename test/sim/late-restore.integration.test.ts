import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { restoreHold } from '../../src/metadata/backups.ts'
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

const start = (id: string) => ({ note: id, holdsClients: true, replacedStreams: [], id })
const end = { note: null, holdsClients: false, replacedStreams: [] }

describe('a late duplicate of a request of a restore', () => {
  it('does not hold off clients after the restore has ended', async () => {
    const cluster = await boot(3)
    const machine = cluster.machines[1]!
    const { copies, controller } = machine.node!
    const deliver = duplicate(machine, 'META.RESTORE')
    for (const request of [start('first'), end]) await finish(cluster, copies.restore(request))
    await finish(cluster, deliver())
    await wait(cluster, 5_000)
    assert.equal(restoreHold(controller.metadata), null)
  })

  it('does not end the next restore', async () => {
    const cluster = await boot(3)
    const machine = cluster.machines[1]!
    const { copies } = machine.node!
    await finish(cluster, copies.restore(start('first')))
    const deliver = duplicate(machine, 'META.RESTORE')
    for (const request of [end, start('second')]) await finish(cluster, copies.restore(request))
    await finish(cluster, deliver())
    assert.equal(await finish(cluster, copies.restore(null)), 'second')
  })

  it('is told apart from a concurrent request', async () => {
    const cluster = await boot(3)
    const { copies, controller } = cluster.machines[1]!.node!
    const execute = controller.execute.bind(controller)
    let other: Promise<unknown> | undefined
    controller.execute = async (command, request, hops = 0) => {
      if (command === 'META.RESTORE' && hops === 0) {
        other ??= cluster.machines[0]!.node!.copies.restore(start('first'))
        assert.equal(await other, 'first')
      }
      return execute(command, request, hops)
    }
    await finish(cluster, copies.restore(end))
    assert.equal(await finish(cluster, copies.restore(null)), '')
  })
})
