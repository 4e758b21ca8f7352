import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { hasCode } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { NodeEnd } from '../../../src/cluster/node/node-options.ts'
import { type Call, type CallResult, execute } from '../../../src/cluster/node/ports.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { SimCluster, SimMachine } from '../../sim/sim-cluster.ts'

async function cluster(seed: number, nodes: number, shardCount = 2): Promise<SimCluster> {
  const created = new SimCluster(seed, { shardCount })
  assert.ok(await created.boot(nodes), JSON.stringify(created.describe()))
  return created
}

const run = (cluster: SimCluster, ms: number, isDone?: () => boolean) =>
  cluster.world.run(cluster.world.nowMs + ms, isDone)

/** Runs the cluster until the condition holds. On a timeout, the error describes the cluster. */
async function until(
  cluster: SimCluster,
  description: string,
  isDone: () => boolean,
  ms = 120_000,
): Promise<void> {
  assert.ok(await run(cluster, ms, isDone), `${description}: ${JSON.stringify(cluster.describe())}`)
}

/** Advances the simulated time until the promise settles. */
async function rejects(cluster: SimCluster, promise: Promise<unknown>, expected: object): Promise<void> {
  let isSettled = false
  const checked = assert.rejects(
    promise.finally(() => (isSettled = true)),
    expected,
  )
  await until(cluster, 'the call does not end', () => isSettled)
  await checked
}

interface Start {
  code?: string | null
  message?: string
}

/** Starts a node. The outcome is null once it is a member, an error code if it failed, and undefined until then. */
function start(machine: SimMachine, options: Parameters<SimMachine['start']>[0]): Start {
  const result: Start = {}
  machine.start(options).then(
    () => {
      result.code = null
    },
    (error: { code: string; message: string }) => {
      result.code = error.code
      result.message = error.message
    },
  )
  return result
}

/** Returns the same machine with a new, empty volume. */
function withNewVolume(cluster: SimCluster, old: SimMachine): SimMachine {
  old.crash()
  const machine = new SimMachine(cluster, old.nodeId)
  ;(machine as unknown as { storeId: string }).storeId = `another-${old.nodeId}`
  cluster.machines[cluster.machines.indexOf(old)] = machine
  return machine
}

const stateOf = (at: SimMachine, nodeId: string) =>
  at.node?.controller.metadata?.nodes.find(node => node.nodeId === nodeId)?.state

const call = (command: string, ...args: readonly string[]): Call => ({
  command,
  args: args.map(fromUtf8),
  session: null,
  read: 'linearizable',
  forward: true,
  hops: 0,
  shard: null,
  timeoutMs: 5_000,
})

async function runAt(cluster: SimCluster, at: SimMachine, requested: Call): Promise<CallResult> {
  let result: CallResult | undefined
  let failure: Error | undefined
  execute(at.node!, requested).then(
    response => {
      result = response
    },
    (error: Error) => {
      failure = error
    },
  )
  await run(cluster, 10_000, () => result !== undefined || failure !== undefined)
  if (result === undefined) throw failure ?? new Error('no answer')
  return result
}

const text = ({ reply }: CallResult) =>
  reply.kind === 'value' ? Buffer.from(reply.value).toString() : reply.kind

