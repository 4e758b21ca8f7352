/** Watches, blocking pops and subscriptions on the leader, on the followers and on a node without a replica of their shard. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { RoundhouseError } from '../../src/base/errors.ts'
import { fromLatin1 } from '../../src/base/lib/bytes.ts'
import { sleep } from '../../src/base/lib/clock.ts'
import { execute } from '../../src/cluster/node/ports.ts'
import { changeLimits } from '../../src/core/keyspace/watch/changes.ts'
import { boot, call, finish, replicaOf, wait } from './by-hand.ts'
import { callOf, send } from './scripted-calls.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

async function start() {
  const cluster = await boot(4, 3)
  const { machines } = cluster
  const roles = () => ({
    leader: machines.find(each => replicaOf(each)?.isLeader === true)!,
    follower: machines.find(each => replicaOf(each)?.isLeader === false)!,
    outsider: machines.find(each => replicaOf(each) === undefined)!,
  })
  // Replicas and leaders have stopped moving by then.
  await wait(cluster, 10_000)
  return { cluster, ...roles() }
}

/** Watches all keys. Each batch takes the node `sendMs` to send. */
async function listen(cluster: SimCluster, { node }: SimMachine, sendMs = 0) {
  const options = { key: null, prefix: fromLatin1(''), from: null, isBlocked: () => false }
  const watch = await finish(cluster, node!.watches.open(options))
  const seen = { keys: [] as string[], error: null as string | null }
  const read = async () => {
    for (;;) {
      const update = await watch.next(1_024, 60_000)
      if (update.kind === 'changes') seen.keys.push(...update.changes.map(({ key }) => key))
      await sleep(node!.options.clock, sendMs)
    }
  }
  void read().catch(({ code }) => {
    seen.error = code
    watch.close()
  })
  await wait(cluster, 100)
  return seen
}

for (const role of ['leader', 'follower', 'outsider'] as const) {
  it(`the waits on the ${role} end within seconds once it is cut off, and no others do`, async () => {
    const { cluster, [role]: victim } = await start()
    const others = cluster.machines.filter(each => each !== victim)
    const watches = []
    for (const machine of [victim, ...others]) watches.push(await listen(cluster, machine))
    const blpop = (machine: SimMachine) =>
      execute(machine.node!, callOf('BLPOP', 'jobs', '0')).then(
        () => 'popped',
        ({ code }) => code,
      )
    const [lost, kept] = [blpop(victim), others.map(blpop)]
    await wait(cluster, 1_000)
    cluster.network.isolate(victim.address)
    const cutMs = cluster.world.nowMs
    assert.equal(await finish(cluster, lost), 'NO_LEADER')
    assert.ok(cluster.world.nowMs - cutMs < 7_500, `${cluster.world.nowMs - cutMs} ms`)
    await wait(cluster, 5_000)
    await call(cluster, others[0]!, 'RPUSH', 'jobs', 'a', 'b', 'c')
    assert.deepEqual(await finish(cluster, Promise.all(kept)), ['popped', 'popped', 'popped'])
    assert.deepEqual(
      watches.map(({ keys, error }) => error ?? keys[0]),
      ['NO_LEADER', 'jobs', 'jobs', 'jobs'],
    )
  })

  it(`the subscriptions on the ${role} end each time that it is cut off, it accepts no new ones, and no others end`, async () => {
    const { cluster, [role]: victim } = await start()
    const ended: string[] = []
    const subscribe = ({ node, nodeId }: SimMachine) => {
      const receive = () => {}
      node!.channels.subscribe('pattern', '*', receive, error => {
        ended.push(`${nodeId} ${(error as RoundhouseError).code}`)
        node!.channels.unsubscribe('pattern', '*', receive)
      })
    }
    for (const machine of cluster.machines) subscribe(machine)
    cluster.network.isolate(victim.address)
    assert.ok(await wait(cluster, 9_000, () => ended.length === 1))
    const publish = () => victim.node!.channels.publish(fromLatin1('c'), fromLatin1('m'), false)
    for (const waitMs of [0, 12_000]) {
      await wait(cluster, waitMs)
      assert.throws(() => subscribe(victim), { code: 'NO_LEADER' })
      await assert.rejects(publish(), { code: 'NO_LEADER' })
    }
    cluster.network.heal()
    await wait(cluster, 10_000)
    subscribe(victim)
    assert.equal(await finish(cluster, publish()), cluster.machines.length)
    assert.equal(ended.length, 1)
    cluster.network.isolate(victim.address)
    await wait(cluster, 9_000)
    assert.deepEqual(ended, [`${victim.nodeId} NO_LEADER`, `${victim.nodeId} NO_LEADER`])
  })

  it(`a watch on the ${role} gets every change of a load that outruns its delivery`, async t => {
    const { bytesMax, scaleMax } = changeLimits
    Object.assign(changeLimits, { bytesMax: 32 * 1024, scaleMax: 1 })
    t.after(() => Object.assign(changeLimits, { bytesMax, scaleMax }))
    const { cluster, leader, [role]: machine } = await start()
    const seen = await listen(cluster, machine, 10)
    const keys = Array.from({ length: 1_500 }, (_, i) => `${i}`)
    for (let i = 0; i < keys.length; i += 20) {
      send(leader, callOf('MSET', ...keys.slice(i, i + 20).flatMap(key => [key, 'v'])))
      await wait(cluster, 1)
    }
    await wait(cluster, 20_000, () => seen.error !== null || seen.keys.length === keys.length)
    assert.deepEqual([seen.error, seen.keys.length], [null, keys.length])
    assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
  })
}

for (const role of ['follower', 'outsider'] as const)
  it(`a watch on the ${role} continues through another node if only the leader is out of reach`, async () => {
    const { cluster, leader, [role]: machine } = await start()
    const seen = await listen(cluster, machine)
    cluster.network.disconnect(leader.address, machine.address)
    cluster.network.disconnect(machine.address, leader.address)
    await call(cluster, leader, 'SET', 'a', '1')
    await wait(cluster, 7_000)
    assert.deepEqual(seen, { keys: ['a'], error: null })
  })

it('the subscriptions on a node end if no peer can connect to it', async () => {
  const { cluster, follower } = await start()
  let code: string | null = null
  follower.node!.channels.subscribe(
    'channel',
    'news',
    () => {},
    error => (code = (error as RoundhouseError).code),
  )
  for (const { address } of cluster.machines)
    cluster.network.misresolve(address, follower.address, undefined, 20_000)
  await wait(cluster, 13_000, () => code !== null)
  assert.equal(code, 'NO_LEADER')
})
