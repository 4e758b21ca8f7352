import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, beforeEach, describe, it, type TestContext } from 'node:test'
import { EvictionGuard } from '../../../src/backup/restore/evictions.ts'
import { invalid } from '../../../src/base/errors.ts'
import { connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../../src/tools/cli/backup/export.ts'
import { importSubcommand } from '../../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { verifySubcommand } from '../../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { databaseSubcommands } from '../../../src/tools/cli/eviction/database.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { until } from '../../wire/grpc/harness.ts'
import { manifestIn } from '../manifests.ts'

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
const subcommands = [
  backupSubcommand(openState),
  restoreSubcommand,
  exportSubcommand,
  importSubcommand,
  verifySubcommand,
  ...databaseSubcommands,
]
const long = Array.from({ length: 2_500 }, (_, i) => `${i}`).join(' ')

async function attempt(cluster: Cluster, ...args: string[]) {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
  const exit = await runCli(args, shell, subcommands)
  return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
}

async function run(cluster: Cluster, ...args: string[]): Promise<string> {
  const { exit, out, err } = await attempt(cluster, ...args)
  assert.equal(exit, 0, err)
  return out
}

/** Sends commands that are separated by semicolons, and returns the replies other than OK. */
async function send(cluster: Cluster, lines: string): Promise<unknown[]> {
  const connection = await RedisConnection.open(Number(cluster.addresses[0]!.split(':')[1]))
  const replies = await Promise.all(lines.split('; ').map(line => connection.call(line.split(' '))))
  connection.close()
  return replies.filter(reply => reply !== 'OK')
}

const exported = async (cluster: Cluster, ...args: string[]) =>
  (await run(cluster, 'export', ...args))
    .split('\n')
    .filter(line => line !== '')
    .sort()

describe('a backup of databases', () => {
  let from: Cluster
  let to: Cluster
  let directory: string
  const path = (name: string) => join(directory, name)
  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-databases-'))
    from = await startCluster({ nodes: 1, shardCount: 2 })
    to = await startCluster({ nodes: 1, shardCount: 4 })
    await send(from, 'SET a zero')
    await run(from, 'backup', path('plain'), '--format', 'jsonl', '--full-speed')
    await send(
      from,
      `SELECT 1; SET a one PXAT 4000000000000; RPUSH long ${long}; SELECT 3; HSET a f three; XADD s 1-1 f v`,
    )
    await run(from, 'backup', path('full'), '--full-speed')
  })
  beforeEach(() => send(to, 'FLUSHALL'))
  after(async () => {
    await Promise.all([from?.stop(), to?.stop()])
    await rm(directory, { recursive: true, force: true })
  })

  it('has the latest format of its kind', async () => {
    const inLines = ['--format', 'jsonl', '--full-speed']
    await run(from, 'backup', path('lines-1'), '--since', path('full'), ...inLines)
    await run(from, 'backup', path('lines-2'), '--since', path('lines-1'), ...inLines)
    const formats = await Promise.all(
      ['plain', 'lines-1', 'lines-2', 'full'].map(async name => (await manifestIn(path(name))).format),
    )
    assert.deepEqual(formats, [5, 5, 5, 7])
  })

  it('is restored into another shard count, but not over keys of any database', async () => {
    await send(to, 'SELECT 9; SET x 1')
    assert.match((await attempt(to, 'restore', path('full'))).err, /the cluster has 1 keys/)
    await send(to, 'FLUSHALL')
    assert.match(await run(to, 'restore', path('full')), /^restored: 5 keys, 0 records\n/)
    assert.deepEqual(await exported(to), await exported(from))
    assert.deepEqual(await send(to, 'GET a; SELECT 1; GET a; LLEN long; SELECT 3; HGET a f; XLEN s'), [
      'zero',
      'one',
      2_500,
      'three',
      1,
    ])
    await run(to, 'verify')
  })

  it('is restored in part, by prefix or by database', async () => {
    await run(to, 'restore', path('full'), '--prefix', 'a', '--as', 'b')
    assert.deepEqual(await send(to, 'KEYS *; SELECT 1; KEYS *; SELECT 3; KEYS *; SELECT 0; FLUSHDB'), [
      ['b'],
      ['b'],
      ['b'],
    ])
    assert.match(
      (await attempt(to, 'restore', path('full'), '--prefix', 'a', '--as', 'b')).err,
      /exist in database 1/,
    )
    await send(to, 'FLUSHALL; SET a live')
    await run(to, 'restore', path('full'), '--database', '1')
    assert.deepEqual(await send(to, 'GET a; SELECT 1; DBSIZE; SELECT 3; DBSIZE'), ['live', 2, 0])
  })

  it('names the keys whose contents it has left out, and stops at a collection on both sides', async () => {
    const keep = ['restore', path('full'), '--keys', '--keep-existing']
    await send(to, 'SET a new; SELECT 1; DEL a; RPUSH long new; SET other new')
    assert.match((await attempt(to, ...keep)).err, /database 1 would mix .* such as "long"/)
    await send(to, 'SELECT 1; DEL long')
    assert.match(await run(to, ...keep), /kept 1 .*\nleft out: .*\n {2}string: "a"\n.*checked/s)
    const again = ['restore', path('full'), '--database', '3', '--prefix', 's', '--keep-existing']
    const { kept_keys } = JSON.parse(await run(to, ...again, '--dry-run', '--output', 'json'))
    assert.deepEqual(kept_keys, [{ database: 3, key: 's', type: 'stream' }])
  })

  it('is restored into another database, beside the current keys', async () => {
    await run(from, 'backup', path('lines-3'), '--format', 'jsonl', '--full-speed')
    const contents = async (cluster: Cluster, database: string) =>
      (await exported(cluster, '--database', database)).map(line => line.replace(/^.*?key":/, ''))
    for (const [backup, own, into] of [
      ['full', '1', '9'],
      ['full', '1', '0'],
      ['full', '0', '2'],
      ['lines-3', '3', '4'],
    ] as const) {
      await send(to, `FLUSHALL; SELECT ${own}; SET a live`)
      const args = ['restore', path(backup), '--database', own, '--into-database', into]
      await run(to, ...args)
      assert.deepEqual(await contents(to, into), await contents(from, own))
      assert.deepEqual(await send(to, `SELECT ${own}; GET a; DBSIZE`), ['live', 1])
      assert.match((await attempt(to, ...args)).err, /keys with the prefix "" exist/)
      await run(to, 'verify')
    }
    assert.match(
      (await attempt(to, 'restore', path('full'), '--into-database', '2')).err,
      /requires --database/,
    )
  })

  it('is exported in lines without the field `key`, which earlier releases reject, and imported again', async () => {
    const lines = await exported(from, '--database', '1', '--prefix', 'a')
    assert.deepEqual(lines, [
      '{"database":1,"database_key":"a","type":"string","value":"one","expires_at_ms":4000000000000}',
    ])
    await writeFile(path('lines'), `${lines[0]}\n{"key":"b","value":"2"}\n`)
    await run(to, 'import', path('lines'), '--database', '2')
    assert.deepEqual(await send(to, 'KEYS *; SELECT 1; KEYS *; SELECT 2; KEYS *'), [[], ['a'], ['b']])
    await writeFile(path('lines'), '{"database":16,"database_key":"a","value":"1"}\n')
    assert.match((await attempt(to, 'import', path('lines'))).err, /line 1, field "database"/)
  })

  /** Makes the database a cache until the test ends. */
  async function evictIn(t: TestContext, cluster: Cluster, database: number, maxSize = '1.2gb') {
    const client = await connect({ addresses: cluster.addresses, database })
    const limit = async (size: string) => {
      await run(
        cluster,
        ...`database change ${database} --max-size ${size} --eviction ALLKEYS-LRU --yes`.split(' '),
      )
      const evicts = async () => (await client.run('DATABASE.EVICTIONS')) === null
      await until('the limit has changed', async () => (await evicts()) === (size !== 'none'), 30_000)
    }
    t.after(() => limit('none').finally(() => client.close()))
    await limit(maxSize)
  }
  const sizes = (cluster: Cluster) => send(cluster, 'DBSIZE; SELECT 1; DBSIZE; SELECT 3; DBSIZE').then(String)

  it('is restored without a database that evicts, unless that is selected by name', async t => {
    await evictIn(t, to, 1)
    for (const [backup, ...flags] of [['full'], ['full', '--keys', '--keep-existing'], ['lines-1']]) {
      await send(to, 'FLUSHALL')
      assert.match(
        await run(to, 'restore', path(backup!), ...flags),
        /database 1: it was skipped because it evicts/,
      )
      assert.equal(await sizes(to), '1,0,2')
    }
    for (const flags of ['--database 1', '--database 3 --into-database 1'])
      await assert.rejects(run(to, 'restore', path('full'), ...flags.split(' ')), /database 1 evicts keys/)
  })

  it('fails after restoring the other keys if it must leave one out', async () => {
    await send(to, 'FLUSHALL; SET old: 1; SET old:a 2')
    await run(to, 'backup', path('renamed'), '--full-speed')
    const { exit, out, err } = await attempt(
      to,
      'restore',
      path('renamed'),
      '--prefix',
      'old:',
      '--as',
      '',
      '--keep-existing',
    )
    assert.match(
      `${exit} ${out}${err}`,
      /^1 .*not as in the backup: key "old:": its new name would have 0 bytes/s,
    )
    assert.equal(String(await send(to, 'GET a; FLUSHALL')), '2')
  })

  it('is restored with advice on only those limits that the cluster lacks', async t => {
    await evictIn(t, to, 5)
    await send(to, 'SET a zero')
    await run(to, 'backup', path('limited'), '--full-speed')
    const restore = () => run(to, 'restore', path('limited'), '--keys', '--keep-existing')
    assert.doesNotMatch(await restore(), /limit|database change/)
    for (const change of ['--eviction noeviction', '--eviction allkeys-lru --max-size 1MiB']) {
      await run(to, ...`database change 5 ${change} --yes`.split(' '))
      assert.match(
        await restore(),
        /^ {2}roundhouse database change 5 --max-size \d+B --eviction allkeys-lru$/m,
      )
    }
  })

  it('restores the limit of a database, unless that has other keys or gets only some', async t => {
    await evictIn(t, to, 5)
    await send(to, 'FLUSHALL; SELECT 5; SET cached 1')
    await run(to, 'backup', path('cache'), '--full-speed')
    const limitAfter = async (commands: string, ...flags: string[]) => {
      await evictIn(t, to, 5, 'none')
      await send(to, commands)
      const out = await run(to, 'restore', path('cache'), ...flags)
      assert.equal(String(await send(to, 'SELECT 5; GET cached')), '1')
      const isSet = /^database 5: limited to .* with allkeys-lru$/m.test(out)
      assert.equal(/roundhouse database change 5/.test(out), !isSet)
      if (isSet)
        await until(
          'the limit is set',
          async () => /^5 .*allkeys-lru/m.test(await run(to, 'database', 'list')),
          30_000,
        )
      return isSet
    }
    assert.equal(await limitAfter('FLUSHALL'), true)
    assert.equal(await limitAfter('FLUSHALL; SET a 1', '--database', '5'), true)
    assert.equal(await limitAfter('FLUSHALL; SELECT 5; SET precious 1', '--keep-existing'), false)
    assert.equal(await limitAfter('FLUSHALL', '--prefix', 'cache'), false)
  })

  it('gets a skipped database if it no longer evicts when the restore resumes', async t => {
    await evictIn(t, to, 1)
    t.mock.method(EvictionGuard.prototype, 'confirm', () => Promise.reject(invalid('run', 'another')), {
      times: 1,
    })
    await assert.rejects(run(to, 'restore', path('full')))
    await run(to, 'database', 'change', '1', '--max-size', 'none')
    await run(to, 'restore', path('full'))
    assert.equal(await sizes(to), '1,2,2')
  })

  it('is restored without a database 0 that evicts, unless it has nothing else', async t => {
    await evictIn(t, from, 0)
    await send(from, 'FLUSHALL')
    await assert.rejects(run(from, 'restore', path('plain')), /database 0 evicts keys/)
    const report = JSON.parse(await run(from, 'restore', path('full'), '--output', 'json'))
    assert.deepEqual([report.skipped_databases, await sizes(from)], [[0], '0,2,2'])
  })
})
