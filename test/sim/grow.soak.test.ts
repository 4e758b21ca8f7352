/** The steps of test/processes/grow.soak.test.ts on the simulator, where every invariant is checked and a failure repeats. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { SimCluster } from './sim-cluster.ts'

const callMs = 5_000
const writeEveryMs = 100
const stepMsMax = 300_000

describe('a simulated cluster of three nodes', () => {
  it('grows to 16, loses the leader of the meta shard and shrinks to three new nodes', async () => {
    const cluster = new SimCluster(1, { shardCount: 64, isWatched: true })
    const { world, machines } = cluster
    assert.ok(await cluster.boot(3))
    let via = machines[0]!
    const run = (...[name, ...args]: string[]) =>
      execute(via.node!, plainCall(name!, args.map(fromUtf8), callMs))
    const acknowledged: string[] = []
    const failures: string[] = []
    let sent = 0
    const writeUntil = async (description: string, isDone: () => boolean) => {
      const startedMs = world.nowMs
      do {
        const key = String(++sent)
        run('SET', key, key).then(
          () => acknowledged.push(key),
          error => failures.push(`${description}: ${error.message}`),
        )
        await world.run(world.nowMs + writeEveryMs)
        assert.ok(
          world.nowMs < startedMs + stepMsMax,
          `${description}: ${JSON.stringify(cluster.describe())}`,
        )
      } while (!isDone())
      console.log(`${description}: ${((world.nowMs - startedMs) / 1_000).toFixed(1)} simulated seconds`)
    }

    while (machines.length < 16) void cluster.add().start({ seeds: [via.address] })
    await writeUntil(
      'growing',
      () => cluster.isSettled(16) && via.node!.status().nodes.every(({ leaders }) => leaders === 4),
    )

    const victim = machines.find(({ node }) => node!.host.group(metaGroup)!.isLeader)!
    const staying = machines.filter(each => each !== victim).slice(-3)
    await world.run(world.nowMs + callMs)
    via = staying[0]!
    victim.crash()
    await writeUntil('detecting the crash', () =>
      via.node!.status().nodes.some(({ state }) => state === 'dead'),
    )
    void via.node!.administration.replace(victim.nodeId, via.nodeId)
    await writeUntil('replacing', () => cluster.isSettled(15))

    const leaving = machines.filter(each => each !== victim && !staying.includes(each))
    for (const { nodeId } of leaving) void via.node!.administration.leave(nodeId, false)
    await writeUntil(
      'shrinking',
      () => leaving.every(({ ended }) => ended === 'left') && cluster.isSettled(3),
    )

    const found = new Map<string, string>()
    for (const key of acknowledged)
      void run('GET', key).then(({ reply }) => reply.kind === 'value' && found.set(key, toUtf8(reply.value)))
    await world.run(world.nowMs + callMs)
    assert.deepEqual(
      acknowledged.filter(key => found.get(key) !== key),
      [],
    )
    assert.deepEqual([...failures, ...cluster.violations, ...cluster.invariants!.violations], [])
  })
})
