import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { restoreHold } from '../../src/metadata/backups.ts'
import { boot, duplicate, finish, wait } from './by-hand.ts'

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
