/** Backups, mirrors and `verify` of streams that hold compressed batches. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { connect } from '../../src/client/entry.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { backupSubcommand } from '../../src/tools/cli/backup/backup.ts'
import { restoreSubcommand } from '../../src/tools/cli/backup/restore.ts'
import { verifySubcommand } from '../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { mirrorSubcommand } from '../../src/tools/cli/streams/mirror.ts'
import { streamSubcommands } from '../../src/tools/cli/streams/streams.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { RawKafkaClient } from '../wire/kafka/raw-client.ts'
import { batchOf } from '../wire/kafka/records/batches.ts'
import { produce } from '../wire/kafka/records/calls.ts'

const subcommands = [
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
  restoreSubcommand,
  verifySubcommand,
  mirrorSubcommand,
  ...streamSubcommands,
]
const directory = mkdtempSync(join(tmpdir(), 'roundhouse-compressed-'))
const valueBytes = 1_000
const records = Array.from({ length: 200 }, (_, i) => ({ key: `k${i}`, value: `${i}`.padEnd(valueBytes) }))

async function run({ addresses }: Cluster, line: string): Promise<void> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: addresses[0]! })
  assert.equal(await runCli(line.split(' '), shell, subcommands), 0, shell.stderr.text())
}

async function contentsOf({ addresses }: Cluster) {
  const client = await connect({ addresses })
  const read = []
  for (const name of ['kafka', 'native'])
    for await (const { offset, key, value, timestampMs, producerTimestampMs } of client.consume(name))
      read.push({ offset, key, value, timestampMs, producerTimestampMs })
  const { compression, parts } = await client.streams.describe('native')
  await client.close()
  return { read, compression, isSmall: parts[0]!.bytes! < (records.length * valueBytes) / 10 }
}

describe('streams with compressed batches', () => {
  let source: Cluster
  let expected: Awaited<ReturnType<typeof contentsOf>>

  before(async () => {
    source = await startCluster({ shardCount: 2 })
    await run(source, 'stream create kafka')
    await run(source, 'stream create native --compression gzip')
    const [client, kafka] = [
      await connect({ addresses: source.addresses }),
      await RawKafkaClient.connect(source.addresses[0]!),
    ]
    for (let round = 0; round < 2; round++) {
      await client.produce('native', records)
      await produce(kafka, 'kafka', batchOf(records, { attributes: 1, compress: gzipSync }))
    }
    await client.close()
    for (const name of ['kafka', 'native']) await run(source, `stream truncate ${name} --before 150`)
    expected = await contentsOf(source)
    assert.deepEqual([expected.read.length, expected.compression, expected.isSmall], [500, 'gzip', true])
  })
  after(async () => {
    await source.stop()
    rmSync(directory, { recursive: true })
  })

  it('are equal on all replicas', () => run(source, 'verify'))

  const copies = {
    restored: async (target: Cluster) => {
      await run(source, `backup ${directory}/backup`)
      await run(target, `restore ${directory}/backup`)
    },
    mirrored: (target: Cluster) => run(target, `mirror --from ${source.addresses[0]} --once`),
  }
  for (const [name, copy] of Object.entries(copies))
    it(`are ${name} from the middle of a batch, and compressed again if they have a codec`, async t => {
      const target = await startCluster({ nodes: 1, shardCount: 2 })
      t.after(() => target.stop())
      await copy(target)
      assert.deepEqual(await contentsOf(target), expected)
    })
})
