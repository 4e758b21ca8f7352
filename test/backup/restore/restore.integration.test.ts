import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { appendFile, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { credentials } from '@grpc/grpc-js'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import { type RestoreOptions, type RestoreTarget, restore } from '../../../src/backup/restore/restore.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { AdminClient, type RestoreRequest } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../../src/tools/cli/backup/export.ts'
import { ExportFile } from '../../../src/tools/cli/backup/export-file.ts'
import { importSubcommand } from '../../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { restoreTargetOf } from '../../../src/tools/cli/backup/restore-target.ts'
import { statusSubcommand } from '../../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { linesIn } from '../backup-lines.ts'
import { manifestIn } from '../manifests.ts'

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
const subcommands = [
  backupSubcommand(openState),
  restoreSubcommand,
  exportSubcommand,
  importSubcommand,
  statusSubcommand,
]

describe('a restore', () => {
  let from: Cluster
  let to: Cluster
  let source: Client
  let target: Client
  let nodes: Nodes
  let calls: RestoreTarget
  const { signal } = new AbortController()
  let baseDir: string
  let directory: string
  before(async () => {
    baseDir = await mkdtemp(join(tmpdir(), 'roundhouse-restore-'))
    directory = join(baseDir, 'backup')
    from = await startCluster({ nodes: 1, shardCount: 4 })
    to = await startCluster({ nodes: 1, shardCount: 8 })
    source = await connect(from.addresses)
    target = await connect(to.addresses)
    nodes = new Nodes(to.addresses, 20_000, signal)
    calls = restoreTargetOf(nodes, await nodes.connected())
    await fill(source)
    await run(from, 'backup', directory, '--full-speed')
  })
  after(async () => {
    nodes?.close()
    await Promise.all([source?.close(), target?.close()])
    await Promise.all([from?.stop(), to?.stop()])
    await rm(baseDir, { recursive: true, force: true })
  })

  const attempt = async (cluster: Cluster, ...args: string[]) => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
    const exit = await runCli(args, shell, subcommands)
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }
  const run = async (cluster: Cluster, ...args: string[]) => {
    const { exit, out, err } = await attempt(cluster, ...args)
    assert.equal(exit, 0, err)
    return out
  }

  it('rejects a damaged backup before writing anything, and restores the intact part on request', async () => {
    const path = join(directory, 'shard-0002.blocks')
    const whole = await readFile(path)
    await writeFile(path, whole.subarray(0, whole.length - 1))
    const { exit, err } = await attempt(to, 'restore', directory)
    assert.equal(exit, 1)
    assert.match(err, /shard-0002\.blocks/)
    assert.equal(await target.run('DBSIZE'), 0)
    const rest = await attempt(to, 'restore', directory, '--skip-damaged', '--prefix', 'key:')
    assert.match(rest.err, /^skipped: .*shard-0002\.blocks/)
    const lost = (await manifestIn(directory)).shards[2]!
    const count = Number(await target.run('DBSIZE'))
    assert.ok(count < 50 && count >= 50 - lost.keys, `${count} keys`)
    await target.run('FLUSHALL')
    await writeFile(path, whole)
  })

  it('does not treat a cluster with only geo objects as empty, and `import` keeps them', async () => {
    const [here, lines] = [{ latitude: 1, longitude: 2 }, join(baseDir, 'places.jsonl')]
    await target.geo.save('own', 'a', here)
    assert.match((await attempt(to, 'restore', directory)).err, /has geo objects/)
    const line = (location: string) =>
      `${JSON.stringify({ namespace: 'own', place: location, latitude: 5, longitude: 6, expires_at_ms: 4e12 })}\n`
    await writeFile(lines, line('a') + line('b'))
    assert.match(await run(to, 'import', lines), /1 geo object, 0 records; kept 1 /)
    assert.deepEqual(await target.geo.get('own', 'a'), here)
    await run(to, 'import', lines, '--overwrite')
    assert.deepEqual(await target.geo.get('own', 'a'), { latitude: 5, longitude: 6 })
    await target.geo.drop('own')
  })

  it('has an `export` to a file that resumes after the last complete shard, with the same state', async t => {
    const path = join(baseDir, 'export.jsonl')
    const expected = await run(from, 'export')
    const reached = t.mock.method(ExportFile.prototype, 'reached')
    reached.mock.mockImplementationOnce(
      () => Promise.reject(new RoundhouseError('NO_SPACE', { what: 'export', why: 'for the test' })),
      2,
    )
    assert.notEqual((await attempt(from, 'export', '--file', path)).exit, 0)
    await assert.rejects(readFile(path), { code: 'ENOENT' })
    await appendFile(`${path}.part`, '{"key":"half a li')
    // The finished shards cannot have this transaction, so the others must not have it either.
    const later = Array.from({ length: 20 }, (_, i) => `later:${i}`)
    await source.run('MSET', ...later.flatMap(key => [key, '1']))
    const { exit, err } = await attempt(from, 'export', '--file', path)
    await source.run('DEL', ...later)
    assert.equal(exit, 0, err)
    assert.deepEqual(
      reached.mock.calls.map(({ arguments: [next] }) => next),
      [1, 2, 3, 3, 4],
    )
    assert.equal(await readFile(path, 'utf8'), expected)
    assert.deepEqual(
      (await readdir(baseDir)).filter(name => name.startsWith('export.')),
      ['export.jsonl'],
    )
    assert.match((await attempt(from, 'export', '--file', path)).err, /it exists/)
  })

  it('has the same contents in both formats, which `export` reads without a cluster', async () => {
    const lines = join(baseDir, 'lines')
    const counts = async (...args: string[]) => {
      // The previous test's transaction may be unfinished, and the backup then holds writes.
      const { started, finished, bytes, held_ms, ...rest } = JSON.parse(
        await run(from, 'backup', ...args, '-o', 'json'),
      )
      return rest
    }
    assert.deepEqual(
      await counts(lines, '--format', 'jsonl', '--full-speed'),
      await counts('verify', directory),
    )
    assert.deepEqual(await linesOf(lines), await linesOf(directory))
    for (const choice of [[], ['--prefix', 'key:1'], ['--stream', 'orders']]) {
      const shell = fakeShell({ ROUNDHOUSE_NODE: 'not an address' })
      assert.equal(await runCli(['export', '--from', directory, ...choice], shell, subcommands), 0)
      assert.equal(shell.stdout.text(), await run(from, 'export', ...choice))
    }
    assert.match((await attempt(from, 'export', '--from', lines)).err, /already in JSON lines/)
  })

  it('reproduces every key, expiry, record, position and offset in a cluster with a different shard count', async () => {
    const out = await run(to, 'restore', directory)
    assert.match(out, /^restored: 58 keys, 1 geo object, 55 records\n/)
    assert.doesNotMatch(out, /retention/)
    assert.equal((await target.streams.describe('orders')).retentionMs, 7 * 86_400_000)
    const copied = join(baseDir, 'copied')
    await run(to, 'backup', copied, '--full-speed')
    assert.deepEqual(await linesOf(copied), await linesOf(directory))
    assert.ok(
      (await linesOf(copied)).some(line => line.includes('"metadata":"of a Kafka client","leader_epoch":4')),
    )
    assert.deepEqual(await target.geo.fences('bikes'), await source.geo.fences('bikes'))
    assert.equal((await target.streams.describe('yard')).parts.length, 64)
  })

  it('never reuses a revision or a stream ID', async () => {
    const { shards, streams } = await manifestIn(directory)
    // Adds a margin for what the old cluster may have written after the backup.
    const before = Math.max(...shards.map(({ revision }) => revision)) + 2 ** 32
    for (const key of ['key:1', 'key:2', 'hash'])
      assert.ok(Number(await target.run('KEY.REVISION', key)) > before, key)
    const oldIds = streams.map(({ id }) => id)
    for (const { name, id } of await target.streams.list()) assert.ok(id > Math.max(...oldIds), name)
  })

  it('overwrites existing data only on request', async () => {
    await target.set('key:1', 'changed')
    assert.match((await attempt(to, 'restore', directory)).err, /the cluster has 58 keys and 3 streams/)
    assert.match(
      (await attempt(to, 'restore', directory, '--prefix', 'key:')).err,
      /keys with the prefix "key:" exist/,
    )
    assert.match(
      (await attempt(to, 'restore', directory, '--stream', 'orders')).err,
      /the stream orders exists/,
    )
    assert.equal(await target.get('key:1'), 'changed')
    await run(to, 'restore', directory, '--overwrite', '--prefix', 'key:')
    assert.equal(await target.get('key:1'), 'value 1')
  })

  /** Calls `restore` with all shards of the backup or none, and some changes to the cluster's calls. */
  const restoreWith = async (
    hasShards: boolean,
    options: Partial<RestoreOptions>,
    changed: Partial<RestoreTarget> = {},
  ) => {
    const manifest = await manifestIn(directory)
    const given = { prefixes: [], streams: ['orders'], as: null, isDryRun: false, signal, onProgress() {} }
    return await restore(
      directoryStorage(directory),
      { ...manifest, shards: hasShards ? manifest.shards : [] },
      { ...calls, ...changed },
      { ...given, rule: 'reject', ...options },
    )
  }

  it('neither replaces a stream with an incomplete one, nor takes that for complete later', async () => {
    const before = await target.streams.describe('orders')
    const { keptStreams, skipped } = await restoreWith(false, { rule: 'overwrite' })
    assert.deepEqual([keptStreams, skipped.map(({ what }) => what)], [['orders'], ['stream orders']])
    assert.deepEqual(await target.streams.describe('orders'), before)

    const { staged } = calls
    const publish: typeof staged.publish = (...args) =>
      staged.publish(...args).then(() => assert.fail('interrupted'))
    await assert.rejects(
      restoreWith(false, { as: 'part' }, { staged: { ...staged, publish } }),
      /interrupted/,
    )
    await assert.rejects(restoreWith(true, { as: 'part' }), /is unfinished/)
    await restoreWith(true, { as: 'part', rule: 'overwrite' })
    const endsOf = ({ parts }: typeof before) => parts.map(({ end }) => end)
    assert.deepEqual(endsOf(await target.streams.describe('part')), endsOf(before))
    await target.streams.delete('part')
  })

  it('stops before it writes if a client has filled a stream since the check for conflicts', async () => {
    let reads = 0
    const streams = async () => new Map(reads++ === 0 ? [] : [['orders', 1]])
    await assert.rejects(restoreWith(true, {}, { streams }), /just written to the stream orders; --overwrite/)
    await run(to, 'restore', '--give-up')
  })

  it('does not replace a stream that a fence writes to, and changes nothing until the fence is deleted', async () => {
    await target.set('key:1', 'changed')
    for (const chosen of [[], ['--stream', 'yard']]) {
      const { exit, err } = await attempt(to, 'restore', directory, '--overwrite', ...chosen)
      assert.equal(exit, 1)
      assert.match(err, /fence yard writes to yard; delete the fence first/)
    }
    assert.equal(await target.get('key:1'), 'changed')
    await target.geo.deleteFence('bikes', 'yard')
    const area = { circle: { latitude: 1, longitude: 1, meters: 5 } }
    await target.geo.createFence('bikes', 'yard', { area, stream: 'another' })
    await run(to, 'restore', directory, '--overwrite')
    assert.equal(await target.get('key:1'), 'value 1')
    assert.deepEqual(await target.geo.fences('bikes'), await source.geo.fences('bikes'))
  })

  it('adds selected keys and streams to the existing data', async () => {
    assert.equal(
      await run(to, 'restore', directory, '--prefix', 'key:', '--as', 'old:'),
      'restored: 50 keys, 0 records\nchecked: counts and checksums match the backup\n',
    )
    assert.equal(await target.get('old:49'), 'value 49')
    await run(to, 'restore', directory, '--stream', 'orders', '--as', 'orders-then')
    const { parts } = await target.streams.describe('orders-then')
    assert.deepEqual(
      parts.map(({ start, end }) => [start, end]),
      [
        [1, 5],
        [0, 50],
      ],
    )
  })

  it('`import` writes what `export` prints, and keeps existing data', async () => {
    await clear(target)
    const file = join(baseDir, 'all.jsonl')
    await writeFile(file, await run(from, 'export'))
    assert.match(await run(to, 'import', file), /^imported: 58 keys, 1 geo object, 55 records\n/)
    const copied = join(baseDir, 'imported')
    await run(to, 'backup', copied, '--full-speed')
    assert.deepEqual(await linesOf(copied), await linesOf(directory))

    const chosen = (await run(from, 'export', '--prefix', 'key:1')).trim().split('\n')
    assert.equal(chosen.length, 11)
    assert.ok(chosen.every(line => line.startsWith('{"key":"key:1')))
    const all = (await readFile(file, 'utf8')).split('\n')
    for (const prefixes of [
      ['key:12', 'key:2'],
      ['key:1', 'other'],
      ['key:1', `key:1${'x'.repeat(5_000)}`],
    ]) {
      const printed = await run(from, 'export', ...prefixes.flatMap(prefix => ['--prefix', prefix]))
      const expected = all.filter(line => prefixes.some(prefix => line.startsWith(`{"key":"${prefix}`)))
      assert.deepEqual(printed.trim().split('\n'), expected)
    }
    const lines = [
      { key: 'key:1', value: 'another' },
      { key: 'new', type: 'list', value: ['a', { base64: '/w==' }] },
      { stream: 'orders', value: 'one more', partition: 0 },
    ]
    await writeFile(file, lines.map(line => `${JSON.stringify(line)}\n`).join(''))
    assert.match(
      await run(to, 'import', file),
      /^imported: 1 key, 0 geo objects, 1 record; kept 1 that already existed/,
    )
    assert.equal(await target.get('key:1'), 'value 1')
    assert.equal((await target.streams.describe('orders')).parts[0]!.end, 6)
    const good = [
      { key: 'a', value: '1' },
      { stream: 'orders', value: 'once', partition: 0 },
    ]
    const text = good.map(line => `${JSON.stringify(line)}\n`).join('')
    await writeFile(file, `${text}{"key": "b", "value": null}\n`)
    const { err } = await attempt(to, 'import', file)
    assert.match(err, /line 3, field "value": .* a string/)
    assert.match(err, /--from-line 3\n/)
    await writeFile(file, `${text}{"key": "b", "value": "2"}\n`)
    assert.match(
      await run(to, 'import', file, '--from-line', '3'),
      /^imported: 1 key, 0 geo objects, 0 records/,
    )
    assert.equal((await target.streams.describe('orders')).parts[0]!.end, 7)
  })

  it('`import` reads a handwritten file: UTF-16, blank lines, JSON values and ttl', async () => {
    await clear(target)
    const file = join(baseDir, 'handwritten.jsonl')
    const lines = ['{"key":"a","value":{"n": 1},"ttl":600}', ' ', '{"key":"b","value":2}']
    await writeFile(file, Buffer.from(`\ufeff${lines.join('\r\n')}`, 'utf16le'))
    const { exit, err } = await attempt(to, 'import', file)
    assert.equal(exit, 0, err)
    assert.deepEqual([await target.get('a'), await target.get('b')], ['{"n": 1}', '2'])
    const ttl = Number(await target.run('TTL', 'a'))
    assert.ok(ttl > 0 && ttl <= 600, String(ttl))
  })

  it('`import` reads a JSON array, and resumes at the object that it rejected', async () => {
    await clear(target)
    const file = join(baseDir, 'array.json')
    const write = (value: unknown) =>
      writeFile(
        file,
        JSON.stringify(
          [
            { key: 'a', value: '1' },
            { key: 'b', value },
          ],
          null,
          2,
        ),
      )
    await write(null)
    assert.match(
      (await attempt(to, 'import', file)).err,
      /before object 2 .* --from-line 2\n.*object 2, field "value"/s,
    )
    await write('2')
    assert.match(
      await run(to, 'import', file, '--from-line', '2'),
      /^imported: 1 key, 0 geo objects, 0 records\n/,
    )
    assert.deepEqual([await target.get('a'), await target.get('b')], ['1', '2'])
  })

  it('`import` exposes a large key only when it is complete, and not at all if its lines are truncated', async () => {
    await clear(target)
    const file = join(baseDir, 'long.jsonl')
    const part = (value: string[], more: object) => JSON.stringify({ key: 'l', type: 'list', value, ...more })
    const expiry = { expires_at_ms: 4000000000123 }
    const first = part(['a', 'b'], { ...expiry, more: true })
    const next = part(['c'], { ...expiry, more: true })
    const other = '{"key":"another","value":"1"}'
    for (const lines of [[first], [first, other], [first, next, '{}']]) {
      await writeFile(file, [other, ...lines].join('\n'))
      const { exit, err } = await attempt(to, 'import', file)
      assert.equal(exit, 1)
      assert.match(err, /--from-line 2\n/)
      assert.match(err, /invalid line [34]/)
      assert.equal(await target.run('DBSIZE'), 1)
    }
    await writeFile(file, [first, next, part(['d'], expiry)].join('\n'))
    assert.match(await run(to, 'import', file), /^imported: 1 key,/)
    assert.deepEqual(await target.run('LRANGE', 'l', 0, -1), ['a', 'b', 'c', 'd'])
    assert.equal(await target.run('PEXPIRETIME', 'l'), 4000000000123)
    assert.match(await run(to, 'import', file), /^imported: 0 keys.*; kept 1 that already existed/)
    await writeFile(file, [part(['e'], { more: true }), part(['f'], {})].join('\n'))
    assert.match(await run(to, 'import', file, '--overwrite'), /^imported: 1 key,/)
    assert.deepEqual(await target.run('LRANGE', 'l', 0, -1), ['e', 'f'])
    assert.equal(await target.run('PEXPIRETIME', 'l'), -1)
    const over = { expires_at_ms: 1 }
    await writeFile(file, [part(['e'], { ...over, more: true }), part(['f'], over)].join('\n'))
    assert.match(await run(to, 'import', file, '--overwrite'), /^imported: 0 keys.*; 1 had expired/)
    assert.equal(await target.run('DBSIZE'), 1)
  })

  it('reads from a pipe, and writes nothing if the input is truncated', async () => {
    await clear(target)
    const written = fakeShell({ ROUNDHOUSE_NODE: from.addresses[0]! })
    assert.equal(await runCli(['backup', '-'], written, subcommands), 0)
    const archive = written.stdout.bytes()
    const piped = async (bytes: Buffer) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: to.addresses[0]! }, false, Readable.from([bytes]))
      const exit = await runCli(['restore', '-'], shell, subcommands)
      return { exit, text: shell.stdout.text() + shell.stderr.text() }
    }
    const truncated = await piped(archive.subarray(0, -2_000))
    assert.equal(truncated.exit, 1)
    assert.match(truncated.text, /truncated/)
    assert.equal(await target.run('DBSIZE'), 0)
    const whole = await piped(archive)
    assert.equal(whole.exit, 0, whole.text)
    const copied = join(baseDir, 'piped')
    await run(to, 'backup', copied, '--full-speed')
    assert.deepEqual(await linesOf(copied), await linesOf(directory))
  })

  it('resumes after an interruption and reaches the same result', async () => {
    await clear(target)
    const manifest = await manifestIn(directory)
    // Simulates a process of release 0.6 that died in the middle of a list and of a partition.
    await target.run('RPUSH', 'list', '0', '1', '2')
    await target.streams.create('orders', { partitions: 2 })
    const choice = createHash('sha256').update('[[],[],null]').digest('hex').slice(0, 16)
    const backup = `${manifest.cluster_id} ${manifest.started}`
    const note = JSON.stringify({ backup, choice, shards: '', hasStreams: true })
    const admin = new AdminClient(to.addresses[0]!, credentials.createInsecure())
    const call = promisify(admin.restore.bind(admin) as (request: RestoreRequest, done: () => void) => void)
    await call({ note, holdsClients: true, replacedStreams: [], restoreId: '' })
    admin.close()
    await assert.rejects(target.with({ timeout: 300 }).get('key:1'), /a backup is being restored/)
    assert.match(await run(to, 'status'), /while a backup is being restored/)
    assert.match(
      (await attempt(to, 'restore', directory, '--prefix', 'x')).err,
      /is unfinished on this cluster/,
    )
    await run(to, 'restore', directory)
    assert.equal(await target.get('key:1'), 'value 1')
    const copied = join(baseDir, 'resumed')
    await run(to, 'backup', copied, '--full-speed')
    assert.deepEqual(await linesOf(copied), await linesOf(directory))
  })
})