describe('a bootstrapping node', () => {
  it('creates a cluster once, and resumes if its directory already has one', async () => {
    const created = await cluster(1, 1)
    const [first] = created.machines as [SimMachine]
    await runAt(created, first, call('SET', 'k', 'v'))
    const { clusterId } = first.node!.status()
    first.crash()
    const again = start(first, { isBootstrap: true })
    await until(created, 'it does not start', () => again.code !== undefined)
    assert.deepEqual([again.code, first.node!.status().clusterId], [null, clusterId])
    assert.equal(text(await runAt(created, first, call('GET', 'k'))), 'v')
  })

  it('creates no cluster while a seed is silent, because the seed may belong to one', async () => {
    const cluster = new SimCluster(1)
    const [first, second] = [cluster.add(), cluster.add()]
    const started = start(first, { isBootstrap: true, seeds: [first.address, second.address] })
    await run(cluster, 60_000)
    assert.deepEqual([started.code, first.node!.status().clusterId], [undefined, ''])
  })

  it('creates a cluster once every seed has reported that it knows of none', async () => {
    const cluster = new SimCluster(1, { shardCount: 2 })
    const [first, second] = [cluster.add(), cluster.add()]
    const seeds = [first.address, second.address]
    start(first, { isBootstrap: true, seeds })
    start(second, { seeds })
    await until(cluster, 'no cluster', () => cluster.isSettled(2))
  })

  it('that lost its volume is rejected by its cluster and does not create a second one', async () => {
    const created = await cluster(2, 3)
    const seeds = created.machines.map(machine => machine.address)
    const first = withNewVolume(created, created.machines[0]!)
    await run(created, 30_000)
    const started = start(first, { isBootstrap: true, seeds })
    await until(created, 'it is not refused', () => started.code !== undefined)
    assert.deepEqual([started.code, first.node!.status().clusterId], ['STORE_MISMATCH', ''])
  })

  it('that lost its volume is rejected even while the others still consider it the leader', async () => {
    const created = await cluster(2, 3)
    const seeds = created.machines.map(machine => machine.address)
    const first = withNewVolume(created, created.machines[0]!)
    const started = start(first, { isBootstrap: true, seeds })
    await until(created, 'it is not refused', () => started.code !== undefined)
    assert.equal(started.code, 'STORE_MISMATCH')
  })

  const alone = { isBootstrap: true, bootstrapWaitMs: 3_000 }

  for (const nodes of [3, 7])
    it(`without seeds is found by its cluster of ${nodes}, and remembers that`, async () => {
      const created = await cluster(nodes, nodes)
      const first = withNewVolume(created, created.machines[0]!)
      await run(created, 30_000)
      const started = start(first, alone)
      await until(created, 'it is not rejected', () => started.code !== undefined)
      assert.equal(started.code, 'STORE_MISMATCH')
      first.crash()
      created.network.isolate(first.address)
      const again = start(first, alone)
      await run(created, 30_000)
      assert.deepEqual([again.code, first.node!.status().clusterId], [undefined, ''])
    })

  it('remembers a cluster that has rejected it, even if DNS no longer leads there', async () => {
    const created = await cluster(2, 3)
    const first = withNewVolume(created, created.machines[0]!)
    let addresses = created.machines.map(machine => machine.address)
    const options = { isBootstrap: true, discoverSeeds: () => Promise.resolve(addresses) }
    const started = start(first, options)
    await until(created, 'it is not rejected', () => started.code === 'STORE_MISMATCH')
    first.crash()
    created.network.isolate(first.address)
    addresses = [first.address]
    start(first, options)
    await run(created, 30_000)
    assert.equal(first.node!.status().clusterId, '')
  })

  it('that was replaced joins the cluster that calls it, without seeds', async () => {
    const created = await cluster(2, 3)
    const { clusterId } = created.machines[0]!.node!.status()
    const first = withNewVolume(created, created.machines[0]!)
    await run(created, 30_000)
    void created.machines[1]!.node!.controller.execute('META.REPLACE', { nodeId: first.nodeId })
    await run(created, 5_000)
    start(first, alone)
    await until(created, 'it does not rejoin', () => created.isSettled(3))
    assert.equal(first.node!.status().clusterId, clusterId)
  })

  /** Empties the first `lost` nodes, and restarts them while the others run. The first `seedCount` nodes are the seeds. */
  async function startOver(nodes: number, lost: number, seedCount = lost, replicationFactor = 3) {
    const created = new SimCluster(nodes, { shardCount: 8, replicationFactor })
    assert.ok(await created.boot(nodes))
    const { clusterId } = created.machines[0]!.node!.status()
    const seeds = created.machines.slice(0, seedCount).map(machine => machine.address)
    const emptied = created.machines.slice(0, lost).map(machine => withNewVolume(created, machine))
    const ends: NodeEnd[] = []
    for (const [i, machine] of emptied.entries()) {
      start(machine, { ...alone, isBootstrap: i === 0, seeds })
      await run(created, 2_000)
      void machine.node!.ended.then(end => ends.push(end))
    }
    await run(created, 20_000)
    return { formerId: clusterId, ids: emptied.map(machine => machine.node!.status().clusterId), ends }
  }

  it('starts over with its two seeds while a fourth node still runs', async () => {
    const { formerId, ids, ends } = await startOver(4, 3)
    assert.ok(ids[0] !== '' && ids[0] !== formerId)
    assert.deepEqual([new Set(ids).size, ends], [1, []])
  })

  for (const [reason, nodes, lost, seedCount, factor] of [
    ['the other nodes are a majority', 7, 3, 3, 3],
    ['two other nodes can be the quorum of a shard', 5, 3, 3, 3],
    ['the other node is the sole voter of a shard', 4, 3, 3, 1],
    ['every shard still has a copy', 3, 2, 2, 3],
    ['a seed still has its directory', 4, 2, 3, 3],
  ] as const)
    it(`does not start over if ${reason}`, async () => {
      assert.equal((await startOver(nodes, lost, seedCount, factor)).ids[0], '')
    })

  /** The first node has lost its volume, and has created a cluster while the others could not reach it. */
  async function besideFormerCluster(options: Parameters<SimMachine['start']>[0]) {
    const created = await cluster(2, 3)
    const first = withNewVolume(created, created.machines[0]!)
    created.network.isolate(first.address)
    const started = start(first, options)
    await until(created, 'it creates no cluster', () => started.code === null)
    let end: NodeEnd | undefined
    void first.node!.ended.then(each => (end = each))
    created.network.heal()
    await run(created, 5_000)
    return { created, first, end }
  }

  it('stops once its former cluster is back, and does not start again unless it is told to', async () => {
    const { created, first, end } = await besideFormerCluster(alone)
    assert.ok(end?.kind === 'failed' && hasCode(end.error, 'FORMER_CLUSTER'))
    created.network.isolate(first.address)
    for (const [startsEmpty, code] of [
      [false, 'FORMER_CLUSTER'],
      [true, null],
      [false, null],
    ] as const) {
      first.crash()
      const again = start(first, { ...alone, startsEmpty })
      await until(created, 'its start does not end', () => again.code !== undefined)
      assert.equal(again.code, code)
    }
  })

  it('keeps running beside its former cluster if it has started empty on purpose', async () => {
    assert.equal((await besideFormerCluster({ ...alone, startsEmpty: true })).end, undefined)
  })

  for (const [found, startsEmpty, awaits] of [
    ['/backups/old', false, true],
    ['/backups/old', true, false],
    [null, false, false],
  ] as const)
    it(`${awaits ? 'awaits a restore' : 'serves'} with the backup ${found} and start_empty ${startsEmpty}`, async () => {
      const cluster = new SimCluster(1, { shardCount: 2 })
      const first = cluster.add()
      let isReadable = startsEmpty
      const findBackup = () => (isReadable ? Promise.resolve(found) : Promise.reject(new Error('EIO')))
      const started = start(first, { isBootstrap: true, startsEmpty, findBackup })
      await run(cluster, 30_000)
      assert.equal(started.code, startsEmpty ? null : undefined)
      isReadable = true
      await until(cluster, 'it creates no cluster', () => started.code === null)
      assert.equal(first.node!.status().awaitsRestore, awaits)
    })

  it('resumes after a crash during bootstrap', async () => {
    for (const afterMs of [1, 3, 5, 10, 20, 1_000, 1_500, 1_700]) {
      const cluster = new SimCluster(afterMs, { shardCount: 2 })
      const first = cluster.add()
      start(first, { isBootstrap: true })
      await run(cluster, afterMs)
      first.crash()
      start(first, { isBootstrap: true })
      await until(cluster, `killed after ${afterMs} ms`, () => cluster.isSettled(1))
    }
  })
})

