import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { restoreHold } from '../../src/metadata/backups.ts'
import type { Archives } from '../../src/node/archive/archives.ts'
import { boot, call, duplicate, finish, wait } from './by-hand.ts'
import type { SimMachine } from './sim-cluster.ts'

describe('a late duplicate of a change of the replication factor', () => {
  it('does not delete the replicas that a later change has added', async () => {
    const cluster = await boot(3, 3)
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

const start = (id: string) => ({ note: id, holdsClients: true, replacedStreams: [], id })
const end = { note: null, holdsClients: false, replacedStreams: [] }

describe('a late duplicate of a request of a restore', () => {
  it('does not hold off clients after the restore has ended', async () => {
    const cluster = await boot(3, 3)
    const machine = cluster.machines[1]!
    const { copies, controller } = machine.node!
    const deliver = duplicate(machine, 'META.RESTORE')
    for (const request of [start('first'), end]) await finish(cluster, copies.restore(request))
    await finish(cluster, deliver())
    await wait(cluster, 5_000)
    assert.equal(restoreHold(controller.metadata), null)
  })

  it('does not end the next restore', async () => {
    const cluster = await boot(3, 3)
    const machine = cluster.machines[1]!
    const { copies } = machine.node!
    await finish(cluster, copies.restore(start('first')))
    const deliver = duplicate(machine, 'META.RESTORE')
    for (const request of [end, start('second')]) await finish(cluster, copies.restore(request))
    await finish(cluster, deliver())
    assert.equal(await finish(cluster, copies.restore(null)), 'second')
  })

  it('is told apart from a concurrent request', async () => {
    const cluster = await boot(3, 3)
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

const orders = { name: 'orders', partitions: 1, retentionMs: null, retentionBytes: null, ifMissing: false }

describe('a late duplicate of a creation', () => {
  it('does not bring back a deleted stream, which can still be created again at once', async () => {
    const cluster = await boot(3, 3)
    const [first, second] = [cluster.machines[0]!.node!, cluster.machines[1]!.node!]
    const deliver = duplicate(cluster.machines[1]!, 'META.STREAM.PLACE')
    await finish(cluster, second.streams.create({ ...orders, retentionMs: 1_000 }))
    await finish(cluster, second.streams.delete('orders'))
    await finish(cluster, deliver())
    const created = await finish(cluster, second.streams.create({ ...orders, ifMissing: true }))
    assert.equal(created.retentionMs, null)

    // The second node has not seen this deletion when it sends its request.
    second.controller.refresh = () => {}
    await finish(cluster, first.streams.delete('orders'))
    assert.equal((await finish(cluster, second.streams.create(orders))).id, created.id + 1)
  })

  it('does not bring back a deleted fence', async () => {
    const cluster = await boot(3, 3)
    const machine = cluster.machines[1]!
    const deliver = duplicate(machine, 'META.FENCE.CREATE')
    await call(cluster, machine, 'GEO.FENCE.CREATE', 'fleet', 'depot', 'events', 'CIRCLE', '1', '2', '300')
    await call(cluster, machine, 'GEO.FENCE.DELETE', 'fleet', 'depot')
    await finish(cluster, deliver())
    await wait(cluster, 1_000)
    assert.deepEqual(machine.node!.controller.metadata!.fences!.fences, [])
  })
})

describe('a late duplicate of a request of an archive', () => {
  type Step = (archives: Archives, writer: number) => Promise<unknown>
  const id = 'followed'
  const open =
    (nonce: number): Step =>
    archives =>
      archives.open({ id, location: 'backups', nonce })
  const remove: Step = archives => archives.remove(id)
  const note =
    (why?: string): Step =>
    (archives, writer) =>
      archives.noteGap({ id, writer, why, throughMs: 0 })

  for (const [outcome, command, steps] of [
    ['bring back a removed archive', 'META.ARCHIVE.OPEN', [open(1), remove]],
    ['lock out a later writer', 'META.ARCHIVE.OPEN', [open(1), open(2)]],
    ['remove an archive that was opened again', 'META.ARCHIVE.REMOVE', [open(1), remove, open(2)]],
    ['hide a later gap', 'META.ARCHIVE.GAP', [open(1), note(), note('it fell behind')]],
  ] as const)
    it(`does not ${outcome}`, async () => {
      const cluster = await boot(3, 3)
      const { archives, controller } = cluster.machines[1]!.node!
      const recorded = () => controller.metadata!.archives
      const deliver = duplicate(cluster.machines[1]!, command)
      for (const step of steps) {
        await finish(cluster, step(archives, recorded()?.[0]?.writer ?? 0))
        await wait(cluster, 500)
      }
      const before = recorded()
      await finish(cluster, deliver())
      await wait(cluster, 500)
      assert.deepEqual(recorded(), before)
    })
})

describe("a late duplicate of an operator's request", () => {
  type Step = (node: NonNullable<SimMachine['node']>) => Promise<unknown>
  const pin: Step = node => node.placement.move({ shard: 0, role: 'leader', from: null, to: 'node1' })
  const unpin: Step = node => node.placement.unpin(null)
  const pause: Step = node => node.administration.pauseRebalance(true)
  const resume: Step = node => node.administration.pauseRebalance(false)
  const leave: Step = node => node.administration.leave('node3', true)
  const stay: Step = node => node.administration.cancelLeave('node3')

  for (const [outcome, command, steps] of [
    ['bring back a pin', 'META.PINS', [pin, unpin]],
    ['remove a later pin', 'META.UNPIN', [unpin, pin]],
    ['pause rebalancing again', 'META.PAUSE', [pause, resume]],
    ['cancel a later leave', 'META.STAY', [pause, stay, leave]],
  ] as const)
    it(`does not ${outcome}`, async () => {
      const cluster = await boot(3, 3)
      const node = cluster.machines[1]!.node!
      const recorded = () => {
        const { pins, isPaused, nodes } = node.controller.metadata!
        return { pins, isPaused, states: nodes.map(({ state }) => state) }
      }
      const deliver = duplicate(cluster.machines[1]!, command)
      for (const step of steps) await finish(cluster, step(node))
      await wait(cluster, 500)
      const before = recorded()
      await finish(cluster, deliver())
      await wait(cluster, 500)
      assert.deepEqual(recorded(), before)
    })
})

describe('a guarded request', () => {
  it('does not act again when it is repeated after a lost response', async () => {
    const cluster = await boot(3, 3)
    const [first, second] = [cluster.machines[0]!.node!, cluster.machines[1]!.node!]
    const execute = second.controller.execute.bind(second.controller)
    let deletion: Promise<void> | undefined
    second.controller.execute = async (command, request, hops = 0) => {
      if (command === 'META.STREAM.PLACE' && hops === 0 && deletion === undefined) {
        await execute(command, request, hops)
        deletion = first.streams.delete('orders')
        await deletion
      }
      return execute(command, request, hops)
    }
    assert.equal((await finish(cluster, second.streams.create(orders))).name, 'orders')
    await assert.rejects(finish(cluster, first.streams.current('orders')), { code: 'NO_SUCH_STREAM' })
  })

  it('succeeds among 1,000 concurrent creations, and among 100 changes of one stream', async () => {
    const cluster = await boot(3, 3)
    const { streams } = cluster.machines[1]!.node!
    const all = (length: number, start: (i: number) => Promise<unknown>) =>
      finish(cluster, Promise.all(Array.from({ length }, (_, i) => start(i))))
    await all(1_000, i => streams.create({ ...orders, name: `orders${i}` }))
    await all(100, i => streams.change('orders0', { retentionMs: 60_000 + i }))
    assert.equal((await finish(cluster, streams.current('orders0'))).revision, 100)
  })
})
