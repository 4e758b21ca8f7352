import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sessionId } from '../../../src/base/api/sessions.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { type Call, execute, plainCall } from '../../../src/cluster/node/ports.ts'
import type { JournalWriter } from '../../../src/cluster/shard/loop/journal-writer.ts'
import { nodeUncommittedBytesMax } from '../../../src/cluster/shard/writes/proposal.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import { atomicArgs, repliesOf } from '../../../src/core/commands/server/atomic.ts'
import { encodeWhole } from '../../../src/core/keyspace/types/whole-value.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { call, deadMs, finish, rebuild, settleMs, wait } from '../by-hand.ts'
import { textOf } from '../client.ts'
import { keyIn } from '../fork.ts'
import { callOf, withSession } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { doubleShards, hasShards, requestShards } from './double-shards.ts'

const keys = Array.from({ length: 40 }, (_, i) => `key:${i}`)

async function boot(nodes = 3, seed = 1, isWatched = true): Promise<SimCluster> {
  const cluster = new SimCluster(seed, { shardCount: 2, isWatched })
  assert.ok(await cluster.boot(nodes))
  await wait(cluster, 1_000)
  await call(cluster, cluster.machines[0]!, 'MSET', ...keys.flatMap(key => [key, `value of ${key}`]))
  return cluster
}

async function assertIntact(cluster: SimCluster, machine: SimMachine): Promise<void> {
  for (const key of keys) assert.equal(await call(cluster, machine, 'GET', key), `value of ${key}`)
  assert.equal(await call(cluster, machine, 'DBSIZE'), String(keys.length))
  await wait(cluster, 1_000)
  cluster.compareReplicas()
  assert.deepEqual([...(cluster.invariants?.violations ?? []), ...cluster.violations], [])
}