describe('a joining node', () => {
  it('joins while a member is down', async () => {
    const created = await cluster(5, 3)
    const [first, second] = created.machines as [SimMachine, SimMachine]
    second.crash()
    await run(created, 30_000)
    const fourth = created.add()
    start(fourth, { seeds: [first.address] })
    await until(created, 'it does not join', () => fourth.node?.isServing() === true)
    assert.equal(stateOf(first, 'node4'), 'member')
  })

  it('joins while another node that died is still joining', async () => {
    const created = await cluster(5, 3)
    const [first] = created.machines as [SimMachine]
    const dead = created.add()
    start(dead, { seeds: [first.address] })
    await run(created, 10_000, () => stateOf(first, 'node4') !== undefined)
    dead.crash()
    assert.equal(stateOf(first, 'node4'), 'joining')
    const next = created.add()
    start(next, { seeds: [first.address] })
    await until(created, 'it does not join', () => next.node?.isServing() === true)
  })

  it('that crashes repeatedly joins once it stays up', async () => {
    for (const seed of [1, 2, 3, 4]) {
      const created = await cluster(seed, 3)
      const seeds = [created.machines[0]!.address]
      const joiner = created.add()
      for (let i = 0; i < 10; i++) {
        start(joiner, { seeds })
        await run(created, 5 + 400 * created.world.random.next())
        joiner.crash()
      }
      start(joiner, { seeds })
      await until(created, `seed ${seed}`, () => created.isSettled(4))
    }
  })

  it('from another cluster is rejected', async () => {
    const created = await cluster(6, 1)
    const outsider = created.add()
    start(outsider, { isBootstrap: true })
    await until(created, 'no second cluster', () => outsider.node?.isServing() === true)
    assert.notEqual(outsider.node!.status().clusterId, created.machines[0]!.node!.status().clusterId)
    const identity = outsider.endpoint.identity()
    assert.throws(() => created.machines[0]!.node!.admit(identity), { code: 'WRONG_CLUSTER' })
  })

  it('without seeds or a cluster gets an error that says what to configure', async () => {
    const cluster = new SimCluster(1)
    const started = start(cluster.add(), {})
    await run(cluster, 1_000)
    assert.equal(started.code, 'NOT_READY')
  })
})

