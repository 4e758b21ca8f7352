import assert from 'node:assert/strict'
import { existsSync, renameSync } from 'node:fs'
import { cp, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { withRolledBackup } from '../../../src/backup/archive/rolled-backup.ts'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { archived, contentOf, moment, run, start, verified } from './cli.ts'

const accounts = Array.from({ length: 8 }, (_, i) => `account:${i}`)

describe('continuous backup by the nodes', () => {
  let root: string
  let directory: string
  let cluster: Cluster
  let client: Client
  let beforeFlush: { time: string; content: string[] }
  const settings = () => ({ backup_dir: directory, backup_continuous: 'true', message_timeout: '30s' })

  before(async () => {
    root = await mkdtemp(join(tmpdir(), 'roundhouse-archive-'))
    directory = join(root, 'backups')
    cluster = await startCluster({ nodes: 3, shardCount: 4, settings: settings() })
    client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
    await archived(directory)
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
    await rm(root, { recursive: true, force: true })
  })

  it('returns to the moment before a FLUSHALL and a deleted stream, with every kind of data', async () => {
    await client.run('MSET', 'a', '1', 'b', '2', 'c', '3')
    await client.run('HSET', 'hash', 'a', '1', 'b', '2')
    await client.run('HPEXPIRE', 'hash', 3_600_000, 'FIELDS', 1, 'a')
    await client.run('XADD', 'entries', '1-1', 'a', 'b')
    await client.run(
      'EVAL',
      "for i = 1, 300 do redis.call('RPUSH', KEYS[1], string.rep(i, 3000)) end",
      1,
      'list',
    )
    await client.run('SET', 'expired', 'x', 'PX', 50)
    const other = await connect({ addresses: cluster.addresses, database: 3 })
    await other.run('SADD', 'set', 'other').finally(() => other.close())
    await client.geo.save('cars', 'a', { latitude: 1, longitude: 2 })
    await client.streams.create('orders', { partitions: 3, compactAfterMs: 3_600_000 })
    for (let i = 0; i < 20; i++) await client.produce('orders', { key: `k${i}`, value: `order ${i}` })
    await client.run('GROUP.RESET', 'billing', 'FORCE', (await client.streams.describe('orders')).id, 0, 1)
    const time = await moment()
    assert.equal(await client.get('expired'), null)
    beforeFlush = { time, content: await contentOf(cluster) }
    await client.run('FLUSHALL')
    await client.streams.delete('orders')
    await client.set('a', 'later')

    assert.deepEqual(await contentOf(null, '--from', directory, '--at', time), beforeFlush.content)
    const report = JSON.parse(
      await run(cluster, 'restore', directory, '--at', time, '--keys', '--keep-existing', '--output', 'json'),
    )
    assert.equal(report.at, time)
    assert.deepEqual(
      [await client.get('a'), await client.get('b'), await client.run('LLEN', 'list')],
      ['later', '2', 300],
    )
    await run(cluster, 'restore', directory, '--at', time, '--stream', 'orders')
    const isOther = (line: string) => !line.startsWith('{"key":"a"')
    assert.deepEqual((await contentOf(cluster)).filter(isOther), beforeFlush.content.filter(isOther))
  })

  it('has no gap and splits no transaction while nodes restart and join', async () => {
    await client.run('MSET', ...accounts.flatMap(name => [name, 100]))
    const fromMs = Date.parse(await moment())
    let isRunning = true
    const transfer = "redis.call('DECRBY', KEYS[1], 7) return redis.call('INCRBY', KEYS[2], 7)"
    const transfers = [0, 1, 2].map(async first => {
      for (let i = first; isRunning; i++)
        await client
          .run('EVAL', transfer, 2, accounts[i % 8]!, accounts[(i + 1 + first) % 8]!)
          .catch(() => {})
    })
    try {
      for (const node of cluster.nodes.slice(0, 2)) {
        await node.stop()
        await node.start()
        await cluster.settled(90_000)
      }
      await cluster.add()
      await cluster.settled(90_000)
    } finally {
      isRunning = false
      await Promise.all(transfers)
    }
    const toMs = Date.now()
    const { ranges, damaged } = await archived(directory)
    assert.deepEqual([ranges.length, damaged], [1, []])

    const balances = new Set<string>()
    for (const share of [0.2, 0.5, 0.8]) {
      const time = new Date(fromMs + share * (toMs - fromMs)).toISOString()
      const lines = await contentOf(null, '--from', directory, '--at', time, '--prefix', 'account:')
      const values = lines.filter(Boolean).map(line => Number(JSON.parse(line).value))
      assert.equal(
        values.reduce((sum, value) => sum + value),
        800,
        `${time}: ${values}`,
      )
      balances.add(values.join())
    }
    assert.ok(balances.size > 1, 'the moments differ')
  })

  it('restores the latest state into a new cluster that archives into the same directory', async () => {
    const last = await contentOf(cluster)
    await archived(directory)
    await client.close()
    await cluster.stop()
    cluster = await startCluster({ nodes: 1, shardCount: 2, settings: settings() })
    const { status, stderr } = await start(cluster, 'restore', directory, '--at', 'latest').ended
    assert.equal(status, 0, stderr)
    assert.match(stderr, /^as of \d{4}-.*Z \(.* ago\): cluster \w+, rolled forward from /)
    assert.deepEqual(await contentOf(cluster), last)
    await archived(directory)
    await cluster.stop()
    const ambiguous = await start(null, 'export', '--from', directory, '--at', 'latest').ended
    assert.match(ambiguous.stderr, /the archives of several clusters: .* choose one with --cluster/)
    assert.deepEqual(
      await contentOf(null, '--from', directory, '--at', beforeFlush.time),
      beforeFlush.content,
    )
  })

  it('names the nearest times instead of restoring an earlier state', async () => {
    const { cluster_id: id, ranges } = (await verified(directory)).find(
      ({ ranges }) => ranges[0]!.from < beforeFlush.time,
    )!
    const copy = join(root, 'copy')
    await cp(directory, copy, { recursive: true })
    // A later backup might need only the newest file of the archive.
    const backups = (await readdir(copy)).filter(name => /^\d{4}-/.test(name)).sort()
    for (const name of backups.slice(1)) await rm(join(copy, name), { recursive: true })
    const exported = (at: string) => start(null, 'export', '--from', copy, '--at', at, '--cluster', id).ended
    const early = await exported('2020-01-01 12:00')
    assert.deepEqual([early.status, early.stdout], [1, ''])
    assert.ok(
      early.stderr.includes(`the nearest time that can be restored is ${ranges[0]!.from}`),
      early.stderr,
    )

    const files = (await readdir(join(copy, 'archive', id))).filter(name => /^\d{9}\./.test(name))
    const newest = join(copy, 'archive', id, files.sort().at(-1)!)
    const bytes = await readFile(newest)
    bytes[bytes.length - 3]! ^= 1
    await writeFile(newest, bytes)
    const damaged = await exported('latest')
    assert.match(
      damaged.stderr,
      /the latest state cannot be restored.*\.entries.*checksum.*the nearest time that can be restored is/,
    )
    await cp(newest.replace(copy, directory), newest)
    await rm(join(copy, 'archive', id, files.at(-2)!))
    assert.match((await exported('latest')).stderr, /\.entries.* it is missing; the nearest time/)
    const check = await start(null, 'backup', 'verify', copy).ended
    assert.equal(check.status, 1)
    assert.match(check.stdout, /it is missing\n {2}can be restored from .* through /)
    assert.match(
      (await start(null, 'export', '--from', copy).ended).stderr,
      /it has continuous backups; add --at/,
    )
  })
})

describe('backup --follow', () => {
  it('archives a restore, hands over to a second process, and stores the last writes when it is interrupted', async () => {
    const root = await mkdtemp(join(tmpdir(), 'roundhouse-follow-'))
    const cluster = await startCluster({ nodes: 1, shardCount: 2 })
    const client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
    const [directory, plain] = [join(root, 'backups'), join(root, 'plain')]
    const first = start(cluster, 'backup', directory, '--follow')
    let second = first
    try {
      await archived(directory)
      await client.run('MSET', 'a', '1', 'b', '2', 'c', '3')
      await client.streams.create('orders', { partitions: 2 })
      await client.produce('orders', 'x')
      await run(cluster, 'backup', plain, '--full-speed')
      await client.run('DEL', 'a', 'b', 'c')
      await client.streams.delete('orders')
      await run(cluster, 'restore', plain, '--overwrite')
      const [{ cluster_id }] = [await archived(directory)]
      const names = await readdir(join(directory, 'archive', cluster_id))
      assert.ok(
        names.some(name => name.endsWith('.image')),
        names.join(),
      )

      second = start(cluster, 'backup', directory, '--follow')
      const replaced = await first.ended
      assert.equal(replaced.status, 1)
      assert.match(replaced.stderr, /another process writes it now/)
      await archived(directory)
      await client.set('last', 'write')
      await moment()
      second.shell.controller.abort()
      const { status, stderr } = await second.ended
      assert.equal(status, 0, stderr)
      assert.deepEqual(await contentOf(null, '--from', directory, '--at', 'latest'), await contentOf(cluster))
      const [{ ranges, backups }] = (await verified(directory)) as [Awaited<ReturnType<typeof archived>>]
      assert.deepEqual([ranges.length, backups], [1, 1])
      const unknown = await start(cluster, 'backup', 'unfollow', 'other').ended
      assert.match(unknown.stderr, /archive "other": expected one that the cluster has: \w+/)
      await run(cluster, 'backup', 'unfollow', /backup unfollow (\w+)/.exec(stderr)![1]!)
    } finally {
      for (const each of [first, second]) each.shell.controller.abort()
      await Promise.all([first.ended, second.ended])
      await client.close()
      await cluster.stop()
      await rm(root, { recursive: true, force: true })
    }
  })

  it('does not succeed if it is interrupted before anything can be restored', async t => {
    const root = await mkdtemp(join(tmpdir(), 'roundhouse-follow-'))
    const cluster = await startCluster({ nodes: 1, shardCount: 1 })
    t.after(() => cluster.stop().then(() => rm(root, { recursive: true, force: true })))
    const { shell, ended } = start(cluster, 'backup', root, '--follow')
    const { write } = shell.stderr
    shell.stderr.write = data => {
      write(data)
      if (String(data).startsWith('following')) shell.controller.abort()
    }
    const { status, stderr } = await ended
    assert.match(`${status} ${stderr}`, /^75 .*nothing can be restored yet/s)
  })

  it('restores the latest state although its backup is replaced while it is read', async t => {
    const root = await mkdtemp(join(tmpdir(), 'roundhouse-follow-'))
    const cluster = await startCluster({ nodes: 1, shardCount: 1 })
    const client = await connect(cluster.addresses)
    t.after(async () => {
      await client.close()
      await cluster.stop()
      await rm(root, { recursive: true, force: true })
    })
    const [directory, later] = [join(root, 'backups'), join(root, 'later')]
    const followOnce = async (key: string, path: string) => {
      await client.set(key, '1')
      const { shell, ended } = start(cluster, 'backup', path, '--follow')
      await archived(path).finally(() => shell.controller.abort())
      await ended
    }
    await followOnce('a', directory)
    await cp(join(directory, 'archive'), join(later, 'archive'), { recursive: true })
    await followOnce('b', later)
    const onMoment = () => {
      if (!existsSync(later)) return
      renameSync(directory, join(root, 'earlier'))
      renameSync(later, directory)
    }
    const storage = directoryStorage(directory)
    const keys = await withRolledBackup(
      { storage, at: 'latest', signal: t.signal, onMoment },
      async ({ manifest }) => manifest.shards[0]!.keys,
    )
    assert.equal(keys, 2)
  })
})