async function fill(client: Client): Promise<void> {
  for (let i = 0; i < 50; i++) await client.set(`key:${i}`, `value ${i}`)
  await client.buffers.set('binary', Buffer.from([0, 255, 10, 13]))
  await client.run('SET', 'leaves', 'later', 'PXAT', '4000000000123')
  await client.run('RPUSH', 'list', ...Array.from({ length: 2_500 }, (_, i) => String(i)))
  await client.run('HSET', 'hash', 'b', '2', 'a', '1', '', 'empty')
  await client.run('PEXPIREAT', 'hash', '4000000000456')
  await client.hsetex('hash', 'leaves', 'sooner', 1_000_000)
  await client.run('SADD', 'set', 'x', 'y', 'm'.repeat(600))
  await client.run('ZADD', 'scores', 'inf', 'top', '0.1', 'tenth', '-1e300', 'low', '7', 'n'.repeat(600))
  await client.run('SET', '\u2028', 'a line separator')
  await client.run('SET', 'empty', '')
  await client.run('GEO.SAVE', 'bikes', '7', '52.500000000000014', '13.4')
  const circle = { latitude: 52.5, longitude: 13.4, meters: 1_000 }
  await client.geo.createFence('bikes', 'yard', {
    area: { circle },
    stream: 'yard',
    detect: ['exit', 'inside'],
  })
  await client.run('GEO.SAVE', 'bikes', '7', '52.500000000000014', '13.4')
  await client.streams.create('orders', { partitions: 2, retentionMs: 7 * 24 * 3_600_000 })
  await client.streams.create('gone', { partitions: 1 })
  await client.produce('gone', ['a', 'b'], { partition: 0 })
  await client.streams.truncate('gone', { before: 2 })
  const headers = [
    ['b', '1'],
    ['1', '2'],
    ['b', '3'],
  ] as const
  for (let i = 0; i < 5; i++)
    await client.produce('orders', { value: `${i}`, key: 'k', headers, type: 7 }, { partition: 0 })
  await client.streams.truncate('orders', { before: 1, partition: 0 })
  await client.produce(
    'orders',
    Array.from({ length: 50 }, (_, i) => `${i}`),
    { partition: 1 },
  )
  const orders = (await client.streams.list()).find(({ name }) => name === 'orders')!
  await client.run('GROUP.RESET', 'billing', String(orders.id), '1', '20')
  const offsets = [
    { stream: orders.id, partition: 0, offset: 3, metadata: 'of a Kafka client', leaderEpoch: 4 },
  ]
  const commit = { member: '', instance: null, generation: -1, offsets }
  await client.run('GROUP.KAFKA.COMMIT', 'billing', JSON.stringify(commit))
}

async function clear(client: Client): Promise<void> {
  await client.geo.deleteFence('bikes', 'yard')
  await client.run('FLUSHALL')
  await client.geo.drop('bikes')
  for (const { name } of await client.streams.list()) await client.streams.delete(name)
  await client.run('GROUP.DELETE', 'billing')
}

/** Returns the distinct lines of all files in a fixed order, without the values that a cluster reassigns. */
async function linesOf(directory: string): Promise<string[]> {
  const lines = (await linesIn(directory)).map(line => line.replace(/"stream_id":\d+,/, ''))
  return [...new Set(lines)].sort()
}
