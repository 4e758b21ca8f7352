/**
 * Changes the shard count through a backup: a backup of 64 shards is restored into 256. At full size, three nodes hold
 * 1 GiB (RESHARD_MIB), half in keys and half in records, and the diagnostics report the downtime.
 */
import assert from 'node:assert/strict'
import { loadavg } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { Prng } from '../../src/base/lib/prng.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { cpuOf } from '../../src/tools/bench/own-process.ts'
import { backupSubcommand } from '../../src/tools/cli/backup/backup.ts'
import { restoreSubcommand } from '../../src/tools/cli/backup/restore.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { Cluster } from '../support/cluster-harness.ts'
import { removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { scale } from '../support/scale.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'

const dataMib = Number(process.env.RESHARD_MIB ?? scale(1, 1_024))
const valueBytes = 1_024
const partitions = 4
/** Of keys, and of records. */
const count = (dataMib * 2 ** 20) / valueBytes / 2
const batchSize = 128
const trucks = Array.from({ length: 40 }, (_, i) => `truck${i}`)
const depot = { latitude: 33.5, longitude: -112.2 }
const fenceArea = { circle: { ...depot, meters: 1_000 } }

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
const subcommands = [backupSubcommand(openState), restoreSubcommand]

const noise = Buffer.from(new Prng(1).bytes(2 ** 20)).toString('base64')
/** Different for each index, and barely compressible. */
function valueAt(i: number): string {
  const from = (i * 7_919) % 2 ** 20
  return `${i} ${noise.slice(from, from + valueBytes)}`.slice(0, valueBytes)
}
const batchAt = (batch: number) => Array.from({ length: batchSize }, (_, i) => batch * batchSize + i)
/** A batch shares a slot, so that loading it is not a transaction across shards. */
const keyAt = (i: number) => `{${Math.floor(i / batchSize)}}${i}`

/** Batch number `batch` of the records belongs to partition `batch % partitions`. */
async function eachBatch(work: (numbers: number[], partition: number) => Promise<unknown>): Promise<void> {
  const loop = async (partition: number) => {
    for (let batch = partition; batch < count / batchSize; batch += partitions)
      await work(batchAt(batch), partition)
  }
  await Promise.all(Array.from({ length: partitions }, (_, partition) => loop(partition)))
}

async function withCluster(
  shardCount: number,
  use: (client: Client, cluster: Cluster) => Promise<void>,
): Promise<void> {
  await Cluster.with({ nodes: scale(1, 3), shardCount, flags: [] }, async cluster => {
    const client = await connect({ addresses: cluster.nodes.map(({ address }) => address), timeout: 60_000 })
    await use(client, cluster).finally(() => client.destroy())
  })
}

/** Runs a subcommand and describes its cost. */
async function timed(cluster: Cluster, ...args: string[]): Promise<string> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.node(1).address })
  const cpuS = () => [process, ...cluster.nodes].reduce((sum, { pid }) => sum + (cpuOf(pid) ?? Number.NaN), 0)
  const [startedMs, before] = [performance.now(), cpuS()]
  assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
  const [wall, cpu] = [(performance.now() - startedMs) / 1_000, cpuS() - before].map(each => each.toFixed(1))
  return `${args[0]} of ${dataMib} MiB: ${wall} s, ${cpu} s of CPU (load average ${loadavg()[0]!.toFixed(1)})`
}

/** Reads as a member of the group until it has caught up, and commits. */
async function unread(client: Client, stream: string, group: string): Promise<string[]> {
  const values: string[] = []
  for await (const { value } of client.consume(stream, { group })) values.push(value)
  return values
}

async function fenceEvents(client: Client): Promise<string[]> {
  const events = (await unread(client, 'gate', 'guards')).map(text => JSON.parse(text))
  return events.map(({ event, id }) => `${event} ${id}`).sort()
}

const all = (event: string) => trucks.map(id => `${event} ${id}`).sort()

describe('a backup of 64 shards', () => {
  const home = temporaryDirectory()
  after(() => removeDirectory(home))

  it('is restored into 256 with its keys, streams, groups and fences', async t => {
    const backup = join(home, 'backup')
    let partitionOfAda = -1
    await withCluster(64, async (client, cluster) => {
      await client.streams.create('records', { partitions })
      await eachBatch(async (numbers, partition) => {
        await client.run('MSET', ...numbers.flatMap(i => [keyAt(i), valueAt(i)]))
        await client.produce('records', numbers.map(valueAt), { partition })
      })
      await client.streams.create('orders', { partitions: 8 })
      await client.produce('orders', 'billed', { key: 'ada' })
      assert.deepEqual(await unread(client, 'orders', 'billing'), ['billed'])
      partitionOfAda = (await client.produce('orders', 'not billed', { key: 'ada' })).partition
      await client.run('XADD', 'jobs', '1-1', 'task', 'mail')
      await client.run('XGROUP', 'CREATE', 'jobs', 'workers', '0')
      await client.run('XREADGROUP', 'GROUP', 'workers', 'w1', 'STREAMS', 'jobs', '>')
      await client.geo.createFence('fleet', 'depot', { area: fenceArea, stream: 'gate' })
      await Promise.all(trucks.map(id => client.geo.save('fleet', id, depot)))
      assert.deepEqual(await fenceEvents(client), all('enter'))
      t.diagnostic(await timed(cluster, 'backup', backup, '--full-speed'))
    })

    await withCluster(256, async (client, cluster) => {
      t.diagnostic(await timed(cluster, 'restore', backup, '--reorder-events'))
      assert.equal(await client.run('DBSIZE'), count + 1)
      await eachBatch(async numbers =>
        assert.deepEqual(await client.mget(...numbers.map(keyAt)), numbers.map(valueAt)),
      )
      let records = 0
      for await (const { partition, offset, value } of client.consume('records')) {
        const batch = Math.floor(offset / batchSize) * partitions + partition
        assert.equal(value, valueAt(batch * batchSize + (offset % batchSize)))
        records++
      }
      assert.equal(records, count)

      assert.equal((await client.produce('orders', 'new', { key: 'ada' })).partition, partitionOfAda)
      assert.deepEqual(await unread(client, 'orders', 'billing'), ['not billed', 'new'])
      assert.equal(await client.run('XACK', 'jobs', 'workers', '1-1'), 1)

      // The fence knows who is inside and has a partition in every new shard. Its group sees only the new events.
      assert.equal((await client.streams.describe('gate')).parts.length, 256)
      await Promise.all(trucks.map(id => client.geo.save('fleet', id, { latitude: 0, longitude: 0 })))
      assert.deepEqual(await fenceEvents(client), all('exit'))
    })
  })
})
