/**
 * Regression scenarios for bugs that campaigns found. Seeds cannot serve, because every added draw changes their runs.
 */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { RoundhouseError } from '../../src/base/errors.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { ClusterBarrier } from '../../src/cluster/node/backup/ports.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { thisRelease } from '../../src/core/commands/machine/release.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { nextCommand, nextRelease } from './releases.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'
import type { World } from './world.ts'

describe('a rolling upgrade', () => {
  const write = (machine: SimMachine) =>
    execute(machine.node!, plainCall(nextCommand, [fromUtf8('n')], 2_000)).then(
      () => null,
      (error: RoundhouseError) => error,
    )
  /** Runs simulated time until the call settles. */
  async function outcome<T>(world: World, call: Promise<T>): Promise<T> {
    let result: { readonly value: T } | null = null
    void call.then(value => {
      result = { value }
    })
    assert.ok(await world.run(world.nowMs + 10_000, () => result !== null), 'no answer')
    return (result as unknown as { readonly value: T }).value
  }

  it('stays reversible under feature_level_max until the last node drops it', async () => {
    const cluster = new SimCluster(8, { isWatched: true })
    const { world, machines, invariants } = cluster
    assert.ok(await cluster.boot(3))
    const [now, next] = [thisRelease.level, nextRelease.level]
    const restart = async (machine: SimMachine, release = nextRelease, levelMax = next) => {
      machine.crash()
      machine.release = release
      machine.featureLevelMax = levelMax
      void machine.start({ seeds: machines.map(({ address }) => address) })
      const isBack = () => machine.node?.isServing() === true && cluster.isSettled(machines.length)
      assert.ok(await world.run(world.nowMs + 60_000, isBack), `${machine.nodeId} does not come back`)
      await world.run(world.nowMs + 3_000)
    }
    const [first, second, third] = machines as [SimMachine, SimMachine, SimMachine]
    const shown = () => second.node!.status().nodes.map(({ level, releaseLevel }) => [level, releaseLevel])
    for (const machine of machines) await restart(machine, nextRelease, now)
    assert.deepEqual(shown(), Array(3).fill([now, next]))
    assert.equal((await outcome(world, write(third)))?.code, 'LEVEL_TOO_LOW')
    await restart(first, thisRelease)
    assert.deepEqual(shown()[0], [now, undefined])

    await restart(first)
    await restart(second)
    assert.equal(cluster.level, now)
    await restart(third)
    assert.equal(await outcome(world, write(third)), null)

    // A hold that comes too late locks out neither a member nor a new node.
    await restart(first, nextRelease, now)
    await restart(cluster.add(), nextRelease, now)
    assert.deepEqual(shown(), Array(4).fill([next, undefined]))
    assert.deepEqual([...cluster.violations, ...invariants!.violations], [])
  })

  it('allows the new command once the last node is upgraded, and then admits no older node', async () => {
    const cluster = new SimCluster(7, { isWatched: true })
    const { world, machines, invariants } = cluster
    assert.ok(await cluster.boot(3))
    const upgrade = async (machine: SimMachine) => {
      machine.crash()
      machine.release = nextRelease
      void machine.start()
      const isBack = () => machine.node?.isServing() === true && cluster.isSettled(3)
      assert.ok(await world.run(world.nowMs + 30_000, isBack), `${machine.nodeId} does not come back`)
      await world.run(world.nowMs + 3_000)
    }
    const [now, next] = [thisRelease.level, nextRelease.level]
    const [first, second, third] = machines as [SimMachine, SimMachine, SimMachine]
    await upgrade(second)
    await upgrade(third)
    const early = await outcome(world, write(third))
    assert.ok(
      String(early?.message).includes(
        `feature level ${next}, but this cluster is at ${now}: upgrade node1 (${now})`,
      ),
      early?.message,
    )
    await upgrade(first)
    assert.equal(await outcome(world, write(third)), null)
    assert.deepEqual([cluster.level, second.node?.status().level], [next, next])

    // A joining node is rejected at once, and a downgraded member when it learns the cluster's level.
    const ended = async (machine: SimMachine) => {
      let reason: string | null = null
      machine.start({ seeds: [second.address] }).catch((error: Error) => {
        reason = error.message
      })
      const isOver = () => (reason ?? machine.ended) !== null
      assert.ok(await world.run(world.nowMs + 20_000, isOver), `${machine.nodeId} runs`)
      return reason ?? machine.ended!
    }
    const joiner = cluster.add()
    const isTooOld = `supports feature level ${now}, but this cluster is at ${next}`
    assert.ok((await ended(joiner)).includes(`the release of node node4 ${isTooOld}`))
    joiner.crash()
    first.crash()
    first.release = thisRelease
    first.mayMisread = true
    assert.ok((await ended(first)).includes(`the release of node node1 supports feature level ${now}`))
    first.crash()
    first.release = nextRelease
    void first.start()
    assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(3)), 'not settled')
    assert.deepEqual([...cluster.violations, ...invariants!.violations], [])
  })
})