describe('a doubling', () => {
  for (const nodes of [1, 3, 5])
    it(`keeps every key on ${nodes} nodes`, async () => {
      const cluster = await boot(nodes)
      await doubleShards(cluster, 8)
      assert.ok(await wait(cluster, settleMs, () => cluster.isSettled(nodes)))
      await assertIntact(cluster, cluster.machines.at(-1)!)
    })

  it('finishes although a parent holds proposals that it will never apply', async () => {
    const cluster = await boot(1, 1, false)
    const { host } = cluster.machines[0]!.node!
    const parent = host.group(0)!
    await requestShards(cluster, 4)
    assert.ok(await wait(cluster, settleMs, () => parent.children !== null))
    parent.raft.raft.uncommittedBytes = nodeUncommittedBytesMax
    // A large write makes the node count the proposals of all replicas again.
    await call(cluster, cluster.machines[0]!, 'SET', 'large', 'x'.repeat(nodeUncommittedBytesMax / 60))
    assert.ok(await wait(cluster, 10_000, () => hasShards(cluster, 4)))
  })

  it('gives snapshots to a node that has missed two of them', async () => {
    const cluster = await boot()
    const [first, , last] = cluster.machines as [SimMachine, SimMachine, SimMachine]
    last.crash()
    await wait(cluster, deadMs)
    await doubleShards(cluster, 8)
    void last.start()
    await wait(cluster, deadMs)
    assert.ok(hasShards(cluster, 8))
    first.crash()
    await wait(cluster, 5_000)
    await assertIntact(cluster, last)
  })

  it('replaces the children of a parent whose configuration is lost', async () => {
    const cluster = await boot(3, 1, false)
    const [first, , last] = cluster.machines as [SimMachine, SimMachine, SimMachine]
    const { journal } = last.node!.host as unknown as { journal: JournalWriter }
    const { id } = last.node!.host.group(0)!
    void journal.persist({ replica: id, hardState: null, entries: [], configuration: Uint8Array.of(1) })
    await wait(cluster, 100)
    last.crash()
    await wait(cluster, deadMs)
    await doubleShards(cluster)
    void last.start()
    const hasAll = () => [0, 1, 2, 3].every(shard => (last.node!.host.group(shard)?.appliedIndex ?? 0) > 0)
    assert.ok(await wait(cluster, settleMs, () => hasAll() && cluster.isSettled(3)), 'a child is missing')
    assert.ok(!last.node!.host.replicas.has(id))
    first.crash()
    await wait(cluster, 5_000)
    await assertIntact(cluster, last)
  })

  for (const moment of ['holding', 'splitting', 'split'])
    it(`ends after a recovery from a majority that was lost in the phase ${moment}`, async () => {
      const cluster = await boot(3, 1, false)
      const survivor = cluster.machines.find(each => !each.node!.host.group(metaGroup)!.isLeader)!
      const lost = cluster.machines.filter(each => each !== survivor)
      const { host, controller } = survivor.node!
      const hasSplit = () => [...host.replicas.all()].some(each => each.children !== null)
      await requestShards(cluster, 4)
      const isDue = () => (hasSplit() ? 'split' : controller.metadata!.doubling?.phase) === moment
      assert.ok(await wait(cluster, 5_000, isDue))
      for (const each of lost) each.crash()
      await rebuild(cluster, survivor, lost)
      assert.ok(await wait(cluster, settleMs, () => hasShards(cluster, 4)))
      await assertIntact(cluster, survivor)
    })

  it('ends after a recovery that has lost the decision, which one shard has already followed', async () => {
    const cluster = await boot(3, 1, false)
    const survivor = cluster.machines.find(
      each => !each.node!.host.group(metaGroup)!.isLeader && !each.node!.host.group(0)!.isLeader,
    )!
    const lost = cluster.machines.filter(each => each !== survivor)
    const { host, controller } = survivor.node!
    // From the hold on, the survivor gets only the entries of shard 0.
    const receive = host.receive.bind(host)
    const isHolding = () => controller.metadata!.doubling?.phase === 'holding'
    host.receive = (from, messages) =>
      receive(
        from,
        messages.filter(({ group }) => group === 0 || !isHolding() || host.group(group)?.isLeader),
      )
    await requestShards(cluster, 4)
    assert.ok(await wait(cluster, 10_000, () => host.group(0)!.children !== null))
    for (const each of lost) each.crash()
    await wait(cluster, 1_000)
    assert.deepEqual([controller.metadata!.settings.shardCount, host.group(1)!.children], [2, null])
    await rebuild(cluster, survivor, lost)
    assert.ok(await wait(cluster, settleMs, () => hasShards(cluster, 4)))
    await assertIntact(cluster, survivor)
  })

  it('gives a retry the replies of the call that was applied before it', async () => {
    const cluster = await boot()
    const node = cluster.machines[0]!.node!
    const id = sessionId(Math.floor(cluster.world.wallMs), new Uint8Array(10))
    /** The keys are in these shards once there are 8. */
    const keysIn = (name: string, ...shards: number[]) => shards.map(shard => `{${keyIn(shard, 8)}}${name}`)
    const atomic = (...calls: string[][]) => {
      const operations = calls.map(([command, ...args]) => ({ command: command!, args: args.map(fromUtf8) }))
      return { command: 'ATOMIC', args: atomicArgs(operations[0]!.args[0]!, operations) }
    }
    const plain = (command: string, ...args: string[]) => ({ command, args: args.map(fromUtf8) })
    const increments = (keys: string[]) => keys.map((key, i) => ['INCRBY', key, String(i + 1)])
    const writes = [
      [0, 1, 2, 3],
      [3, 0, 7, 4, 2],
    ].flatMap((shards, i) => {
      const [a, b, c] = keysIn(`${i}`, ...shards) as [string, string, string]
      return [
        atomic(...increments([a, b, c, ...keysIn('more', ...shards)])),
        atomic(['INCR', c], ['RENAME', a, b], ['INCR', b]),
        plain('MSET', a, '1', b, '2', c, '3'),
        plain('SINTERSTORE', a, ...keysIn('missing', ...shards)),
        atomic(['DEL', a, b]),
        plain('DEL', a, b, c),
        plain('INCR', a),
      ]
    })
    let sequence = 0
    const sent: [call: Call, reply: Reply][] = []
    const send = async (call: Call) => (await finish(cluster, execute(node, call))).reply
    for (const count of [4, 8]) {
      for (const { command, args } of writes) {
        const call = plainCall(command, args, 5_000, { id, sequence: ++sequence, ackedBelow: 1 })
        sent.push([call, await send(call)])
      }
      const before = await call(cluster, cluster.machines[0]!, 'GET', keysIn('more', 3)[0]!)
      await doubleShards(cluster, count)
      const texts = (reply: Reply) => (reply.kind === 'list' ? repliesOf(reply) : [reply]).map(textOf)
      for (const [call, reply] of sent) assert.deepEqual(texts(await send(call)), texts(reply), call.command)
      assert.equal(await call(cluster, cluster.machines[0]!, 'GET', keysIn('more', 3)[0]!), before)
    }
  })

  it('counts the reply of a parent once in the retry of a write that is not atomic', async () => {
    const cluster = await boot()
    const [machine] = cluster.machines as [SimMachine]
    const sent: [call: Call, text: string | null][] = []
    const send = async (call: Call) => textOf((await finish(cluster, execute(machine.node!, call))).reply)
    const value = encodeWhole({
      type: 'string',
      elements: [fromUtf8('loaded')],
      how: 'new',
      expiresAtMs: null,
    })
    for (const count of [4, 8]) {
      for (const shards of [
        [1, 0, 3, 2],
        [6, 0, 4, 1, 7],
      ]) {
        const names = shards.map(shard => `{${keyIn(shard, 8)}}${sent.length}`)
        for (const name of names.slice(1, 4)) {
          await call(cluster, machine, 'GEO.SAVE', 'fleet', name, '1', '2')
          await call(cluster, machine, 'SET', name, 'kept')
        }
        const loading = plainCall(
          'KEY.LOAD',
          names.flatMap(name => [fromUtf8(name), value]),
          5_000,
        )
        for (const [plain, text] of [
          [callOf('GEO.DELETE', 'fleet', ...names), '3'],
          [loading, 'wkkkw'.slice(0, names.length)],
        ] as const) {
          const call = withSession(machine.node!, plain)
          assert.equal(await send(call), text)
          sent.push([call, text])
        }
      }
      await doubleShards(cluster, count)
      for (const [call, text] of sent) assert.equal(await send(call), text)
    }
  })

  it('ends although the nodes are too far apart for a short hold', async () => {
    const cluster = await boot()
    cluster.network.faults.delayMinMs = 120
    await doubleShards(cluster)
    await assertIntact(cluster, cluster.machines[0]!)
  })

  it('waits for the space that its plan names, and for no more', async () => {
    const cluster = await boot(1)
    const node = cluster.machines[0]!.node!
    const plan = () =>
      finish(cluster, node.placement.preview({ add: [], remove: [], replicationFactor: null, shardCount: 4 }))
    const { doublingBytes } = (await plan()).nodes[0]!
    let spareBytes = 0.95 * doublingBytes!
    Object.assign(node.options, { spareBytes: () => spareBytes })
    assert.deepEqual(
      (await plan()).brokenRules.map(({ rule }) => rule),
      ['disk_space'],
    )
    await requestShards(cluster, 4)
    await wait(cluster, 5_000)
    assert.match(node.controller.metadata!.doubling!.waitsFor!, /of disk space on /)
    spareBytes = 1.05 * doublingBytes!
    assert.ok(await wait(cluster, settleMs, () => hasShards(cluster, 4)))
  })

  it('is rejected, even if it is forced, if the shards would outgrow the memory', async () => {
    const cluster = await boot(1)
    const node = cluster.machines[0]!.node!
    Object.assign(node.options, { memoryBytes: 256 * 1024 * 1024 })
    await assert.rejects(
      finish(cluster, node.placement.setShardCount(2_048, null, true)),
      /would need 1.0 GiB of memory for 2048 replicas, but has 256 MiB \(rule memory\); raise --memory/,
    )
    assert.equal(node.controller.metadata!.doubling, undefined)
  })

  it('waits for memory if it is automatic', async () => {
    const cluster = await boot(2)
    const node = cluster.machines[1]!.node!
    Object.assign(node.options, { memoryBytes: 1.9 * 1024 * 1024 })
    await finish(cluster, node.placement.setShardCount('auto'))
    await wait(cluster, 10_000)
    assert.equal(
      node.controller.metadata!.doubling?.waitsFor,
      `more memory or fewer replicas on ${node.nodeId}`,
    )
    assert.deepEqual(node.splits.children, [])
    Object.assign(node.options, { memoryBytes: 2 * 1024 * 1024 })
    assert.ok(await wait(cluster, settleMs, () => hasShards(cluster, 4)))
  })

  it('leaves nothing behind if it is canceled', async () => {
    const cluster = await boot()
    const { node } = cluster.machines[0]!
    cluster.machines[2]!.crash()
    await requestShards(cluster, 4)
    assert.ok(await wait(cluster, 5_000, () => node!.splits.report().ready.length === 2))
    await requestShards(cluster, 2)
    await wait(cluster, 1_000)
    assert.equal(node!.options.state.replicas().length <= 3, true)
    assert.ok(hasShards(cluster, 2))
    await assertIntact(cluster, cluster.machines[0]!)
  })
})
