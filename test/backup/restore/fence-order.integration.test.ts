/** Every way to copy a cluster keeps each object's fence events in one partition, or is rejected. */
import assert from 'node:assert/strict'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { type Client, connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../../src/tools/cli/backup/export.ts'
import { importSubcommand } from '../../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { shardCountSubcommand } from '../../../src/tools/cli/cluster/shard-count.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
const subcommands = [
  backupSubcommand(openState),
  restoreSubcommand,
  exportSubcommand,
  importSubcommand,
  shardCountSubcommand,
]
const trucks = Array.from({ length: 12 }, (_, i) => `truck${i}`)
const area = { circle: { latitude: 1, longitude: 1, meters: 1_000 } }

async function start(shardCount: number) {
  const cluster = await startCluster({ nodes: 1, shardCount })
  const [address, client] = [cluster.addresses[0]!, await connect(cluster.addresses)]
  const attempt = async (...args: string[]) => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: address })
    return { exit: await runCli(args, shell, subcommands), err: shell.stderr.text() + shell.stdout.text() }
  }
  const run = async (...args: string[]) => {
    const { exit, err } = await attempt(...args)
    assert.equal(exit, 0, err)
  }
  return { address, client, attempt, run, stop: () => client.close().then(() => cluster.stop()) }
}
type Side = Awaited<ReturnType<typeof start>>

const drive = (client: Client, latitude: number) =>
  Promise.all(trucks.map(id => client.geo.save('fleet', id, { latitude, longitude: 1 })))

/** A stream with `partitions`, one per shard, is what a fence created below feature level 16. */
async function fill(client: Client, stream: string, partitions?: number): Promise<void> {
  if (partitions !== undefined) await client.streams.create(stream, { partitions })
  await client.geo.createFence('fleet', stream, { area, stream, initial: true })
  await drive(client, 1)
}

async function clear(client: Client): Promise<void> {
  for (const { name } of await client.geo.fences('fleet')) await client.geo.deleteFence('fleet', name)
  for (const { name } of await client.streams.list()) await client.streams.delete(name)
  await client.geo.drop('fleet')
  await client.run('FLUSHALL')
}

/** Lets all trucks leave, and counts those whose events are in more than one partition. */
async function separated(client: Client, stream: string): Promise<number> {
  await drive(client, 2)
  const [pairs, exits] = [new Set<string>(), new Set<unknown>()]
  for await (const { key, partition, value } of client.consume(stream)) {
    pairs.add(`${key} ${partition}`)
    if (JSON.parse(value).event === 'exit') exits.add(key)
  }
  assert.equal(exits.size, trucks.length)
  return pairs.size - trucks.length
}

describe("the order of a fence's events", () => {
  let large: Side
  let small: Side
  let directory: string
  let copies = 0
  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-fences-'))
    large = await start(4)
    small = await start(2)
  })
  after(async () => {
    await Promise.all([large?.stop(), small?.stop()])
    await rm(directory, { recursive: true, force: true })
  })

  /** Returns the commands that copy the cluster. */
  async function copiesOf(source: Side): Promise<string[][]> {
    const [physical, lines, exported] = [0, 1, 2].map(() => join(directory, `${copies++}`)) as [
      string,
      string,
      string,
    ]
    await source.run('backup', physical, '--full-speed')
    await source.run('backup', lines, '--full-speed', '--format', 'jsonl')
    await source.run('export', '--file', exported)
    return [
      ['import', exported],
      ['import', exported, '--overwrite'],
      ['restore', physical],
      ['restore', lines],
      ['import', `roundhouse://${source.address}`],
    ]
  }

  it('is kept in a copy with fewer shards', async () => {
    await fill(large.client, 'narrow', 4)
    await fill(large.client, 'wide')
    for (const command of await copiesOf(large)) {
      await clear(small.client)
      if (command.includes('--overwrite')) await small.client.streams.create('narrow')
      await small.run(...command)
      for (const stream of ['narrow', 'wide'])
        assert.equal(await separated(small.client, stream), 0, `${command}`)
    }
  })

  it('is not given up in a copy with more shards than ranges, unless the user accepts that', async () => {
    await clear(small.client)
    await fill(small.client, 'narrow', 2)
    for (const command of (await copiesOf(small)).filter(each => !each.includes('--overwrite'))) {
      await clear(large.client)
      const { exit, err } = await large.attempt(...command)
      assert.equal(exit, 1, `${command}`)
      assert.match(err, /fence narrow would send .* another partition .*--reorder-events/)
      const resumption = /--from-line \d+/.exec(err)?.[0].split(' ') ?? []
      await large.run(...command, '--reorder-events', ...resumption)
      assert.ok((await separated(large.client, 'narrow')) > 0)
    }
  })

  it('is not given up for an export without slots', async () => {
    const path = join(directory, 'earlier')
    await small.run('export', '--file', path)
    await writeFile(path, (await readFile(path, 'utf8')).replace(/,"slots":\[.*?]/, ''))
    await clear(large.client)
    assert.match((await large.attempt('import', path)).err, /export the data again with this release/)
  })

  it('is not given up in a doubling beyond the ranges, unless it is forced', async () => {
    const { err } = await small.attempt('shard-count', '4')
    assert.match(err, /fence narrow .*\(rule fence_order\); create the fence again .* or pass --force/)
    await small.run('shard-count', '4', '--force')
    assert.ok((await separated(small.client, 'narrow')) > 0)
  })
})