describe('a stream that keeps the last record of each key', () => {
  it('is compacted automatically, rejects records without a key, and stops when compaction is turned off', async () => {
    const cluster = new SimCluster(5, { isWatched: true, shardCount: 2 })
    const { world, machines } = cluster
    const settled = async <T>(call: Promise<T>): Promise<PromiseSettledResult<T>> => {
      const results: PromiseSettledResult<T>[] = []
      void Promise.allSettled([call]).then(([result]) => results.push(result))
      assert.ok(await world.run(world.nowMs + 10_000, () => results.length > 0), 'no answer')
      return results[0]!
    }
    const done = async <T>(call: Promise<T>): Promise<T> => {
      const result = await settled(call)
      assert.ok(result.status === 'fulfilled', String((result as PromiseRejectedResult).reason))
      return result.value
    }
    assert.ok(await cluster.boot(3))
    await world.run(world.nowMs + 5_000)
    const { streams } = machines[0]!.node!
    const retained = { partitions: 1, retentionMs: null, retentionBytes: null, ifMissing: false }
    await done(streams.create({ name: 'prices', ...retained, compactAfterMs: 60_000 }))
    const produce = (key: string | null, value: string) => {
      const record = {
        value: fromUtf8(value),
        key: key === null ? null : fromUtf8(key),
        headers: [],
        type: 0,
      }
      return streams.produce({
        stream: 'prices',
        partition: 0,
        session: null,
        records: [record],
        timeoutMs: 5_000,
      })
    }
    for (const [key, value] of ['a1', 'b1', 'a2', 'b2', 'c1']) await done(produce(key!, value!))
    assert.equal((await settled(produce(null, 'x'))).status, 'rejected')
    const location = await done(streams.find('prices', 0))
    const read = async () => {
      const options = { bytesMax: 10_000, isLinearizable: true, timeoutMs: 5_000 }
      const { offsets, stored: records } = await done(streams.read(location, 0, options))
      return records.views().map((_, i) => offsets?.[i] ?? i)
    }
    await world.run(world.nowMs + 30_000)
    assert.deepEqual(await read(), [0, 1, 2, 3, 4])
    await world.run(world.nowMs + 45_000)
    assert.deepEqual(await read(), [2, 3, 4])

    // The leader has confirmed the settings, and is slow to propose its step.
    const leader = machines.find(({ node }) => node!.host.group(location.shard)?.isLeader)!.node!
    const submit = leader.router.submit.bind(leader.router)
    const held: (() => Promise<unknown>)[] = []
    let isReachable = true
    leader.router.submit = (call, receiver) => {
      if (!isReachable) throw new RoundhouseError('NO_LEADER', { shard: location.shard, waitedMs: 1 })
      if (call.command !== 'STREAM.COMPACT.CHECKED') return submit(call, receiver)
      held.push(() => execute({ submit }, call))
    }
    await done(streams.change('prices', { compactAfterMs: 1_000 }))
    await done(produce('a', '3'))
    assert.ok(await world.run(world.nowMs + 20_000, () => held.length > 0))
    // The first attempt fails after the catalog has the change, so only its retry reaches the shard.
    isReachable = false
    await assert.rejects(done(leader.streams.change('prices', { compactAfterMs: null })), /repeat the change/)
    isReachable = true
    await done(streams.change('prices', { compactAfterMs: null }))
    await assert.rejects(done(held[0]!()), /was changed/)
    assert.ok((await read()).includes(2), 'the superseded record stays')
    cluster.census()
    assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
  })
})