describe('cluster settings', () => {
  it('reject a joining node with different values, and admit one with the same values or none', async () => {
    const created = await cluster(9, 1)
    const seeds = [created.machines[0]!.address]
    const other = start(created.add(), {
      seeds,
      expected: { shardCount: 8, replicationFactor: 3, vNodeCount: 64 },
    })
    await until(created, 'it is not refused', () => other.code !== undefined)
    assert.equal(other.code, 'SETTINGS_DIFFER')
    assert.match(
      other.message!,
      /shard_count is 8 here and 2 in the cluster \(.*\); v_node_count is 64 here and 32 in/,
    )
    assert.equal(stateOf(created.machines[0]!, 'node2'), undefined)
    const same = created.add()
    start(same, { seeds, expected: { shardCount: 2, vNodeCount: 32 } })
    await until(created, 'it does not join', () => same.node?.isServing() === true)
    assert.deepEqual(
      Object.keys(created.machines[0]!.node!.controller.metadata!.nodes[1]!).includes('expected'),
      false,
    )
  })

  it('stop a member that starts with different values before it serves', async () => {
    const created = await cluster(9, 1)
    const [only] = created.machines as [SimMachine]
    only.crash()
    const started = start(only, { expected: { replicationFactor: 5 } })
    await until(created, 'it is not refused', () => started.code !== undefined)
    assert.equal(started.code, 'SETTINGS_DIFFER')
    assert.match(started.message!, /replication_factor is 5 here and 3 in the cluster/)
    only.crash()
    start(only, {})
    await until(created, 'it does not start', () => only.node?.isServing() === true)
  })
})

describe('a name that resolves to many nodes', () => {
  /** A resolver that a test can change. Like the system resolver, it rejects while it has no addresses. */
  const resolver = (addresses: readonly string[]) => {
    const name = {
      addresses,
      lookups: 0,
      find: () => {
        name.lookups++
        return name.addresses.length === 0
          ? Promise.reject(new Error('ENOTFOUND'))
          : Promise.resolve(name.addresses)
      },
    }
    return name
  }

  it('is resolved repeatedly until it yields a node that admits the joining node', async () => {
    const created = await cluster(10, 2)
    const name = resolver([])
    const joiner = created.add()
    start(joiner, { discoverSeeds: name.find })
    await run(created, 5_000)
    assert.ok(name.lookups > 3)
    name.addresses = ['gone:1']
    await run(created, 20_000)
    assert.notEqual(joiner.node?.isServing(), true)
    name.addresses = ['gone:1', joiner.address, created.machines[1]!.address]
    await until(created, 'it does not join', () => joiner.node?.isServing() === true)
  })

  it('counts as a silent seed while it does not resolve, so no cluster is created', async () => {
    const cluster = new SimCluster(11, { shardCount: 2 })
    const name = resolver([])
    const first = cluster.add()
    start(first, { isBootstrap: true, discoverSeeds: name.find })
    await run(cluster, 10_000)
    assert.equal(first.node?.controller.metadata ?? null, null)
    name.addresses = [first.address]
    await until(cluster, 'it founds nothing', () => first.node?.isServing() === true)
  })

  it('makes a bootstrapping node query all of its addresses, including those added later', async () => {
    const cluster = new SimCluster(12, { shardCount: 2 })
    const [first, second, third] = [cluster.add(), cluster.add(), cluster.add()]
    const name = resolver([first.address, second.address, third.address])
    start(first, { isBootstrap: true, discoverSeeds: name.find })
    start(second, { discoverSeeds: name.find })
    await run(cluster, 15_000)
    assert.equal(first.node?.controller.metadata ?? null, null)
    start(third, { discoverSeeds: name.find })
    await until(cluster, 'no cluster of three', () =>
      cluster.machines.every(each => each.node?.isServing() === true),
    )
  })
})

