import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import type { Manifest } from '../../../src/backup/format/manifest.ts'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import type { StreamsOptions, StreamsTarget } from '../../../src/backup/restore/streams/ports.ts'
import { restoreStreams } from '../../../src/backup/restore/streams/restore-streams.ts'
import { AdminClient, RestoreRequest } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../../src/tools/cli/backup/export.ts'
import { importSubcommand } from '../../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { streamsTargetOf } from '../../../src/tools/cli/backup/streams-target.ts'
import { verifySubcommand } from '../../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { RawMember } from '../../wire/kafka/groups/raw-member.ts'
import { RawKafkaClient } from '../../wire/kafka/raw-client.ts'
import { manifestIn } from '../manifests.ts'

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
const subcommands = [
  backupSubcommand(openState),
  exportSubcommand,
  importSubcommand,
  restoreSubcommand,
  verifySubcommand,
]

async function run(cluster: Cluster, ...args: string[]): Promise<string> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses.join() })
  assert.equal(await runCli(args, shell, subcommands), 0, shell.stderr.text())
  return shell.stdout.text()
}

/** The lines of an export, without the IDs of streams. */
const linesOf = (text: string) =>
  text
    .replace(/"(stream_)?id":\d+,/g, '')
    .split('\n')
    .sort()

function partition(stream: string, number: number, start: number, end: number, offsets: number[], more = {}) {
  const timestamp = '2024-01-01T00:00:00.000Z'
  const id = { stream, partition: number }
  return [
    {
      ...id,
      stream_id: 1,
      start,
      end,
      last_ms: Date.parse(timestamp),
      compacted: offsets.length < end - start || undefined,
    },
    ...offsets.map(offset => ({
      ...id,
      offset,
      timestamp,
      key: `k${offset % 2}`,
      value: `v${offset}`,
      ...more,
    })),
  ]
}