describe('a barrier across all shards', () => {
  it('includes no write without those acknowledged before it started, and delays none for long', async () => {
    const cluster = new SimCluster(9, { isWatched: true, shardCount: 4 })
    const { world, machines } = cluster
    assert.ok(await cluster.boot(3))
    await world.run(world.nowMs + 5_000)
    const written: { readonly shard: number; readonly revision: number }[] = []
    let isWriting = true
    let longestMs = 0
    const writing = (async () => {
      for (let i = 0; isWriting; i++) {
        const startedMs = world.nowMs
        const node = machines[i % 3]!.node!
        const key = fromUtf8(`k${i}`)
        const { revision } = await execute(node, plainCall('SET', [key, key], 5_000))
        longestMs = Math.max(longestMs, world.nowMs - startedMs)
        written.push({ shard: shardOfSlot(slotOf(key), 4), revision })
      }
    })()
    const results: ClusterBarrier[] = []
    await world.run(world.nowMs + 500)
    const { copies } = machines[1]!.node!
    void copies.takeBarrier().then(found => results.push(found))
    assert.ok(await world.run(world.nowMs + 10_000, () => results.length > 0), 'no cut')
    const { shards, heldMs } = results[0]!
    const created: number[] = []
    for (const [shard, truncated] of shards.entries())
      void copies.create(shard, truncated).then(copy => {
        created[shard] = copy.index
      })
    assert.ok(await world.run(world.nowMs + 10_000, () => created.filter(Boolean).length === 4), 'no copies')
    assert.deepEqual(
      created,
      shards.map(({ index }) => index),
    )
    isWriting = false
    await world.run(world.nowMs + 2_000)
    await writing
    const isIn = written.map(({ shard, revision }) => revision < shards[shard]!.index)
    const first = isIn.indexOf(false)
    assert.ok(first > 0 && !isIn.includes(true, first), 'a later write is in it, and an earlier one is not')
    assert.ok(heldMs < 1_000 && longestMs < 2_000, `held for ${heldMs} ms, a write took ${longestMs} ms`)
    assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
  })
})

describe('a cluster whose clocks all step and revert after a minute', () => {
  const hourMs = 3_600_000
  for (const [nodes, offMs] of [
    [3, 2 * hourMs],
    [3, 2 * 365 * 24 * hourMs],
    [3, -2 * hourMs],
  ] as const)
    it(`keeps keys with an hour to live and accepts writes: ${nodes} nodes, ${offMs / hourMs} h`, async () => {
      const cluster = new SimCluster(11, { isWatched: true, shardCount: 2 })
      const { world, machines, clockSteps } = cluster
      clockSteps.isRemembered = true
      const done = async <T>(call: Promise<T>): Promise<T> => {
        const results: T[] = []
        void call.then(value => results.push(value))
        assert.ok(await world.run(world.nowMs + 10_000, () => results.length > 0), 'no answer')
        return results[0]!
      }
      const set = (offsetMs: number) => {
        clockSteps.set(offsetMs, world.nowMs)
        for (const machine of machines) machine.setWall(offsetMs)
      }
      assert.ok(await cluster.boot(nodes))
      await world.run(world.nowMs + 5_000)
      const first = () => machines[0]!.node!
      const run = (command: string, ...args: string[]) =>
        done(execute(first(), plainCall(command, args.map(fromUtf8), 5_000)))
      await run('SET', 'k', 'v', 'EX', '3600')
      const retained = { partitions: 1, retentionMs: hourMs, retentionBytes: null, ifMissing: false }
      await done(first().streams.create({ name: 's', ...retained }))
      const records = [{ value: fromUtf8('v'), key: null, headers: [], type: 0 }]
      await done(
        first().streams.produce({ stream: 's', partition: 0, session: null, records, timeoutMs: 5_000 }),
      )
      set(offMs)
      await world.run(world.nowMs + 20_000)
      for (const machine of machines) {
        machine.crash()
        void machine.start()
        assert.ok(await world.run(world.nowMs + 30_000, () => cluster.isSettled(nodes)), 'not settled')
      }
      await world.run(world.nowMs + 20_000)
      set(0)
      await world.run(world.nowMs + 20_000)
      assert.deepEqual((await run('EXISTS', 'k')).reply, { kind: 'count', count: 1 })
      const location = await done(first().streams.find('s', 0))
      assert.deepEqual(await done(first().streams.rangeOf(location)), {
        start: 0,
        visibleEnd: 1,
        stable: 1,
        end: 1,
      })
      // The session belongs to a client whose clock was always correct.
      const id = new Uint8Array(16)
      new DataView(id.buffer).setBigUint64(0, BigInt(Math.floor(world.wallMs)) << 16n)
      const session = { id, sequence: 1, ackedBelow: 0 }
      await done(execute(first(), { ...plainCall('SET', ['k', 'w'].map(fromUtf8), 5_000), session }))
      cluster.census()
      assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
    })
})

