import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../src/client/entry.ts'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { isFull, scale } from '../support/scale.ts'

const mib = 2 ** 20
/** Half of it is keys, and half records. */
const dataBytes = scale(8, 2_048) * mib
const value = randomBytes(8 * 1024)
const keyCount = dataBytes / 2 / value.length
const downMs = scale(0, 20_000)
/** The promise holds on an idle machine, which the regular tiers do not have. */
const waitMsMax = scale(15_000, 3_000)
const flags = [...(isFull ? [] : fastFlags), '--journal-budget', '512MiB']

function roundhouse(node: NodeProcess, ...args: string[]): Promise<{ status: number; stdout: string }> {
  return new Promise(resolve =>
    execFile(process.execPath, [programPath(), ...args, '--node', node.address], (error, stdout) =>
      resolve({ status: Number(error?.code ?? 0), stdout }),
    ),
  )
}

const range = (count: number) => Array.from({ length: count }, (_, i) => i)

describe('a rolling restart that follows the documentation', () => {
  it('copies no shard, and no write fails or waits long', { timeout: scale(120_000, 1_800_000) }, t =>
    Cluster.with({ shardCount: scale(4, 64), flags }, async cluster => {
      const client = await connect(cluster.nodes.map(node => node.address))
      t.after(() => client.close())
      await client.streams.create('log', { partitions: 4 })
      for (let from = 0; from < keyCount; from += 128)
        await Promise.all([
          ...range(128).map(i => client.set(`key${from + i}`, value)),
          client.produce(
            'log',
            range(128).map(() => ({ value })),
          ),
        ])
      await cluster.settled()

      let [writes, longestMs, isWriting] = [0, 0, true]
      const write = async (i: number) => {
        while (isWriting) {
          const startedMs = performance.now()
          await (i % 2 === 0
            ? client.set(`key${(writes * 7_919) % keyCount}`, value)
            : client.produce('log', value))
          longestMs = Math.max(longestMs, performance.now() - startedMs)
          writes++
          await sleep(scale(100, 10))
        }
      }
      const writers = Promise.all(range(8).map(write))
      writers.catch(() => {})
      try {
        for (const [i, node] of cluster.nodes.entries()) {
          const next = cluster.nodes[(i + 1) % 3]!
          assert.deepEqual(await roundhouse(next, 'can-stop', node.id, '--wait'), {
            status: 0,
            stdout: `${node.id} can stop\n`,
          })
          await node.stop()
          if (i === 0) await checkOutage(cluster, node, next)
          await sleep(downMs)
          node.start()
        }
        assert.equal((await roundhouse(cluster.node(1), 'health', '--wait', '--nodes', '3')).status, 0)
      } finally {
        isWriting = false
      }
      await writers
      t.diagnostic(`${writes} writes of ${value.length} bytes; the longest took ${Math.round(longestMs)} ms`)
      assert.ok(longestMs < waitMsMax, `a write took ${longestMs} ms`)
      await cluster.settled()
      for (const { address } of cluster.nodes)
        assert.equal((await cluster.client.stats(address)).counters.snapshots_received, 0)
    }),
  )
})

/** Every way of asking names the node that is behind. */
async function checkOutage(cluster: Cluster, absent: NodeProcess, live: NodeProcess): Promise<void> {
  await eventually('the lag is reported', 30_000, async () =>
    (await cluster.status(live)).lagging.some(({ nodeId, bytes }) => nodeId === absent.id && bytes > 0n),
  )
  const lag = new RegExp(`${absent.id} in \\d+ shards?: [\\d.]+ [KM]iB behind, not responding`)
  const [check, status] = await Promise.all([
    roundhouse(live, 'can-stop', live.id),
    roundhouse(live, 'status'),
  ])
  assert.equal(check.status, 1)
  for (const text of [
    check.stdout,
    status.stdout,
    await (await fetch(`http://${live.address}/readyz?peers`)).text(),
  ])
    assert.match(text, lag)
  const metrics = new RegExp(`roundhouse_cluster_replica_lag_bytes\\{node_id="${absent.id}"\\} [1-9]`)
  await eventually('the metrics show the lag', 30_000, async () => {
    const scrapes = cluster.awake.map(async ({ address }) =>
      (await fetch(`http://${address}/metrics`)).text(),
    )
    return (await Promise.all(scrapes)).some(text => metrics.test(text))
  })
}