describe('a node that lost its volume', () => {
  it('is rejected, and its data remains on the other nodes', async () => {
    const created = await cluster(7, 3)
    const [first, second] = created.machines as [SimMachine, SimMachine]
    await runAt(created, first, call('SET', 'k', 'v'))
    const empty = withNewVolume(created, second)
    const started = start(empty, { seeds: [first.address] })
    await until(created, 'it is not refused', () => started.code !== undefined)
    assert.equal(started.code, 'STORE_MISMATCH')
    assert.equal(text(await runAt(created, first, call('GET', 'k'))), 'v')
  })

  it('rejoins under its name once it has been removed', async () => {
    const created = await cluster(8, 3)
    const [first, second] = created.machines as [SimMachine, SimMachine]
    const empty = withNewVolume(created, second)
    await run(created, 30_000)
    void first.node!.administration.leave('node2', true).catch(() => {})
    await until(created, 'it does not leave', () => stateOf(first, 'node2') === 'left')
    start(empty, { seeds: [first.address] })
    await until(created, 'it does not come in', () => created.isSettled(3))
    const { nodes } = first.node!.controller.metadata!
    assert.equal(nodes.find(({ nodeId }) => nodeId === 'node2')!.storeId, 'another-node2')
  })
})

describe('a cluster of two nodes', () => {
  it('acknowledges no write that only one disk has', async () => {
    for (const stopped of [0, 1]) {
      const created = await cluster(9, 2, 1)
      const [down, up] = [created.machines[stopped]!, created.machines[1 - stopped]!]
      await runAt(created, up, call('SET', 'k', 'both'))
      down.crash()
      await assert.rejects(runAt(created, up, call('SET', 'other', 'one')))
      start(down, {})
      await until(created, 'it does not serve again', () => down.node!.isServing() && created.isSettled(2))
      assert.equal(text(await runAt(created, down, call('GET', 'k'))), 'both')
    }
  })
})

