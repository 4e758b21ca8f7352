import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import type { Rule } from '../../../src/backup/restore/note.ts'
import type { Report } from '../../../src/backup/restore/report.ts'
import { type RestoreTarget, restore } from '../../../src/backup/restore/restore.ts'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { ClusterNodeClient, CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { AdminClient, WriteImageRequest } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import type { ImageChunk } from '../../../src/cluster/shard/catch-up/image-uploads.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../../src/tools/cli/backup/export.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { restoreTargetOf } from '../../../src/tools/cli/backup/restore-target.ts'
import { verifySubcommand } from '../../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { manifestIn } from '../manifests.ts'

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
const subcommands = [backupSubcommand(openState), restoreSubcommand, exportSubcommand, verifySubcommand]
const shardCount = 4
const briefMs = 1_500

async function run(cluster: Cluster, ...args: string[]): Promise<string> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses.join() })
  assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
  return shell.stdout.text()
}

/** The lines of an export, without the IDs of streams. */
async function contentOf(cluster: Cluster): Promise<string[]> {
  const lines = (await run(cluster, 'export')).replace(/"(stream_)?id":\d+,/g, '').split('\n')
  return lines.sort()
}

describe('a restore into as many shards', () => {
  let from: Cluster
  let source: Client
  let directory: string
  let expected: string[]
  let oldRevision: number

  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-images-'))
    from = await startCluster({ nodes: 1, shardCount })
    source = await connect(from.addresses)
    await fill(source, from)
    const expiredAtMs = Date.now() + briefMs
    await source.run('HSET', 'brief:hash', 'a', '1', 'b', '2')
    await source.run('HPEXPIRE', 'brief:hash', 600_000, 'FIELDS', 1, 'a')
    await source.run('RPUSH', 'brief:list', 'a', 'b')
    await source.run('SET', 'brief:text', 'a')
    for (const key of ['brief:hash', 'brief:list', 'brief:text'])
      await source.run('PEXPIREAT', key, expiredAtMs)
    await run(from, 'backup', directory, '--full-speed')
    oldRevision = Math.max(...(await manifestIn(directory)).shards.map(({ revision }) => revision))
    await pause(expiredAtMs + 100 - Date.now())
    await source.run('DEL', 'brief:hash', 'brief:list', 'brief:text')
    expected = await contentOf(from)
  })
  after(async () => {
    await source?.close()
    await from?.stop()
    await rm(directory, { recursive: true, force: true })
  })

  /** Provides a new cluster, and a way to restore into it. */
  async function withCluster(
    options: Parameters<typeof startCluster>[0],
    test: (to: Cluster, client: Client, restoreWith: RestoreWith) => Promise<void>,
  ): Promise<void> {
    const to = await startCluster({ shardCount, ...options })
    const client = await connect(to.addresses)
    const { signal } = new AbortController()
    const nodes = new Nodes(to.addresses, 20_000, signal)
    const restoreWith: RestoreWith = async ({
      change = (chunk: ImageChunk) => chunk,
      rule = 'reject',
      path,
      extendsTtl = false,
      failsAt,
    } = {}) => {
      const target = restoreTargetOf(nodes, await nodes.connected())
      const watched =
        (nodeFor: RestoreTarget['images']['nodeFor']): typeof nodeFor =>
        async shard => {
          const node = await nodeFor(shard)
          return { write: async chunk => node.write(await change(chunk)), install: node.install }
        }
      const changed: RestoreTarget = {
        ...target,
        run: (command, args) =>
          command === failsAt ? assert.fail('interrupted') : target.run(command, args),
        images: { ...target.images, nodeFor: watched(target.images.nodeFor) },
        staged: { ...target.staged, nodeFor: watched(target.staged.nodeFor) },
      }
      const choice = { prefixes: [], streams: [], as: null }
      const backup = path ?? directory
      const options = { ...choice, rule, extendsTtl, isDryRun: false, signal, onProgress: () => {} }
      return await restore(directoryStorage(backup), await manifestIn(backup), changed, options)
    }
    try {
      await test(to, client, restoreWith)
    } finally {
      nodes.close()
      await client.close()
      await to.stop()
    }
  }

  it('installs every shard at all replicas, also at one that was down', () =>
    withCluster({ nodes: 3 }, async (to, client, restoreWith) => {
      await to.nodes[2]!.stop()
      await client.geo.save('cars', 'a', { latitude: 7, longitude: 8 })
      const { keys, places, kept, records, expired, loaded } = await restoreWith({ rule: 'keep' })
      assert.deepEqual([keys, places, kept, records, expired, loaded], [207, 1, 1, 60, 3, shardCount])
      assert.equal(await client.run('DBSIZE'), 206)
      assert.deepEqual(await client.geo.get('cars', 'a'), { latitude: 7, longitude: 8 })
      const isOther = (line: string) => !line.includes('"place":"a"')
      assert.deepEqual((await contentOf(to)).filter(isOther), expected.filter(isOther))

      const { revision } = (await client.getrev('key:1'))!
      assert.ok(revision > oldRevision + 86_400 * 100_000, `revision ${revision}`)
      assert.ok((await client.streams.describe('orders')).id > (await source.streams.describe('orders')).id)
      await client.run('RPUSH', '{list}new', 'x')
      await client.produce('orders', 'next', { partition: 0 })
      assert.deepEqual(await client.run('LRANGE', '{list}new', 0, -1), ['x'])

      await to.nodes[2]!.start()
      await to.settled()
      const deadlineMs = Date.now() + 20_000
      const verify = () => run(to, 'verify').catch((error: Error) => error.message)
      let report = await verify()
      while (!report.includes('5 of 5') && Date.now() < deadlineMs) report = await pause(200).then(verify)
      assert.match(report, /5 of 5 shards: all replicas are equal/)
    }))

  it('rejects a damaged upload, and resumes without installing a shard twice', () =>
    withCluster({ nodes: 1 }, async (to, _, restoreWith) => {
      const flip = (part: RegExp, isCrcFixed: boolean) => (chunk: ImageChunk) => {
        if (!part.test(chunk.part)) return chunk
        const data = Buffer.from(chunk.data)
        data[data.length - 1]! ^= 1
        return { ...chunk, data, crc: isCrcFixed ? crc32(data) : chunk.crc }
      }
      await assert.rejects(restoreWith({ change: flip(/rows/, false) }), /checksum mismatch in rows/)
      await assert.rejects(restoreWith({ change: flip(/rows/, true) }), /row checksum mismatch/)
      assert.match(
        await run(to, 'restore', directory, '--dry-run'),
        /^would restore: 207 keys[^\n]*records; 3 had/,
      )
      await assert.rejects(restoreWith({ change: flip(/^log/, true) }), /records \d+ to \d+ are missing/)
      const report = await restoreWith({
        change: chunk => (chunk.part === 'rows' ? assert.fail('a second upload') : chunk),
      })
      assert.deepEqual([report.keys, report.records], [207, 60])
      assert.deepEqual(await contentOf(to), expected)
    }))

  it('extends expiry times by the same amount when it is resumed', () =>
    withCluster({ nodes: 1 }, async (to, client, restoreWith) => {
      const startedMs = Date.now()
      await assert.rejects(restoreWith({ extendsTtl: true, change: () => assert.fail('lost') }), /lost/)
      const resumedMs = Date.now()
      await assert.rejects(restoreWith(), /another backup or selection/)
      await run(to, 'restore', directory, '--extend-ttl')
      const { started, shards } = await manifestIn(directory)
      const { time } = shards[shardOfSlot(slotOf(Buffer.from('large')), shardCount)]!
      const [saved, restored] = await Promise.all(
        [source, client].map(each => each.run('PEXPIRETIME', 'large')),
      )
      const fromMs = Number(restored) - Number(saved) + Math.max(Date.parse(started), Date.parse(time))
      assert.ok(fromMs >= startedMs - briefMs && fromMs <= resumedMs, `${fromMs - startedMs} ms`)
    }))

  it('keeps the other requests of a connection intact after an upload', () =>
    withCluster({ nodes: 1 }, async (to, client) => {
      const nodes = new Nodes(to.addresses, 20_000, new AbortController().signal)
      const link = await nodes.link()
      const chunk = WriteImageRequest.create({
        imageId: 'a'.repeat(32),
        part: 'rows',
        data: Buffer.alloc(99),
      })
      assert.equal((await link.call(AdminClient, admin => admin.writeImage, chunk, 20_000)).ok, false)
      const value = randomBytes(500_000).toString('hex')
      const request = CommandRequest.fromPartial({
        command: 'SET',
        key: 'a',
        args: [Buffer.from(value)],
      })
      await link.call(ClusterNodeClient, node => node.runCommand, request, 20_000)
      nodes.close()
      assert.equal(await client.run('GET', 'a'), value)
    }))

  it('uploads over TLS', async () => {
    const certificates = new CertificateDirectory('node1', 'admin:admin')
    const { ca, ...admin } = certificates.of('admin')
    const to = await startCluster({
      nodes: 1,
      shardCount,
      tls: { ca, node: certificates.of('node1'), admin },
    })
    try {
      const flags = ['--tls-ca-path', ca, '--tls-cert-path', admin.cert, '--tls-key-path', admin.key]
      assert.match(await run(to, 'restore', directory, ...flags), /207 keys/)
    } finally {
      await to.stop()
    }
  })

  it('merges into a shard that has keys, and replaces a stream that has never had a record', () =>
    withCluster({ nodes: 1 }, async (to, client, restoreWith) => {
      await client.run('SET', 'own', 'kept')
      await client.run('GEO.FENCE.CREATE', 'cars', 'depot', 'events', 'CIRCLE', 1, 1, 1, 'SPREAD')
      const { merged, replacedStreams } = await restoreWith({ rule: 'keep' })
      assert.deepEqual([merged, replacedStreams], [1, ['events']])
      assert.equal(await client.run('GETDEL', 'own'), 'kept')
      assert.deepEqual(await contentOf(to), expected)
    }))

  it('undoes a FLUSHALL beside clients, which notice the restored keys', () =>
    withCluster({ nodes: 1 }, async (to, client) => {
      await client.streams.create('orders', { partitions: 1 })
      await client.run('SET', 'key:1', 'later')
      const popped = client.run('BLPOP', '{list}', 30)
      const undo = ['restore', directory, '--keys', '--keep-existing']
      assert.match(await run(to, ...undo, '--dry-run'), /^would restore: 206 keys.*would keep 1 that/)
      assert.equal(await client.run('DBSIZE'), 1)
      assert.match(
        await run(to, ...undo),
        /^restored: 206 keys, 2 geo objects, 0 records; kept 1 .*\nleft out: .*\n {2}string: "key:1"\n/,
      )
      assert.deepEqual(await popped, ['{list}', 'a'])
      assert.deepEqual([await client.get('key:1'), await client.get('key:2')], ['later', 'value 2'])
      assert.deepEqual(
        (await client.streams.list()).map(({ name }) => name),
        ['orders'],
      )
    }))

  it('ends watches with COMPACTED and fails a WATCH, when it loads their shard', () =>
    withCluster({ nodes: 1 }, async (to, client) => {
      const token = Number(await client.run('KEY.WATCH', 'key:1'))
      const untouched = Number(await client.run('KEY.WATCH', '{key:1}other'))
      const watcher = client.watch({ key: 'key:1' })
      await watcher.ready()
      const ended = assert.rejects(watcher[Symbol.asyncIterator]().next(), { name: 'CompactedError' })
      assert.equal(
        JSON.parse(await run(to, 'restore', directory, '--keys', '--output', 'json')).shards_loaded,
        4,
      )
      await ended
      await assert.rejects(client.run('KEY.GUARD', 'key:1', token), { code: 'CONDITION_NOT_MET' })
      await client.run('DEL', 'key:1')
      await assert.rejects(client.run('KEY.GUARD', 'key:1', token), { code: 'CONDITION_NOT_MET' })
      await client.run('KEY.GUARD', '{key:1}other', untouched)
    }))

  it('lists only the streams of others as kept when it is resumed', () =>
    withCluster({ nodes: 1 }, async (_, client, restoreWith) => {
      await client.streams.create('latest', { partitions: 1 })
      await client.produce('latest', 'own')
      await assert.rejects(restoreWith({ rule: 'keep', failsAt: 'GEO.FENCE.CREATE' }), /interrupted/)
      const { keptStreams, replacedStreams, streams, records } = await restoreWith({ rule: 'keep' })
      assert.deepEqual([keptStreams, replacedStreams, streams, records], [['latest'], [], 2, 50])
    }))

  it('restores JSON lines through the same images', () =>
    withCluster({ nodes: 1, shardCount: 2 }, async to => {
      const lines = join(directory, 'lines')
      await run(from, 'backup', lines, '--format', 'jsonl', '--full-speed')
      const report = JSON.parse(await run(to, 'restore', lines, '--output', 'json'))
      assert.deepEqual(
        [report.keys, report.geo_objects, report.records, report.shards_loaded],
        [207, 2, 60, 2],
      )
      // An export lists a fence once per shard.
      assert.deepEqual(new Set(await contentOf(to)), new Set(expected))
    }))

  it('does not bring back flushed keys, and installs the same backup again after a flush', () =>
    withCluster({ nodes: 1 }, async (_, client, restoreWith) => {
      const path = join(directory, 'flushed')
      for (const name of ['orders', 'latest', 'events']) {
        if (name === 'events') await source.run('GEO.FENCE.DELETE', 'cars', 'depot')
        await source.streams.delete(name)
      }
      await source.geo.drop('cars')
      await source.run('MSET', ...Array.from({ length: 5_000 }, (_, i) => [`{a}${i}`, 'x']).flat())
      await source.run('FLUSHALL')
      for (const key of ['a', 'b']) await source.run('SET', key, '1')
      await run(from, 'backup', path, '--full-speed')
      for (let i = 0; i < 2; i++) {
        await restoreWith({ path })
        assert.deepEqual(((await client.run('KEYS', '*')) as string[]).sort(), ['a', 'b'])
        await client.run('FLUSHALL')
      }
    }))
})