describe('a simulated cluster', () => {
  for (const seed of [3, 8, 12])
    it(`never recreates a destroyed replica from stale cluster metadata (seed ${seed})`, async () => {
      const cluster = new SimCluster(seed, { shardCount: 4, isWatched: true })
      const { world, network } = cluster
      const invariants = cluster.invariants!
      const first = cluster.add()
      void first.start({ isBootstrap: true })
      for (let i = 0; i < 4; i++) void cluster.add().start({ seeds: [first.address] })
      // This node created a shard. Recreated from its initial state, it would be the only voter of an empty shard.
      const firstNode = () =>
        [...invariants.ledgers.values()].find(
          ({ node, isRemoved, group }) => node === first.nodeId && isRemoved && group !== null,
        )
      assert.ok(await world.run(60_000, () => firstNode() !== undefined), 'no replica moved')
      const { id } = firstNode()!
      first.crash()
      network.isolate(first.address)
      await world.run(world.nowMs + 1_000)
      void first.start()
      await world.run(world.nowMs + 10_000, () => first.node?.host.replicas.has(id) === true)
      assert.equal(first.node?.host.replicas.has(id), false)
      network.heal()
      assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(5)), 'not settled')
      assert.deepEqual([...cluster.violations, ...invariants.violations], [])
    })

  it('abandons the operations for a node that leaves before it has finished joining', async () => {
    const cluster = new SimCluster(189, { isWatched: true })
    const { world, network } = cluster
    assert.ok(await cluster.boot(3))
    const [first] = cluster.machines
    const joiner = cluster.add()
    void joiner.start({ seeds: [first!.address] }).catch(() => {})
    const isNamed = () =>
      first!
        .node!.controller.metadata!.shards.get(metaGroup)!
        .operation?.learners.some(member => member.node === joiner.nodeId)
    assert.ok(await world.run(world.nowMs + 10_000, () => isNamed() === true), 'it was not registered')
    network.isolate(joiner.address)
    let hasLeft = false
    void first!.node!.administration.leave(joiner.nodeId, false).then(() => {
      hasLeft = true
    })
    assert.ok(await world.run(world.nowMs + 10_000, () => hasLeft), 'it could not be let go')
    const isClosed = () => first!.node!.controller.metadata!.shards.get(metaGroup)!.operation === null
    assert.ok(await world.run(world.nowMs + 30_000, isClosed), 'the operation stays open')
    assert.ok(await world.run(world.nowMs + 30_000, () => cluster.isSettled(3)), 'not settled')
    assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
  })

  it('finds a node that returns at another address, whether or not it votes in the meta shard', async () => {
    for (const isLearner of [false, true]) {
      const cluster = new SimCluster(5, { shardCount: 2, isWatched: true })
      const { world, machines } = cluster
      assert.ok(await cluster.boot(6))
      const replicaOf = ({ node }: SimMachine) => node!.host.group(metaGroup)!
      const learns = (machine: SimMachine) => {
        const { configuration, id } = replicaOf(machine)
        return configuration.confState.learners.includes(id)
      }
      const mover = machines.find(each => learns(each) === isLearner && !replicaOf(each).isLeader)!
      mover.crash()
      await world.run(world.nowMs + 8_000)
      mover.moveTo(`${mover.nodeId}:2`)
      void mover.start()
      const isKnown = () =>
        machines.every(
          ({ node }) =>
            node?.nodes.addressOf(mover.nodeId) === mover.address || node?.nodeId === mover.nodeId,
        )
      assert.ok(
        await world.run(world.nowMs + 30_000, isKnown),
        `isLearner ${isLearner}: it is looked for where it was`,
      )
      assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(6)), 'not settled')
      assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
    }
  })

  it('neither counts a former member, nor looks for a missing one at its address', async () => {
    const cluster = new SimCluster(5, { shardCount: 2 })
    const { world, machines, network } = cluster
    assert.ok(await cluster.boot(4))
    const [first, , missing, former] = machines
    void first!.node!.administration.leave(former!.nodeId, false)
    assert.ok(await world.run(world.nowMs + 60_000, () => former!.node === null), 'it does not leave')
    assert.ok(await world.run(world.nowMs + 30_000, () => cluster.isSettled(3)), 'not settled')
    assert.equal(first!.node!.detector.view.size, 3)
    await world.run(world.nowMs + 5_000)

    const contacted = new Set<string>()
    const at = network.at.bind(network)
    network.at = address => {
      contacted.add(address)
      return at(address)
    }
    missing!.crash()
    await world.run(world.nowMs + 20_000)
    assert.deepEqual([contacted.has(missing!.address), contacted.has(former!.address)], [true, false])
  })

  for (const stays of [0, 1])
    it(`recovers when ${stays === 0 ? 'all nodes' : 'two of three nodes'} return at other addresses`, async () => {
      const cluster = new SimCluster(11, { shardCount: 2, isWatched: true })
      const { world, machines } = cluster
      assert.ok(await cluster.boot(3))
      const movers = machines.slice(stays)
      for (const machine of machines) machine.crash()
      for (const mover of movers) mover.moveTo(`${mover.nodeId}:2`)
      const seeds = machines.map(each => each.address)
      for (const machine of machines) void machine.start({ seeds })
      const leads = (group: number) => machines.some(({ node }) => node?.host.group(group)?.isLeader === true)
      const isUp = () => [metaGroup, 0, 1].every(leads)
      assert.ok(await world.run(world.nowMs + 6_000, isUp), 'they do not find each other')
      assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(3)), 'not settled')
      assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
    })

  it('declares a node dead even if another node responds at its address', async () => {
    const cluster = new SimCluster(5, { shardCount: 1 })
    const { world } = cluster
    assert.ok(await cluster.boot(3))
    const [first, second, gone] = cluster.machines
    const { address } = gone!
    gone!.crash()
    second!.crash()
    second!.moveTo(address)
    void second!.start()
    const isDead = () => first!.node!.detector.view.member(gone!.nodeId)?.state === 'dead'
    assert.ok(
      await world.run(world.nowMs + 60_000, isDead),
      first!.node!.detector.view.member(gone!.nodeId)?.state,
    )
  })

  it('reunites after one node was away while another joined and became the leader', async () => {
    const cluster = new SimCluster(654, { isWatched: true })
    const { world } = cluster
    assert.ok(await cluster.boot(4))
    const [first, , away] = cluster.machines
    away!.crash()
    const fifth = cluster.add()
    void fifth.start({ seeds: [first!.address] })
    const leads = ({ node }: SimMachine) => node?.host.group(metaGroup)?.isLeader === true
    for (let tries = 0; tries < 60 && !leads(fifth); tries++) {
      await world.run(world.nowMs + 1_000)
      cluster.machines.find(leads)?.node?.controller.transfer(metaGroup, fifth.nodeId)
    }
    assert.ok(leads(fifth), 'the new one does not lead')
    void away!.start()
    const hasReceived = () =>
      away!.node!.controller.metadata?.nodes.some(({ nodeId }) => nodeId === fifth.nodeId) === true
    assert.ok(await world.run(world.nowMs + 20_000, hasReceived), 'it never hears of the new one')
    assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(5)), 'not settled')
    assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
  })

  it('replaces a node’s meta shard replica that is found corrupt before the cluster metadata was read', async () => {
    const cluster = new SimCluster(265, {
      isWatched: true,
      hostLimits: { entriesBetweenCheckpointsMax: 1, activeSharesMax: 1 },
    })
    const { world, invariants } = cluster
    assert.ok(await cluster.boot(3))
    const third = cluster.machines[2]!
    const meta = () => third.node?.host.group(metaGroup)
    await world.run(world.nowMs + 2_000)
    const broken = meta()!.id
    assert.ok(await world.run(world.nowMs + 5_000, () => (meta()!.state.checkpointed?.index ?? 0) > 1))
    third.crash()
    third.corruptRows(broken)
    void third.start().catch(() => {})
    assert.ok(await world.run(world.nowMs + 30_000, () => third.node!.isServing()), 'it never serves again')
    assert.notEqual(meta()?.id, broken)
    assert.ok(await world.run(world.nowMs + 60_000, () => cluster.isSettled(3)), 'not settled')
    assert.deepEqual([...cluster.violations, ...invariants!.violations], [])
  })
})

describe('a node that has lost its directory', () => {
  it('is declared dead even though an empty process responds under its name', async () => {
    const cluster = new SimCluster(7)
    assert.ok(await cluster.boot(3))
    const [first, second] = cluster.machines as [SimMachine, SimMachine]
    second.wipe()
    void second.start({ seeds: ['nowhere:1'] })
    await cluster.world.run(cluster.world.nowMs + 20_000)
    assert.equal(first.node?.status().nodes.find(each => each.nodeId === second.nodeId)?.state, 'dead')
  })
})