describe('a leaving node', () => {
  it('hands over all of its replicas and exits', async () => {
    const created = await cluster(9, 4)
    const [first, second] = created.machines as [SimMachine, SimMachine]
    await runAt(created, first, call('SET', 'k', 'v'))
    const { ended } = second.node!
    void second.node!.administration.leave('node2', false).catch(() => {})
    await until(created, 'it does not end', () => second.ended !== null)
    assert.deepEqual(await ended, { kind: 'left', hadLeft: false })
    await until(created, 'the others do not settle', () => created.isSettled(3))
    const named = [...first.node!.controller.metadata!.shards.values()].flatMap(({ voters, learners }) => [
      ...voters,
      ...learners,
    ])
    assert.equal(
      named.some(({ node }) => node === 'node2'),
      false,
    )
    assert.equal(text(await runAt(created, first, call('GET', 'k'))), 'v')
  })

  for (const isRestarted of [false, true])
    it(`knows that it left while it ran, without a poll since its ${isRestarted ? 'restart' : 'bootstrap'}`, async () => {
      const created = new SimCluster(9, { shardCount: 1 })
      const { network } = created
      const peersOf = network.peersOf.bind(network)
      let hasLeft = false
      network.peersOf = (...parameters) => {
        const peers = peersOf(...parameters)
        const request = peers.request.bind(peers)
        peers.request = (address, method, ...rest) =>
          method === 'cluster' && !hasLeft ? new Promise(() => {}) : request(address, method, ...rest)
        return peers
      }
      assert.ok(await created.boot(2))
      const [first, second] = created.machines as [SimMachine, SimMachine]
      if (isRestarted) {
        first.crash()
        start(first, {})
        await until(created, 'it does not return', () => created.isSettled(2))
      }
      const { ended } = first.node!
      void second.node!.administration.leave('node1', true).catch(() => {})
      await until(created, 'it does not leave', () => stateOf(second, 'node1') === 'left')
      hasLeft = true
      await until(created, 'it does not end', () => first.ended !== null)
      assert.deepEqual(await ended, { kind: 'left', hadLeft: false })
    })

  it('leaves even if it is down', async () => {
    const created = await cluster(10, 4)
    const [first, second] = created.machines as [SimMachine, SimMachine]
    second.crash()
    await run(created, 30_000)
    void first.node!.administration.leave('node2', false).catch(() => {})
    await until(created, 'it does not leave', () => stateOf(first, 'node2') === 'left')
    await until(created, 'the others do not settle', () => created.isSettled(3))
  })

  it('leaves even if it is down and bootstrapped the cluster', async () => {
    const created = await cluster(11, 4)
    const [first, second] = created.machines as [SimMachine, SimMachine]
    first.crash()
    await run(created, 30_000)
    void second.node!.administration.leave('node1', false).catch(() => {})
    await until(created, 'it does not leave', () => stateOf(second, 'node1') === 'left')
  })

  for (const location of ['node2:1', 'node2:2'])
    it(`learns at ${location} that it was removed while it was away`, async () => {
      const created = await cluster(12, 4)
      const [first, second] = created.machines as [SimMachine, SimMachine]
      second.crash()
      await run(created, 30_000)
      void first.node!.administration.leave('node2', false).catch(() => {})
      await until(created, 'it does not leave', () => stateOf(first, 'node2') === 'left')
      if (location !== second.address) second.moveTo(location)
      start(second, {})
      const { ended } = second.node!
      await until(created, 'it does not end', () => second.ended === 'left')
      assert.deepEqual(await ended, { kind: 'left', hadLeft: true })
    })

  it('is rejected if too few nodes would remain for the data, or if it is the last one', async () => {
    const created = await cluster(13, 3)
    const [first] = created.machines as [SimMachine]
    await rejects(created, first.node!.administration.leave('node2', false), { code: 'LEAVE_REFUSED' })
    await rejects(created, first.node!.administration.leave('node9', false), { code: 'UNKNOWN_NODE' })
    const alone = await cluster(13, 1)
    await rejects(alone, alone.machines[0]!.node!.administration.leave('node1', true), {
      code: 'LEAVE_REFUSED',
    })
  })
})

describe('the meta shard', () => {
  it('survives the loss of its leader', async () => {
    const created = await cluster(14, 3)
    const leads = (machine: SimMachine) => machine.node?.host.group(metaGroup)?.isLeader === true
    const old = created.machines.find(leads)!
    old.crash()
    const next = created.machines.find(machine => machine !== old)!
    const joiner = created.add()
    start(joiner, { seeds: [next.address] })
    await until(created, 'nobody comes in', () => joiner.node?.isServing() === true)
  })

  it('is not needed by shards that have a leader', async () => {
    const created = await cluster(15, 3, 1)
    const leader = created.machines.find(machine => machine.node?.host.group(0)?.isLeader)!
    for (const machine of created.machines) machine.node!.host.group(metaGroup)!.halt('for the test')
    await runAt(created, leader, call('SET', 'k', 'v'))
    assert.equal(text(await runAt(created, leader, call('GET', 'k'))), 'v')
  })
})

describe('a node whose clock is wrong', () => {
  it('remains the leader and stamps its writes with the cluster time', async () => {
    const created = await cluster(21, 3, 1)
    await until(created, 'settled', () => created.isSettled(3))
    const leader = () => created.machines.find(machine => machine.node?.host.group(0)?.isLeader)!
    const odd = leader()
    odd.setWall(365 * 86_400_000)
    await run(created, 20_000)
    assert.equal(leader(), odd)
    await runAt(created, odd, call('SET', 'k', 'v', 'EX', '60'))
    const stampedMs = odd.node!.host.group(0)!.logClockMs
    assert.ok(
      Math.abs(stampedMs - created.world.wallMs) < 1_000,
      `${stampedMs - created.world.wallMs} ms off`,
    )
  })
})