type RestoreWith = (options?: {
  readonly change?: (chunk: ImageChunk) => ImageChunk | Promise<ImageChunk>
  readonly rule?: Rule
  readonly path?: string
  readonly failsAt?: string
  readonly extendsTtl?: boolean
}) => Promise<Report>

async function fill(client: Client, { addresses }: Cluster): Promise<void> {
  await Promise.all(Array.from({ length: 200 }, (_, i) => client.run('SET', `key:${i}`, `value ${i}`)))
  await client.run('SET', 'large', randomBytes(1_500_000).toString('base64'), 'EX', 3_600)
  await client.run('RPUSH', '{list}', 'a', 'b', 'c')
  await client.run('HSET', 'hash', 'a', '1', 'b', '2')
  await client.run('HPEXPIRE', 'hash', 3_600_000, 'FIELDS', 1, 'a')
  await client.run('SADD', 'set', 'a', 'b')
  // These are too many to be packed.
  const members = Array.from({ length: 150 }, (_, i) => `member ${i}`)
  await client.run('ZADD', 'zset', ...members.flatMap((member, i) => [i, member]))
  await client.run('XADD', 'entries', '1-1', 'a', 'b')
  await client.run('XGROUP', 'CREATE', 'entries', 'readers', '0')
  const other = await connect({ addresses, database: 3 })
  await other.run('SADD', 'set', ...members)
  await other.close()
  await client.streams.create('gone', { partitions: 4 })
  await client.produce('gone', 'x')
  await client.streams.delete('gone')
  await client.streams.create('orders', { partitions: 3 })
  await client.streams.create('latest', { partitions: 1, compactAfterMs: 3_600_000 })
  for (let i = 0; i < 50; i++) await client.produce('orders', `order ${i}`, { partition: i % 2 })
  for (let i = 0; i < 10; i++) await client.produce('latest', { key: `k${i}`, value: 'v' })
  const { id } = await client.streams.describe('orders')
  await client.run('GROUP.RESET', 'billing', 'FORCE', id, 0, 5, id, 1, 7)
  for (const name of ['a', 'b']) await client.geo.save('cars', name, { latitude: 1, longitude: 2 })
  await client.streams.create('events', { partitions: 1 })
  await client.run('GEO.FENCE.CREATE', 'cars', 'depot', 'events', 'CIRCLE', 50, 50, 100, 'SPREAD')
}
