import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sleep } from '../../../src/base/lib/clock.ts'
import { Watches } from '../../../src/cluster/node/watch/watches.ts'
import { childLimits } from '../../../src/cluster/shard/doubling/children.ts'
import type { ChangeRing } from '../../../src/core/keyspace/watch/changes.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import type { DiskOperation } from '../../support/sim-disk.ts'
import { call, deadMs, finish, replicaOf, settleMs, wait } from '../by-hand.ts'
import { callOf, send } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { doubleShards, hasShards, requestShards } from './double-shards.ts'

const keys = Array.from({ length: 1_000 }, (_, i) => `key:${i}`)

async function boot(shardCount = 1, settings: Partial<SimCluster['settings']> = {}) {
  const cluster = new SimCluster(1, { shardCount, isWatched: false, ...settings })
  assert.ok(await cluster.boot(3))
  await wait(cluster, 1_000)
  const leader = cluster.machines.find(each => replicaOf(each)!.isLeader)!
  const followers = cluster.machines.filter(each => each !== leader) as [SimMachine, SimMachine]
  await call(cluster, leader, 'MSET', ...keys.flatMap(key => [key, 'value']))
  return { cluster, leader, followers, node: leader.node!, parent: replicaOf(leader)! }
}

const shardsAt = ({ node }: SimMachine) => [...node!.host.all()].filter(({ group }) => group !== metaGroup)

/** Calls `observe` in each increment that copies from the ring's replica, with whether the ring is divided. */
function afterIncrements(ring: ChangeRing, observe: (isThrough: boolean) => void): void {
  const divide = ring.divide.bind(ring)
  ring.divide = (...args) => {
    const step = divide(...args)
    return (...counts) => {
      const isThrough = step(...counts)
      observe(isThrough)
      return isThrough
    }
  }
}

