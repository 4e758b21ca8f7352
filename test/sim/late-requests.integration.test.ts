import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../src/base/errors.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Archives } from '../../src/cluster/node/archive/archives.ts'
import { execute, plainCall, type Session } from '../../src/cluster/node/ports.ts'
import type { StreamChanges } from '../../src/cluster/node/streams/ports.ts'
import { restoreHold } from '../../src/core/metadata/backups.ts'
import { sessionId } from '../core/commands/shard.ts'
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
    assert.equal((await finish(cluster, copies.restore(null)))?.note, 'second')
  })

  it('is told apart from a concurrent request', async () => {
    const cluster = await boot(3, 3)
    const { copies, controller } = cluster.machines[1]!.node!
    const execute = controller.execute.bind(controller)
    let other: Promise<{ readonly note: string } | null> | undefined
    controller.execute = async (command, request, hops = 0, once = undefined) => {
      if (command === 'META.RESTORE' && hops === 0) {
        other ??= cluster.machines[0]!.node!.copies.restore(start('first'))
        assert.equal((await other)?.note, 'first')
      }
      return execute(command, request, hops, once)
    }
    await finish(cluster, copies.restore(end))
    assert.equal(await finish(cluster, copies.restore(null)), null)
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
  const speed =
    (isFullSpeed: boolean): Step =>
    node =>
      node.administration.setRebalanceSpeed(isFullSpeed)
  const leave: Step = node => node.administration.leave('node3', true)
  const stay: Step = node => node.administration.cancelLeave('node3')

  for (const [outcome, command, steps] of [
    ['bring back a pin', 'META.PINS', [pin, unpin]],
    ['remove a later pin', 'META.UNPIN', [unpin, pin]],
    ['pause rebalancing again', 'META.PAUSE', [pause, resume]],
    ['return to full speed', 'META.SPEED', [speed(true), speed(false)]],
    ['cancel a later leave', 'META.STAY', [pause, stay, leave]],
  ] as const)
    it(`does not ${outcome}`, async () => {
      const cluster = await boot(3, 3)
      const node = cluster.machines[1]!.node!
      const recorded = () => {
        const { pins, isPaused, isFullSpeed, nodes } = node.controller.metadata!
        return { pins, isPaused, isFullSpeed, states: nodes.map(({ state }) => state) }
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
    second.controller.execute = async (command, request, hops = 0, once = undefined) => {
      if (command === 'META.STREAM.PLACE' && hops === 0 && deletion === undefined) {
        await execute(command, request, hops, once)
        deletion = first.streams.delete('orders')
        await deletion
      }
      return execute(command, request, hops, once)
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

describe("a late copy of a call with the client's session", () => {
  type SimNode = NonNullable<SimMachine['node']>
  type Step = (node: SimNode, session: Session | null) => Promise<unknown>
  const words =
    (line: string): Step =>
    (node, session) => {
      const [command, ...args] = line.split(' ')
      return execute(node, plainCall(command!, args.map(fromUtf8), 5_000, session))
    }
  const create: Step = ({ streams }, session) => streams.create(orders, session)
  const remove: Step = ({ streams }, session) => streams.delete('orders', undefined, undefined, session)
  const truncate: Step = ({ streams }, session) => streams.truncate('orders', 0, 1, undefined, session)
  const change =
    (changes: StreamChanges): Step =>
    ({ streams }, session) =>
      streams.change('orders', changes, session)
  const produce: Step = ({ streams }) => {
    const records = [{ key: null, value: fromUtf8('v'), headers: [], type: 0 }]
    return streams.produce({ stream: 'orders', partition: 0, records, session: null, timeoutMs: 5_000 })
  }
  const factor =
    (factor: number): Step =>
    ({ placement }, session) =>
      placement.setFactor({ factor, allowLowering: true, allowUnderReplicated: false }, session)
  const pause =
    (isPaused: boolean): Step =>
    (node, session) =>
      node.administration.pauseRebalance(isPaused, session)
  const leave: Step = (node, session) => node.administration.leave('node3', true, false, session)
  const stay: Step = (node, session) => node.administration.cancelLeave('node3', session)
  const pin: Step = ({ placement }, session) =>
    placement.move({ shard: 0, role: 'leader', from: null, to: 'node1' }, session)
  const unpin: Step = ({ placement }, session) => placement.unpin(null, session)
  const count =
    (count: number | 'auto'): Step =>
    ({ placement }, session) =>
      placement.setShardCount(count, session)
  const fence = words('GEO.FENCE.CREATE fleet depot orders CIRCLE 1 2 300')
  const unfence = words('GEO.FENCE.DELETE fleet depot')

  for (const [outcome, before, late, after] of [
    ['shorten the retention again', [create], change({ retentionMs: 2_000 }), [change({ retentionMs: 9e8 })]],
    ['add partitions to a new stream', [create], change({ partitions: 3 }), [remove, create]],
    ['bring back a stream', [], create, [remove]],
    ['delete a new stream or its records', [create], remove, [create, produce]],
    ['delete a stream that it did not find the first time', [], remove, [create, produce]],
    ['truncate a new stream', [create, produce], truncate, [remove, create, produce]],
    ['set a factor that was in force the first time', [pause(true)], factor(3), [factor(2)]],
    ['hand over a shard count that was fixed since', [pause(true)], count('auto'), [count(64)]],
    ['pause rebalancing again', [], pause(true), [pause(false)]],
    ['restart a canceled leave', [pause(true)], leave, [stay]],
    ['cancel a later leave', [pause(true)], stay, [leave]],
    ['bring back a pin', [], pin, [unpin]],
    ['bring back a fence or its stream', [], fence, [unfence, remove]],
    ['delete a later fence', [], unfence, [fence]],
  ] as const)
    it(`does not ${outcome}`, async () => {
      const cluster = await boot(3, 3)
      const [first, second] = [cluster.machines[1]!.node!, cluster.machines[2]!.node!]
      const session = { id: sessionId(Math.floor(cluster.world.wallMs)), sequence: 1, ackedBelow: 1 }
      const outcomeAt = (node: SimNode) =>
        finish(
          cluster,
          late(node, session).then(
            () => 'ok',
            ({ code }) => code,
          ),
        )
      const recorded = async () => {
        await wait(cluster, 1_000)
        const { pins, isPaused, nodes, settings, isShardCountAuto, fences, streams } =
          first.controller.metadata!
        const described = streams.has('orders')
          ? await finish(cluster, first.streams.describe('orders'))
          : null
        const records = described?.partitions.map(({ records }) => records)
        return {
          pins,
          isPaused,
          nodes,
          settings,
          isShardCountAuto,
          fences,
          streams: [...streams.values()],
          records,
        }
      }
      for (const step of before) await finish(cluster, step(first, null))
      const original = await outcomeAt(first)
      assert.equal(original, /did not find/.test(outcome) ? 'NO_SUCH_STREAM' : 'ok')
      for (const step of after) await finish(cluster, step(first, null))
      const expected = await recorded()
      const repeated = await outcomeAt(second)
      assert.deepEqual(await recorded(), expected)
      // These two find that the stream which they were meant for is gone.
      if (!/partitions|truncate/.test(outcome)) assert.equal(repeated, original)
    })
})

describe('a request of a caller without a session', () => {
  it('is rejected if it reaches the meta shard long after its node has given up', async () => {
    const cluster = await boot(3, 3)
    const { controller, administration } = cluster.machines[1]!.node!
    const execute = controller.execute.bind(controller)
    let delayed: Parameters<typeof execute> | undefined
    controller.execute = async (...args) => {
      if (args[0] !== 'META.PAUSE' || args[2] !== 0) return execute(...args)
      delayed = args
      throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the network holds it back' })
    }
    await assert.rejects(finish(cluster, administration.pauseRebalance(true)), { code: 'OUTCOME_UNKNOWN' })
    await wait(cluster, 6_000)
    await assert.rejects(finish(cluster, execute(...delayed!)))
    await wait(cluster, 500)
    assert.equal(controller.metadata!.isPaused, false)
  })
})
