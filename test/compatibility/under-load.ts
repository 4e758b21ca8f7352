/** What the upgrade tests share: the releases that they build from the Git history, and clients that check every response. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { Prng } from '../../src/base/lib/prng.ts'
import { Bank } from '../chaos/bank.ts'
import { PipelineLoad } from '../chaos/pipelines.ts'
import { RecordLoad } from '../chaos/records.ts'
import { type Cluster, eventually } from '../support/cluster-harness.ts'
import { Load } from '../support/cluster-load.ts'
import { programPath } from '../support/cluster-program.ts'

/** Release 0.15.0, from which a rolling upgrade starts. Its level is `levelMin`. */
export const previousCommit = '8687e267'

const writesPerStep = 200

export const roundhouse = (cluster: Cluster, ...args: string[]) =>
  promisify(execFile)(process.execPath, [programPath(), ...args, '--node', cluster.anyNode()], {
    env: { ...process.env, ...cluster.secured?.env },
  })

export const levelOf = async (cluster: Cluster) => (await cluster.status(cluster.awake[0]!)).featureLevel

export const reachesLevel = (cluster: Cluster, level: number) =>
  eventually(`the level is ${level}`, 30_000, async () => (await levelOf(cluster)) === level)

/**
 * Runs `steps` while clients write and read keys and records. `writesMore` resolves after further acknowledged writes. Afterward,
 * every running node must have all of them, and the replicas must agree.
 */
export async function underLoad(
  cluster: Cluster,
  steps: (writesMore: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const pick = cluster.anyNode
  const shape = { keys: 500, writers: 4, readers: 4, counters: 4, incrementers: 2, thinkMs: 10 }
  const keys = new Load(cluster.client, { ...shape, prefix: 'upgrade', pick })
  const records = new RecordLoad({ random: new Prng(1), pick, credentials: cluster.client.credentials })
  await keys.fill()
  await records.start()
  keys.start()
  try {
    await keys.writesMore(writesPerStep)
    await steps(() => keys.writesMore(writesPerStep))
    await keys.writesMore(writesPerStep)
  } finally {
    await Promise.all([keys.stop(), records.stop()])
  }
  await keys.verify(cluster.awake.map(node => node.address))
  await records.readEverything(cluster.awake).finally(() => records.close())
  assert.deepEqual([...keys.violations, ...records.violations], [])
  assert.ok(records.counts.produced > 0)
  await roundhouse(cluster, 'verify')
}

/** Adds pipelines and transactions across shards to `underLoad`. Not every older release has them. */
export const underFullLoad: typeof underLoad = (cluster, steps) =>
  underLoad(cluster, async writesMore => {
    const { nodes, anyNode, secured } = cluster
    const target = { addresses: nodes.map(node => node.address), pick: anyNode, secured }
    const bank = await Bank.start(target, new Prng(2))
    const pipelines = await PipelineLoad.start(target, new Prng(3)).catch(async error => {
      await bank.close()
      throw error
    })
    const allDoMore = async () => {
      const [{ transfers }, { done }] = [{ ...bank.counts }, { ...pipelines.counts }]
      await writesMore()
      await eventually('a transfer succeeds', 60_000, () => bank.counts.transfers > transfers)
      await eventually('a pipeline succeeds', 60_000, () => pipelines.counts.done > done)
    }
    try {
      await allDoMore()
      await steps(allDoMore)
      await allDoMore()
      await Promise.all([bank.finish(), pipelines.stop()])
    } finally {
      await Promise.all([bank.close(), pipelines.close()])
    }
    assert.deepEqual([...bank.violations, ...pipelines.violations], [])
  })

/** Doubles the shards, and waits until the new ones are in place. */
export async function double(cluster: Cluster): Promise<void> {
  const count = 2 * (await cluster.status(cluster.awake[0]!)).shards.length
  await roundhouse(cluster, 'shard-count', String(count))
  assert.equal((await cluster.settled()).shards.length, count)
}
