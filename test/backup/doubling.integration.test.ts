import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { type BackupRun, type BackupSource, backUp } from '../../src/backup/dump/backup.ts'
import { fullSpeed } from '../../src/backup/dump/pace.ts'
import { directoryStorage } from '../../src/backup/objects/storage.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { sourceOf } from '../../src/tools/cli/backup/backup-source.ts'
import { Nodes } from '../../src/tools/cli/core/connection.ts'
import { eventually } from '../support/cluster-harness.ts'
import { archived, contentOf, moment, run, start } from './archive/cli.ts'
import { exported } from './import/cluster/pair.ts'

const { signal } = new AbortController()
const accounts = Array.from({ length: 8 }, (_, i) => `account:${i}`)
let root: string

before(async () => {
  root = await mkdtemp(join(tmpdir(), 'roundhouse-doubling-'))
})
after(() => rm(root, { recursive: true, force: true }))

async function withNodes<Result>(cluster: Cluster, use: (nodes: Nodes) => Promise<Result>): Promise<Result> {
  const nodes = new Nodes(cluster.addresses, 30_000, signal)
  return await use(nodes).finally(() => nodes.close())
}

/** Resolves when the doublings are over or, with `isDecided`, when the count has changed. */
const double = (cluster: Cluster, shardCount: number, isDecided = false) =>
  withNodes(cluster, async nodes => {
    await nodes.admin('setShardCount', { shardCount, auto: false })
    await eventually('the shards double', 90_000, async () => {
      const { shards, rebalance } = await nodes.admin('status', {})
      return shards.length === shardCount && (isDecided || rebalance!.doubling === undefined)
    })
  })

/** Writes something of every kind whose shard a doubling changes. */
async function fill({ addresses }: Cluster, round: number): Promise<void> {
  for (const database of [1, 2, 3, 6]) {
    const other = await connect({ addresses, database, timeout: 60_000 })
    await other.run('RPUSH', `list:${round}`, database).finally(() => other.close())
  }
  const client = await connect({ addresses, timeout: 60_000 })
  try {
    for (let i = 0; i < 8; i++) await client.run('HSET', `hash:${i}`, `round ${round}`, i)
    await client.geo.save('cars', `car ${round}`, { latitude: 1, longitude: round })
    if (round === 0) await client.streams.create('orders', { partitions: 4 })
    for (let i = 0; i < 12; i++) await client.produce('orders', { key: `k${i}`, value: `round ${round}` })
  } finally {
    await client.close()
  }
}

describe('continuous backup through doublings', () => {
  let directory: string
  let cluster: Cluster
  let client: Client
  const moments: { time: string; content: string[] }[] = []
  const note = async () => {
    await fill(cluster, moments.length)
    moments.push({ time: await moment(), content: await contentOf(cluster) })
  }

  before(async () => {
    directory = join(root, 'continuous')
    const settings = { backup_dir: directory, backup_continuous: 'true', message_timeout: '30s' }
    cluster = await startCluster({ nodes: 1, shardCount: 2, settings })
    client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
    await client.run('MSET', ...accounts.flatMap(name => [name, 100]))
    await archived(directory)
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
  })

  it('has every moment before, during and after them', async () => {
    await note()
    let isRunning = true
    const transfer = "redis.call('DECRBY', KEYS[1], 7) return redis.call('INCRBY', KEYS[2], 7)"
    const transfers = (async () => {
      for (let i = 0; isRunning; i++)
        await client.run('EVAL', transfer, 2, accounts[i % 8]!, accounts[(i + 3) % 8]!)
    })()
    let switchedMs = 0
    try {
      await double(cluster, 4, true)
      switchedMs = Date.now()
      await double(cluster, 4)
    } finally {
      isRunning = false
      await transfers
    }
    await note()
    await double(cluster, 8)
    await note()

    const { ranges, damaged } = await archived(directory)
    assert.deepEqual([ranges.length, damaged], [1, []])
    for (const { time, content } of moments)
      assert.deepEqual(await contentOf(null, '--from', directory, '--at', time), content)
    for (const atMs of [switchedMs - 20, switchedMs + 200]) {
      const at = ['--at', new Date(atMs).toISOString()]
      const lines = await contentOf(null, '--from', directory, ...at, '--prefix', 'account:')
      const values = lines.filter(Boolean).map(line => Number(JSON.parse(line).value))
      assert.equal(
        values.reduce((sum, value) => sum + value),
        800,
      )
    }
  })

  it('rewinds to a moment with fewer shards, while the next doubling ends', async () => {
    await double(cluster, 16, true)
    await run(cluster, 'restore', directory, '--at', moments[0]!.time, '--rewind', '--yes')
    assert.deepEqual(await contentOf(cluster), moments[0]!.content)
    const other = await connect({ addresses: cluster.addresses, database: 6 })
    assert.deepEqual(await other.run('KEYS', '*').finally(() => other.close()), ['list:0'])
    // The archive has the images that the children have loaded.
    const time = await moment()
    assert.deepEqual(await contentOf(null, '--from', directory, '--at', time), moments[0]!.content)
  })
})

describe('a cluster that doubles', () => {
  let cluster: Cluster

  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 1, settings: { message_timeout: '30s' } })
    await fill(cluster, 0)
  })
  after(() => cluster?.stop())

  /** The shards double in front of the first copy. */
  const backUpMeeting = (name: string, shardCount: number, options: Partial<BackupRun>) =>
    withNodes(cluster, async nodes => {
      const real = await sourceOf(nodes, true)
      let doubled: Promise<void> | undefined
      const copy: BackupSource['copy'] = async (...args) => {
        doubled ??= double(cluster, shardCount)
        await doubled
        return await real.copy(...args)
      }
      const storage = directoryStorage(join(root, name))
      const plain = { storage, signal, openState: null, hasBarrier: false, since: null, pace: fullSpeed }
      return await backUp({ ...real, copy }, { ...plain, onProgress: () => {}, ...options }).finally(
        real.close,
      )
    })

  it('makes a backup start over, and reuses nothing of an earlier one', async () => {
    await run(cluster, 'backup', join(root, 'earlier'))
    const since = directoryStorage(join(root, 'earlier'))
    assert.equal((await backUpMeeting('plain', 2, { since })).shard_count, 2)
    assert.equal((await backUpMeeting('barrier', 4, { hasBarrier: true })).shard_count, 4)
    const content = await contentOf(cluster)
    for (const name of ['plain', 'barrier'])
      assert.deepEqual(await contentOf(null, '--from', join(root, name)), content)
  })

  it('is followed by "backup --follow" and by an import', async t => {
    const directory = join(root, 'followed')
    const copy = await startCluster({ nodes: 1, shardCount: 1 })
    const url = `roundhouse://${cluster.addresses[0]}`
    const following = start(cluster, 'backup', directory, '--follow')
    const importing = start(copy, 'import', url, '--follow')
    try {
      await archived(directory)
      await eventually('the import follows', 60_000, () => /^following/m.test(importing.shell.stderr.text()))
      await Promise.all([double(cluster, 8), double(copy, 2)])
      await fill(cluster, 1)
      await run(copy, 'import', url, '--finish')
      assert.deepEqual(await exported(t, copy.addresses[0]!), await exported(t, cluster.addresses[0]!))
      assert.equal((await archived(directory)).ranges.length, 1)
      assert.deepEqual(await contentOf(null, '--from', directory, '--at', 'latest'), await contentOf(cluster))
    } finally {
      for (const { shell } of [following, importing]) shell.controller.abort()
      await Promise.all([following.ended, importing.ended])
      await copy.stop()
    }
  })
})