describe('a restore of streams', () => {
  const { signal } = new AbortController()
  let from: Cluster
  let to: Cluster
  let source: Client
  let client: Client
  let nodes: Nodes
  let target: StreamsTarget
  let root: string
  let directory: string
  let manifest: Manifest
  let saved: string[]
  let restores = 0

  before(async () => {
    root = await mkdtemp(join(tmpdir(), 'roundhouse-streams-'))
    directory = join(root, 'backup')
    from = await startCluster({ nodes: 1, shardCount: 2 })
    to = await startCluster({ nodes: 3, shardCount: 4 })
    const lines = [
      { stream: 'orders', partitions: 4, kafka_configs: { 'compression.type': 'gzip' } },
      ...partition('orders', 0, 0, 3, [0, 1, 2], { producer_timestamp_ms: 1_000 }),
      ...partition('orders', 1, 7, 9, [7, 8]),
      ...partition('orders', 2, 5, 5, []),
      { stream: 'gaps', partitions: 1 },
      ...partition('gaps', 0, 0, 10, [1, 3, 4, 9]),
      { group: 'billing', offsets: [{ stream: 'orders', partition: 0, offset: 2, metadata: 'm' }] },
    ]
    await writeFile(join(root, 'lines'), lines.map(line => JSON.stringify(line)).join('\n'))
    await run(from, 'import', join(root, 'lines'))
    source = await connect(from.addresses)
    await source.produce('gaps', 'in the log')
    await source.streams.truncate('gaps', { partition: 0, before: 2 })
    await source.streams.change('orders', { retentionBytes: 2 ** 30 })
    await source.run('GROUP.RESET', 'ahead', 'UNCHECKED', (await source.streams.describe('gaps')).id, 0, 50)
    await run(from, 'backup', directory, '--full-speed')
    manifest = await manifestIn(directory)
    saved = linesOf((await run(from, 'export', '--from', directory)).replace('"offset":50', '"offset":11'))
    client = await connect(to.addresses)
    nodes = new Nodes(to.addresses, 20_000, signal)
    target = streamsTargetOf(nodes, await nodes.connected(), () => null)
  })
  after(async () => {
    nodes?.close()
    await Promise.all([source?.close(), client?.close()])
    await Promise.all([from?.stop(), to?.stop()])
    await rm(root, { recursive: true, force: true })
  })

  const writeNote = (note: string) =>
    nodes.call(
      'write',
      AdminClient,
      admin => admin.restore,
      RestoreRequest.create({ note, restoreId: `r${restores}` }),
    )
  const start = () => writeNote(`note ${++restores}`)
  const restore = (
    changed: Partial<StreamsTarget> = {},
    options: Partial<StreamsOptions> = {},
    backup = manifest,
  ) =>
    restoreStreams(
      { storage: directoryStorage(directory), manifest: backup },
      { ...target, ...changed },
      {
        streams: manifest.streams.map(entry => ({ entry, name: entry.name, isReplacing: false })),
        restoreId: `r${restores}`,
        leastId: 1_000,
        retentionOf: entry => ({ retentionMs: entry.retention_ms, retentionBytes: entry.retention_bytes }),
        isDryRun: false,
        signal,
        onProgress: () => {},
        ...options,
      },
    )
  const only = (old: string, name: string) => ({
    streams: [{ entry: manifest.streams.find(each => each.name === old)!, name, isReplacing: true }],
  })
  const interrupt = () => Promise.reject(new Error('interrupted'))
  const exported = async (...args: string[]) => linesOf(await run(to, 'export', ...args))

  it('is exact, shows nothing before it is complete, and resumes with the same result', async () => {
    const planned = await restore(
      { stage: interrupt, run: interrupt, publish: interrupt },
      { isDryRun: true },
    )
    assert.deepEqual([planned.streams, planned.groups], [2, 2])
    assert.equal(planned.records, saved.filter(line => line.includes('"timestamp"')).length)
    assert.deepEqual(planned.skipped, [
      { what: 'group "ahead" in gaps/0', why: 'its offset 50 was lowered to 11, the end of the partition' },
    ])
    await start()
    await assert.rejects(restore({ nodeFor: interrupt }), /interrupted/)
    await assert.rejects(restore({ publish: interrupt }), /interrupted/)
    assert.deepEqual(await client.streams.list(), [])
    const publishOne: StreamsTarget['publish'] = (id, [first]) => target.publish(id, [first!]).then(interrupt)
    await assert.rejects(restore({ nodeFor: interrupt, publish: publishOne }), /interrupted/)
    assert.deepEqual(await restore({ nodeFor: interrupt }), planned)
    await writeNote('')
    assert.deepEqual(await exported(), saved)

    assert.equal((await client.produce('orders', 'next', { partition: 2 })).offset, 5)
    assert.equal((await client.produce('gaps', 'next')).offset, 11)
    await client.produce('orders', 'next', { partition: 1 })
    assert.match(await run(to, 'verify'), /5 of 5 shards: all replicas are equal/)
  })

  it('leaves the old stream readable and rejects its writers until it is replaced', async () => {
    await client.streams.create('live', { partitions: 1 })
    await client.produce('live', 'old')
    const old = await exported('--stream', 'live')
    await start()
    await assert.rejects(restore({ publish: interrupt }, only('orders', 'live')), /interrupted/)
    await to.settled()
    const impatient = await connect({ addresses: to.addresses, retry: { attempts: 6 } })
    const produced = impatient.produce('live', 'x').finally(() => impatient.close())
    await assert.rejects(produced, /stream live is being restored/)
    assert.deepEqual(await exported('--stream', 'live'), old)
    await writeNote('')
    assert.equal((await client.produce('live', 'again')).offset, 1)

    await start()
    assert.equal((await restore({}, only('orders', 'live'))).records, 5)
    const { id, parts } = await client.streams.describe('live')
    assert.deepEqual(
      parts.map(({ end }) => end),
      [3, 9, 5, 0],
    )
    assert.deepEqual(((await client.run('GROUP.OFFSETS', 'billing', id)) as unknown[]).flat(), [
      `${id} 0`,
      '2',
    ])
  })

  it('publishes nothing if a partition differs from the backup', async () => {
    await start()
    const loseTimes: StreamsTarget['run'] = async (command, args) =>
      command === 'STREAM.LOAD' || target.run(command, args)
    await assert.rejects(
      restore({ run: loseTimes }, only('orders', 'lossy')),
      /lossy\/0 has 3 records .* in the cluster/,
    )
    await assert.rejects(
      restore({ run: loseTimes }, only('gaps', 'holes')),
      /holes\/0 has 0 records .* but 4 records/,
    )
    await assert.rejects(client.streams.describe('lossy'), { code: 'NO_SUCH_STREAM' })
  })

  it('with commands resumes after its own records, but not after those of another writer', async () => {
    const imported = async (stream: string, offsets: number[], count: number, ...args: string[]) => {
      const lines = [
        { stream, partitions: 1 },
        ...partition(stream, 0, 0, 4, offsets),
        { stream, value: 'last' },
      ]
      await writeFile(
        join(root, 'lines'),
        lines
          .slice(0, 2 + count)
          .map(line => JSON.stringify(line))
          .join('\n'),
      )
      return await run(from, 'import', join(root, 'lines'), ...args)
    }
    await imported('own', [0, 1, 2, 3], 2)
    assert.match(await imported('own', [0, 1, 2, 3], 5, '--from-line', '5'), /3 records/)
    // The interrupted attempt has not reached the line of the stream, which is therefore still the old one.
    await writeFile(join(root, 'lines'), '{"key":"k","value":"v"}\n{"stream":"own","partitions":2}')
    await run(from, 'import', join(root, 'lines'), '--overwrite', '--from-line', '2')
    assert.deepEqual(
      (await source.streams.describe('own')).parts.map(({ end }) => end),
      [0, 0],
    )
    for (const [stream, offsets] of [
      ['dense', [0, 1, 2, 3]],
      ['sparse', [0, 3]],
    ] as const) {
      await imported(stream, [...offsets], 1)
      await source.produce(stream, { key: 'k1', value: 'v1' })
      await assert.rejects(imported(stream, [...offsets], 4, '--from-line', '4'), /has taken offset 1 of/)
    }
  })

  it('by import --overwrite keeps the old stream until the new one is complete', async () => {
    const path = join(root, 'lines')
    const write = (lines: readonly object[]) =>
      writeFile(path, lines.map(line => JSON.stringify(line)).join('\n'))
    const rangesOf = async () =>
      (await source.streams.describe('swapped')).parts.map(({ start, end }) => [start, end])
    await write([{ stream: 'swapped', partitions: 1 }, ...partition('swapped', 0, 0, 1, [0])])
    await run(from, 'import', path)
    const lines = [
      { key: 'k', value: 'v' },
      { stream: 'swapped', partitions: 2 },
      ...partition('swapped', 1, 3, 5, [3, 4]),
    ]
    for (const [last, error] of [
      [{ stream: 'swapped', partitions: 'x' }, /line 6, field "partitions"/],
      [{ ...lines[4], partition: 2 }, /line 6: expected a partition below 2/],
      [{ ...lines[4], offset: 9 }, /line 6: expected the record at offset 5/],
    ] as const) {
      await write([...lines, last])
      await assert.rejects(run(from, 'import', path, '--overwrite'), error)
      assert.deepEqual(await rangesOf(), [[0, 1]])
      assert.match(
        await run(from, 'restore', directory, '--stream', 'gaps', '--as', 'other', '--dry-run'),
        /^would/,
      )
    }
    const offsets = [{ stream: 'swapped', partition: 1, offset: 4 }]
    await write([
      ...lines,
      { stream: 'swapped', partition: 1, value: 'last' },
      { group: 'swappers', offsets },
    ])
    assert.match(
      await run(from, 'import', path, '--overwrite', '--from-line', '6'),
      /0 keys, 0 geo objects, 3 records/,
    )
    assert.deepEqual(await rangesOf(), [
      [0, 0],
      [3, 6],
    ])
    assert.match(
      await run(from, 'export'),
      /"swappers","offsets":\[\{"stream":"swapped","partition":1,"offset":4/,
    )
  })

  it('lets a Kafka group start the added partitions that it had not noticed at their first record', async () => {
    const { id } = await source.streams.create('grown', { partitions: 2 })
    await source.run('GROUP.RESET', 'stopped', id, 0, 0)
    await source.streams.change('grown', { partitions: 3 })
    await source.produce('grown', 'unread', { partition: 2 })
    const kafka = await RawKafkaClient.connect(from.addresses[0]!)
    try {
      for (const format of ['physical', 'jsonl']) {
        const path = join(root, `grown-${format}`)
        await run(from, 'backup', path, '--full-speed', '--format', format)
        await run(from, 'restore', path, '--stream', 'grown', '--as', format)
        assert.equal(
          await new RawMember(kafka, 'stopped', [format]).offsets([1, 2]),
          `${format}/1=-1 ${format}/2=0`,
        )
      }
    } finally {
      kafka.close()
    }
  })

  it('names the partitions of a shard that is missing from the backup', async () => {
    const { records, skipped } = await restore(
      {},
      { ...only('gaps', 'gaps'), isDryRun: true },
      { ...manifest, shards: [] },
    )
    assert.deepEqual([records, skipped.map(({ what }) => what)], [0, ['gaps/0']])
  })
})