describe('the pause of a doubling', () => {
  it('ends although the last write to a shard exceeds the memory of its history', async () => {
    const { cluster, leader } = await boot(64)
    await wait(cluster, Watches.fitMs)
    const value = 'v'.repeat(60_000)
    const pairs = keys.slice(0, 40).flatMap(key => [`{tag}${key}`, value])
    assert.equal(await call(cluster, leader, 'MSET', ...pairs), 'true')
    await doubleShards(cluster)
    assert.equal(await call(cluster, leader, 'INCR', '{tag}count'), '1')
  })

  it('meets no checkpoint that became due while another node waited for its own', async () => {
    const { cluster, leader, followers, node, parent } = await boot(1, {
      hostLimits: { checkpointAgeMsMax: 1_000 },
    })
    const [slow] = followers
    const { callPause } = slow.node!
    const prepare = callPause.prepare.bind(callPause)
    let before: number | undefined
    callPause.prepare = async () => {
      await new Promise<void>(resolve => slow.clock.after(500, resolve))
      before = parent.checkpointedAtMs
      send(leader, callOf('SET', 'key', 'value'))
      await new Promise<void>(resolve => slow.clock.after(4_000, resolve))
      return await prepare()
    }
    await requestShards(cluster, 2)
    assert.ok(await wait(cluster, settleMs, () => node.controller.metadata!.lastHold !== undefined))
    assert.equal(parent.checkpointedAtMs, before)
  })

  it('divides no change that preceded it', async () => {
    const { cluster, leader, node, parent } = await boot()
    const phases: unknown[] = []
    const divide = parent.changes.divide.bind(parent.changes)
    parent.changes.divide = (halves, halfOf) =>
      divide(halves, (...change) => {
        phases.push(node.controller.metadata!.doubling?.phase)
        return halfOf(...change)
      })
    await doubleShards(cluster)
    assert.deepEqual([phases.length, new Set(phases)], [keys.length, new Set(['preparing'])])
    const [low, high] = shardsAt(leader).map(({ changes }) => changes.size)
    assert.equal(low! + high!, keys.length)
  })

  it('creates, links and syncs no file of a stream that was written before it', async t => {
    const { cluster, leader, node } = await boot(2)
    const records = [{ key: null, value: Uint8Array.of(1), headers: [], type: 0 }]
    const write = async (name: string) => {
      const limits = { retentionMs: null, retentionBytes: null }
      await node.streams.create({ name, partitions: 20, ifMissing: false, ...limits })
      for (let partition = 0; partition < 20; partition++)
        await node.streams.produce({ stream: name, partition, records, session: null, timeoutMs: 5_000 })
    }
    await finish(cluster, write('before the preparation'))
    const prepare = node.callPause.prepare.bind(node.callPause)
    let writing: Promise<void> | undefined
    node.callPause.prepare = async () => {
      writing ??= write('after the children were filled')
      await writing
      // The followers learn of the last commit.
      await sleep(leader.clock, 500)
      return await prepare()
    }
    const inPause: string[] = []
    const check = leader.disk.check.bind(leader.disk)
    t.mock.method(leader.disk, 'check', (operation: DiskOperation, path: string) => {
      if (node.clientHold.isOn && /^streams\/\d+\/\d+\//.test(path)) inPause.push(`${operation} ${path}`)
      check(operation, path)
    })
    await doubleShards(cluster)
    assert.deepEqual(inPause, [])
    assert.ok(shardsAt(leader).every(({ state }) => state.recordBytes > 0))
  })

  it('starts after a checkpoint in progress', async () => {
    const { cluster, leader, node, parent } = await boot()
    const checkpoint = parent.state.checkpoint.bind(parent.state)
    let holds: number | undefined = -1
    parent.state.checkpoint = async meta => {
      await checkpoint(meta)
      await new Promise<void>(resolve => leader.clock.after(2_000, resolve))
      if (holds === -1) holds = node.controller.metadata!.lastHold
    }
    void node.host.checkpointer.checkpoint(parent)
    await doubleShards(cluster)
    await wait(cluster, 2_000)
    assert.equal(holds, undefined)
  })

  it('takes one campaign per child, although the only other voter starts its children later', async () => {
    const { cluster, leader, followers, parent } = await boot()
    const [late, down] = followers
    down.crash()
    await wait(cluster, deadMs)
    const { replicas } = late.node!.host
    const start = replicas.start.bind(replicas)
    replicas.start = async (...args) => {
      await new Promise<void>(resolve => late.clock.after(50, resolve))
      return await start(...args)
    }
    await requestShards(cluster, 2)
    const haveStarted = () => shardsAt(late).length === 2
    assert.ok(await wait(cluster, settleMs, haveStarted))
    // No election timer can expire in these ticks.
    const { host, options } = leader.node!
    const lastTick = host.ticks + options.raft.electionTicks / 2
    const haveLeaders = () => shardsAt(late).every(each => each.leaderNode === leader.nodeId)
    await wait(cluster, settleMs, () => haveLeaders() || host.ticks >= lastTick)
    assert.ok(haveLeaders())
    for (const { raft } of shardsAt(leader)) assert.equal(raft.term, parent.raft.term + 1)
  })

  it('is over before the parents are destroyed, one at a time', async () => {
    const { cluster, node } = await boot(4)
    const destroy = node.host.destroy.bind(node.host)
    const seen: unknown[] = []
    let running = 0
    node.host.destroy = id => {
      seen.push([running++, node.splits.isSwitching])
      return destroy(id).finally(() => running--)
    }
    await doubleShards(cluster)
    assert.deepEqual(seen, new Array(4).fill([0, false]))
  })
})

describe('the preparation of a doubling', () => {
  it('catches up with writers that change a few keys faster than an increment usually copies', async () => {
    const { cluster, parent } = await boot()
    const change = { key: 'hot', kind: 'set', type: 'string', timeMs: 0, value: null } as const
    let [number, increments, hasCaughtUp] = [keys.length, 0, false]
    const write = () =>
      parent.changes.append(
        Array.from({ length: 2 * childLimits.stepChanges }, () => ({
          ...change,
          index: parent.revision,
          number: number++,
        })),
      )
    write()
    afterIncrements(parent.changes, isThrough => {
      if (++increments > 10) return
      hasCaughtUp ||= isThrough
      if (!hasCaughtUp) write()
    })
    await doubleShards(cluster)
    assert.ok(hasCaughtUp)
  })

  it('starts with a small share of the time beside clients, which then rises', async () => {
    const { cluster, leader, node, parent } = await boot()
    Object.defineProperties(node.pace, { yieldsToClients: { value: true }, shareOf: { value: () => 1 } })
    const now = leader.clock.now.bind(leader.clock)
    const startsMs: number[] = []
    const incrementMs = 20
    leader.clock.now = () => now() + incrementMs * startsMs.length
    afterIncrements(parent.changes, () => startsMs.length < 3 && startsMs.push(now()))
    await doubleShards(cluster)
    const [first, second] = [startsMs[1]! - startsMs[0]!, startsMs[2]! - startsMs[1]!]
    assert.ok(
      first > 7 * incrementMs && second < first - incrementMs / 2,
      `rests of ${first} and ${second} ms`,
    )
  })

  it('makes few attempts and says what it waits for while the meta shard rejects every hold', async t => {
    const { cluster, node } = await boot()
    const postpone = t.mock.method(node.host.checkpointer, 'postpone')
    let isRejecting = true
    for (const machine of cluster.machines) {
      const { controller } = machine.node!
      const execute = controller.execute.bind(controller)
      // A hold under another count is rejected, as one is that a fence rules out.
      controller.execute = (command, request, ...rest) =>
        execute(
          command,
          isRejecting && command === 'META.DOUBLING.HOLD' ? { doublings: 9 } : request,
          ...rest,
        )
    }
    await requestShards(cluster, 2)
    await wait(cluster, 10_000)
    assert.ok(postpone.mock.callCount() <= 4, `${postpone.mock.callCount()} attempts`)
    assert.equal(node.controller.metadata!.doubling!.waitsFor, 'the meta shard to accept a pause')
    isRejecting = false
    assert.ok(await wait(cluster, 2 * settleMs, () => hasShards(cluster, 2)))
  })

  it('has the rows of each increment loaded while the parent is cold', async () => {
    const { cluster, parent } = await boot(1, { coldStore: { loadMs: 1, pages: 100 } })
    const { state } = parent
    const probe = state.probe.bind(state)
    const starts = new Set<string>()
    state.isCold = () => true
    state.probe = () => {
      const rows = probe()!
      const expect = rows.expect.bind(rows)
      rows.expect = (from, ...rest) => {
        starts.add(from)
        expect(from, ...rest)
      }
      return rows
    }
    await doubleShards(cluster)
    assert.ok(starts.size >= keys.length / childLimits.stepRows, `${starts.size} loads`)
  })
})
