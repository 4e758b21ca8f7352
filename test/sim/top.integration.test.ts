import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { Trace } from '../../src/cluster/node/slow-log/trace.ts'
import { SimCluster } from './sim-cluster.ts'

const keyCount = 2_000

describe('a simulated cluster in which a job calls KEYS beside a busier shop', () => {
  it('counts the visited rows as load, and names the job first by time', async () => {
    const cluster = new SimCluster(1, { shardCount: 4, surveySpeedup: 15 })
    const { world, machines } = cluster
    assert.ok(await cluster.boot(3), 'the cluster boots')
    const [shop, job] = [machines[0]!.node!, machines[1]!.node!]
    const failures: unknown[] = []
    const call = (name: 'shop' | 'job', command: string, ...args: string[]) => {
      const trace = new Trace('grpc', '127.0.0.1:1', null, name)
      const node = name === 'shop' ? shop : job
      execute(node, plainCall(command, args.map(fromUtf8), 5_000, null, trace)).catch(error =>
        failures.push(error),
      )
    }
    const pass = async (ms: number, pattern: string) => {
      for (const untilMs = world.nowMs + ms; world.nowMs < untilMs; await world.run(world.nowMs + 100)) {
        for (let i = 0; i < 5; i++) call('shop', 'GET', `{0}product:${i}`)
        call('job', 'KEYS', pattern)
      }
    }
    const totalLoad = () =>
      machines
        .map(({ node }) => node!.loadMeter.report())
        .reduce(
          (sum, { shards, fixed }) => shards.reduce((load, [, leader]) => load + leader, sum + fixed),
          0,
        )
    for (let tag = 0; tag < keyCount / 100; tag++)
      call('shop', 'MSET', ...Array.from({ length: 100 }, (_, i) => [`{${tag}}product:${i}`, 'v']).flat())

    // Neither pattern matches a key, but a prefix spares KEYS the search.
    await pass(3_000, 'session:*')
    const withPrefix = totalLoad()
    const tops = Promise.all(
      (['calls', 'time'] as const).map(sort => shop.top({ by: 'client', sort, durationMs: 1_000 })),
    )
    await pass(2_000, '*:session:*')
    const usPerRow = (totalLoad() - withPrefix) / (10 * keyCount)
    assert.ok(usPerRow > 0.5 && usPerRow < 5, `a row costs ${usPerRow} µs`)
    const firsts = (await tops).map(({ rows: [first] }) => [first!.label.name, first!.called[0]!.nodeId])
    assert.deepEqual(firsts, [
      ['shop', shop.nodeId],
      ['job', job.nodeId],
    ])
    assert.deepEqual([failures, cluster.violations], [[], []])
  })
})
