/**
 * Three nodes with the default timers and 64 shards grow to 16 under writes, lose one, and shrink to three of the new nodes.
 * It prints the idle cost and the duration of each step. GROW_NODES, GROW_MIB and GROW_IDLE_S set the
 * largest size, the amount of data and the idle windows.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { loadavg } from 'node:os'
import { describe, it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { verdictOf } from '../../src/base/api/health/verdict.ts'
import type { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { cpuOf } from '../../src/tools/bench/own-process.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { Load } from '../support/cluster-load.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { assertBalanced, countingFlags, replicasMoved } from '../support/cluster-placement.ts'
import { memoryIn } from '../tools/bench/suites/memory.ts'

const nodesMax = Number(process.env.GROW_NODES ?? 16)
const dataMib = Number(process.env.GROW_MIB ?? 64)
const valueBytes = 16 * 1024
const idleMs = 1_000 * Number(process.env.GROW_IDLE_S ?? 15)
const stepMsMax = 900_000
const thinkMs = 100

const mean = (values: readonly number[]) => values.reduce((sum, each) => sum + each, 0) / values.length

/** Waits for one window, so that the work of the last step is over, and measures for another. */
async function idleCost(nodes: readonly NodeProcess[]): Promise<string> {
  await pause(idleMs)
  const cpuS = () => nodes.map(({ pid }) => cpuOf(pid)!)
  const [startedMs, before] = [performance.now(), cpuS()]
  await pause(idleMs)
  const percents = cpuS().map((after, i) => (1e5 * (after - before[i]!)) / (performance.now() - startedMs))
  const mibs = nodes.map(({ pid }) => memoryIn(readFileSync(`/proc/${pid}/status`, 'utf8'))!.privateMib)
  const text = (values: number[], digits: number) =>
    `${mean(values).toFixed(digits)} (at most ${Math.max(...values).toFixed(digits)})`
  return `${nodes.length} idle nodes: ${text(percents, 1)} % of a core and ${text(mibs, 0)} MiB each`
}

/** Polls slowly, because frequent polling would be a load of its own. Gives up once a failure has ended the cluster. */
async function until(cluster: Cluster, description: string, condition: () => unknown): Promise<void> {
  await eventually(description, stepMsMax, async () => {
    await pause(500)
    return cluster.awake.length === 0 || (await condition())
  })
}

async function balanced(cluster: Cluster): Promise<StatusResponse> {
  await until(cluster, 'replicas and leaders are balanced', async () => {
    const status = await cluster.status(cluster.awake.at(-1)!)
    assert.equal(status.nodes.length, cluster.awake.length)
    assert.equal(status.rebalance?.state, 'idle')
    assertBalanced(status)
    return true
  })
  assert.notEqual(cluster.awake.length, 0)
  return await cluster.settled(120_000)
}

/** Appends 1, 2, 3, … through the TypeScript client, which is given only the first three nodes. Any error is a failure. */
async function appendWhile(client: Client, isWanted: () => boolean, times: number[]): Promise<void> {
  while (isWanted()) {
    const startedMs = performance.now()
    const number = String(times.length + 1)
    await Promise.all([client.produce('numbers', number), client.set(`number:${number}`, number)])
    times.push(performance.now() - startedMs)
    await pause(thinkMs)
  }
}

describe('a cluster of three nodes', () => {
  it('grows to 16, loses a node and shrinks again without a failed or lost write', async () => {
    // Unlike diagnostics, this shows each step of a long run as it ends.
    const report = (text: string) => console.log(`${text} (load average ${loadavg()[0]!.toFixed(1)})`)
    const runtime = ['--max-semi-space-size=64']
    await Cluster.with({ nodes: 1, shardCount: 64, flags: countingFlags, runtime }, async cluster => {
      // The harness would wait less long for the first three than a busy machine needs.
      while (cluster.nodes.length < 3) (await cluster.add()).start()
      let status = await balanced(cluster)
      const load = new Load(cluster.client, {
        prefix: 'grow',
        keys: (dataMib * 2 ** 20) / valueBytes,
        valueBytes,
        thinkMs,
        writers: 2,
        readers: 2,
        counters: 8,
        incrementers: 2,
        pick: cluster.anyNode,
      })
      const client = await connect({
        addresses: cluster.nodes.map(({ address }) => address),
        timeout: 60_000,
      })
      const times: number[] = []
      const step = async (name: string, change: () => Promise<void>) => {
        const [before, startedMs, first] = [status, performance.now(), times.length]
        let isRunning = true
        const changing = async () => {
          await load.writesMore(20)
          await change()
          status = await balanced(cluster)
        }
        load.start()
        await Promise.all([
          changing().finally(() => {
            isRunning = false
          }),
          appendWhile(client, () => isRunning, times),
        ])
        const seconds = ((performance.now() - startedMs) / 1_000).toFixed(0)
        await load.stop()
        const slowestMs = Math.max(...times.slice(first)).toFixed(0)
        report(
          `${name}: ${seconds} s, ${replicasMoved(before, status)} replicas moved, slowest write ${slowestMs} ms`,
        )
        assert.deepEqual(load.violations, [])
      }
      try {
        await client.streams.create('numbers')
        await load.fill(16)
        report(await idleCost(cluster.nodes))

        await step(`3 to ${nodesMax} nodes with ${dataMib} MiB`, async () => {
          while (cluster.nodes.length < nodesMax) (await cluster.add()).start()
        })
        assert.deepEqual(verdictOf(status).findings, [])
        report(await idleCost(cluster.nodes))

        const staying = cluster.nodes.filter(({ id }) => id !== status.meta!.leader).slice(-3)
        const { address } = staying[0]!
        await step('the leader of the meta shard is killed and replaced', async () => {
          const victim = cluster.nodes.find(({ id }) => id === status.meta!.leader)!
          await victim.kill()
          await load.writesMore(50)
          await until(cluster, 'the replacement is accepted', () =>
            cluster.client.replace(address, victim.id, staying[0]!.id),
          )
        })

        await step(`${nodesMax - 1} to 3 nodes`, async () => {
          const leaving = cluster.awake.filter(node => !staying.includes(node))
          for (const { id } of leaving)
            await until(cluster, `${id} may leave`, () => cluster.client.leave(address, id))
          await until(cluster, 'the nodes have exited', () => leaving.every(node => !node.isRunning))
          for (const node of leaving) assert.deepEqual(await node.ended, { code: 0, signal: null })
        })

        await load.verify([address], 16)
        assert.deepEqual(load.violations, [])
        const expected = times.map((_, i) => String(i + 1))
        const records: string[] = []
        for await (const { value } of client.consume('numbers')) records.push(value)
        assert.deepEqual(records, expected)
        assert.deepEqual(await client.mget(...expected.map(number => `number:${number}`)), expected)
        report(`checked ${JSON.stringify({ ...load.counts, appends: times.length })}`)
      } finally {
        await client.destroy()
      }
    })
  })
})