describe('a failed replica', () => {
  /** The IDs of `node`'s replicas of a group, according to its own cluster metadata. */
  const membersOn = (cluster: SimCluster, group: number, node: string) => {
    const record = cluster.machines[0]!.node?.controller.metadata?.shards.get(group)
    return [...(record?.voters ?? []), ...(record?.learners ?? [])]
      .filter(member => member.node === node)
      .map(member => member.replica)
  }
  /** Whether the cluster has settled with exactly one replica of the group on that node: a new, healthy voter. */
  const isReplaced = (cluster: SimCluster, group: number, machine: SimMachine, old: number) => {
    const [replica, ...others] = membersOn(cluster, group, machine.nodeId)
    const { host } = machine.node!
    return (
      cluster.isSettled(3) &&
      replica !== undefined &&
      replica !== old &&
      others.length === 0 &&
      !host.replicas.has(old) &&
      host.replica(replica)?.halted === null
    )
  }

  it('is replaced by another on its node, and its data is restored', async () => {
    const created = await cluster(31, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const [first, , third] = created.machines
    await runAt(created, first!, call('SET', 'k', 'v'))
    const old = third!.node!.host.group(0)!
    old.halt('for the test')
    await until(created, 'replaced', () => isReplaced(created, 0, third!, old.id))
    created.compareReplicas()
  })

  it('is replaced after a restart, too', async () => {
    const created = await cluster(32, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const third = created.machines[2]!
    const old = third.node!.host.group(1)!
    for (const machine of created.machines.slice(0, 2))
      created.network.disconnect(third.address, machine.address)
    old.halt('for the test')
    await run(created, 1_000)
    third.crash()
    created.network.heal()
    start(third, {})
    await until(created, 'replaced', () => third.node !== null && isReplaced(created, 1, third, old.id))
  })

  it('is replaced if it belongs to the meta shard, from which its node learns about the cluster', async () => {
    const created = await cluster(33, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const third = created.machines[2]!
    const old = third.node!.host.group(metaGroup)!
    old.halt('for the test')
    await until(created, 'replaced', () => isReplaced(created, metaGroup, third, old.id))
  })

  it('is replaced if it belongs to the meta shard and its node is starting', async () => {
    const created = await cluster(34, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const third = created.machines[2]!
    const old = third.node!.host.group(metaGroup)!
    for (const machine of created.machines.slice(0, 2))
      created.network.disconnect(third.address, machine.address)
    old.halt('for the test')
    await run(created, 1_000)
    third.crash()
    created.network.heal()
    start(third, {})
    await until(
      created,
      'replaced',
      () => third.node !== null && isReplaced(created, metaGroup, third, old.id),
    )
  })
})

describe('a node that lost its directory', () => {
  it('returns under its name once it has been removed, and gets all of its data back', async () => {
    const created = await cluster(35, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const [first, , third] = created.machines
    await runAt(created, first!, call('SET', 'k', 'v'))
    const back = withNewVolume(created, third!)
    await until(created, 'dead', () => first!.node!.status().nodes.some(node => node.state === 'dead'))
    await rejects(created, first!.node!.administration.replace('node1', 'node1'), { code: 'REPLACE_REFUSED' })
    await rejects(created, first!.node!.administration.replace('node9', 'node1'), { code: 'UNKNOWN_NODE' })
    const requested = first!.node!.administration.replace('node3', 'node3')
    let isGivenUp = false
    requested.then(() => {
      isGivenUp = true
    })
    await until(created, 'given up', () => isGivenUp)
    start(back, { seeds: [first!.address] })
    await until(created, 'it holds its share', () => back.node !== null && created.isSettled(3))
    created.compareReplicas()
    first!.crash()
    await until(created, 'the others go on', () => back.node?.isServing() === true)
    assert.equal(text(await runAt(created, back, call('GET', 'k'))), 'v')
  })
})

describe('a node that is dead for longer than node_down_after', () => {
  it('loses its replicas to a spare node, and is readmitted when it returns', async () => {
    const cluster = new SimCluster(36, { shardCount: 8, nodeDownAfterMs: 60_000 })
    assert.ok(await cluster.boot(4), JSON.stringify(cluster.describe()))
    const [first, , third] = cluster.machines
    const held = () =>
      first!.node!.status().nodes.find(node => node.nodeId === third!.nodeId)?.replicas ?? Number.NaN
    await until(cluster, 'it holds its share', () => cluster.isSettled(4) && held() === 6)
    third!.crash()
    await run(cluster, 50_000)
    assert.equal(held(), 6)
    await until(cluster, 'the others take over', () => held() === 0)
    start(third!, {})
    await until(
      cluster,
      'it takes its share again',
      () => third!.node !== null && held() === 6 && cluster.isSettled(4),
    )
    cluster.compareReplicas()
  })
})

describe('the replicas of a shard', () => {
  async function verified(cluster: SimCluster, at: SimMachine, shard: number) {
    let result: Awaited<ReturnType<NonNullable<SimMachine['node']>['administration']['verify']>> | undefined
    // The call fails during a leadership transfer, so it is retried.
    const call = () =>
      at.node!.administration.verify(shard).then(
        found => {
          result = found
        },
        () => cluster.world.at(100, call),
      )
    void call()
    await until(cluster, 'verified', () => result !== undefined)
    return result!
  }

  it('are found equal through any node, including those of the meta shard', async () => {
    const created = await cluster(37, 3)
    await until(created, 'settled', () => created.isSettled(3))
    await runAt(created, created.machines[0]!, call('SET', 'k', 'v'))
    for (const machine of created.machines)
      for (const shard of [0, 1, metaGroup]) {
        const { verdict, replicas } = await verified(created, machine, shard)
        assert.equal(verdict, 'equal')
        assert.equal(replicas.length, 3)
      }
    assert.equal(text(await runAt(created, created.machines[1]!, call('GET', 'k'))), 'v')
  })

  it('are found to differ, and the divergent one is rebuilt', async () => {
    const created = await cluster(38, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const odd = created.machines.find(machine => !machine.node!.host.group(0)!.isLeader)!
    const old = odd.node!.host.group(0)!
    old.state.put('z of no entry', new Uint8Array([1]))
    const { verdict, replicas } = await verified(created, created.machines[0]!, 0)
    assert.equal(verdict, 'differs')
    assert.deepEqual(
      replicas.filter(each => each.state === 'odd').map(each => [each.node, each.replica]),
      [[odd.nodeId, old.id]],
    )
    await until(created, 'rebuilt', () => created.isSettled(3) && !odd.node!.host.replicas.has(old.id))
    created.compareReplicas()
    assert.equal((await verified(created, odd, 0)).verdict, 'equal')
  })

  it('are compared without those on unreachable nodes, which are reported at once', async () => {
    const created = await cluster(41, 3)
    await until(created, 'settled', () => created.isSettled(3))
    const [requested, , gone] = created.machines
    gone!.crash()
    // Checks both before and after the node is declared dead.
    for (const waitMs of [1_000, 20_000]) {
      await run(created, waitMs)
      const sinceMs = created.world.nowMs
      const { verdict, replicas } = await verified(created, requested!, 0)
      assert.equal(verdict, 'incomplete')
      assert.deepEqual(
        replicas.filter(each => each.state !== 'equal').map(each => [each.node, each.state]),
        [[gone!.nodeId, 'silent']],
      )
      assert.ok(created.world.nowMs - sinceMs < 10_000)
    }
  })

  it('are compared automatically, one shard at a time', async () => {
    const cluster = new SimCluster(39, { shardCount: 4, verifyIntervalMs: 60_000 })
    assert.ok(await cluster.boot(3), JSON.stringify(cluster.describe()))
    await until(cluster, 'settled', () => cluster.isSettled(3))
    const odd = cluster.machines.find(machine => !machine.node!.host.group(2)!.isLeader)!
    const old = odd.node!.host.group(2)!
    old.state.put('z of no entry', new Uint8Array([1]))
    await until(
      cluster,
      'rebuilt',
      () => cluster.isSettled(3) && !odd.node!.host.replicas.has(old.id),
      300_000,
    )
  })

  it('are not compared if the node knows no leader or the shard does not exist', async () => {
    const created = await cluster(40, 3)
    await assert.rejects(created.machines[0]!.node!.administration.verify(77), { code: 'INVALID_ARGUMENT' })
  })
})
