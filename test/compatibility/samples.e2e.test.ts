/** Data and backups that a release wrote must open completely in every later one. write-sample.ts creates the samples. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cpSync, existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { sha1Hex } from '../../src/base/lib/digest.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { type Verified, verified } from '../backup/archive/cli.ts'
import { extractArchive } from '../support/archive.ts'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import { freePort, NodeProcess, removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { isFull } from '../support/scale.ts'
import { cachedKeysOf, overfillCache } from './cache.ts'
import { addJobScript, contentsOf, inDatabase, jobsOf } from './contents.ts'
import { assertClientsContinue, type KafkaSample, kafkaContentsOf } from './kafka.ts'
import {
  assertTransactionsContinue,
  assertTransactionsRestored,
  type OpenTransactions,
} from './transactions.ts'
import { previousCommit } from './under-load.ts'

const samples = join(import.meta.dirname, 'samples')
const releasesWithoutArchive = ['e50d3e2', 'f553e7a5', 'e74840d2', 'b7c9d686']
const releasesWithoutEncryption = [...releasesWithoutArchive, '15d277c7']
/** Each sample starts several nodes in turn, so a regular run opens only those of the oldest and the previous release. */
const files = isFull ? readdirSync(samples) : [`${releasesWithoutArchive[0]}.tgz`, `${previousCommit}.tgz`]

/** Node.js options that set a process's wall clock. Otherwise the producers and groups of a sample would expire as it ages. */
function clockAt(wallMs: number): string[] {
  const source = `const { now } = Date; Date.now = () => now() + ${wallMs - Date.now()}`
  return ['--import', `data:text/javascript,${encodeURIComponent(source)}`]
}

async function withClient(node: NodeProcess, use: (client: Client) => Promise<void>): Promise<void> {
  const options = { addresses: [node.address], timeout: 30_000 }
  const client = await eventually(`${node.id} serves`, 60_000, () => connect(options))
  try {
    await use(client)
  } finally {
    await client.destroy()
  }
}

/** The counter and the fence of the sample continue from their stored state. */
async function assertWritable(client: Client): Promise<void> {
  assert.equal(Number(await client.run('INCR', 'counter')), 43)
  await client.geo.save('fleet', 'truck2', { latitude: 34, longitude: -112 })
  const events: string[] = []
  for await (const { key, value } of client.consume('depot-events'))
    if (key === 'truck2') events.push((JSON.parse(value) as { event: string }).event)
  // After a restore, the two events may be in different partitions.
  assert.deepEqual(events.sort(), ['enter', 'exit'])
}

for (const file of files)
  describe(`the sample of release ${basename(file, '.tgz')}`, () => {
    const hasArchive = !releasesWithoutArchive.includes(basename(file, '.tgz'))
    let directory: string
    let expected: unknown
    /** Empty for a release without databases. */
    let jobs: string[] = []
    /** Empty for a release without eviction. */
    let cached: string[] = []
    /** Null for a release without the Kafka protocol. */
    let kafka: KafkaSample | null = null
    /** Empty for a release without Kafka transactions. */
    let transactions: OpenTransactions = {}
    let writtenMs: number
    before(async () => {
      directory = temporaryDirectory()
      await extractArchive(join(samples, file), directory)
      // Until the machine that wrote the sample reboots, this hint would restore the real time despite `clockAt`.
      rmSync(join(directory, 'data', 'clock'), { force: true })
      const read = (name: string) =>
        existsSync(join(directory, name)) ? JSON.parse(readFileSync(join(directory, name), 'utf8')) : null
      expected = read('contents.json')
      jobs = read('jobs.json') ?? []
      cached = read('cache.json') ?? []
      kafka = read('kafka.json')
      transactions = read('transactions.json') ?? {}
      writtenMs = Date.parse(read('backup/manifest.json').backup.started)
    })
    after(() => removeDirectory(directory))

    it('has a data directory that opens with all its contents, also after another kill -9', async () => {
      const flags = ['--bootstrap', '--shard-count', '4', ...fastFlags]
      const continued = join(directory, 'continued')
      if (hasArchive) {
        cpSync(join(directory, 'continuous'), continued, { recursive: true })
        flags.push('--backup-dir', continued, '--backup-continuous')
      }
      const node = new NodeProcess('node1', await freePort(), join(directory, 'data'), flags)
      node.runtime = clockAt(writtenMs + 60_000)
      try {
        await withClient(node.start(), async client => assert.deepEqual(await contentsOf(client), expected))
        await node.kill()
        await withClient(node.start(), async client => {
          assert.deepEqual(await contentsOf(client), expected)
          await assertWritable(client)
          if (kafka !== null) {
            assert.deepEqual(await kafkaContentsOf(node.address), kafka.contents)
            await assertClientsContinue(node.address, kafka)
            await assertTransactionsContinue(node.address, transactions)
          }
          if (hasArchive)
            await eventually('the archive continues without a gap', 30_000, async () => {
              const [{ ranges, damaged }] = (await verified(continued)) as [Verified]
              assert.deepEqual([ranges.length, damaged], [1, []])
              return Date.parse(ranges[0]!.through) > writtenMs + 60_000
            })
          if (cached.length > 0) {
            assert.deepEqual(await cachedKeysOf(node.port), cached)
            await overfillCache(client, node.port, 3)
          }
          if (jobs.length === 0) return
          assert.deepEqual(await jobsOf(node.port), jobs)
          const sha = sha1Hex(fromUtf8(addJobScript))
          assert.equal(await inDatabase(1, node.port, redis => redis.evalsha(sha, 1, 'jobs', '1')), 5)
        })
      } catch (error) {
        throw new Error(`the output of the node:\n${node.output}`, { cause: error })
      } finally {
        await node.kill()
      }
    })

    const assertRestored = (name: string, ...flags: string[]) =>
      Cluster.with({ nodes: 1, shardCount: 4 }, async cluster => {
        const node = cluster.node(1)
        const roundhouse = (...args: string[]) =>
          promisify(execFile)(process.execPath, [programPath(), ...args, '--node', node.address])
        const { stdout } = await roundhouse('restore', join(directory, name), ...flags)
        // A restore leaves retention off and prints the commands that turn it on again.
        for (const [command] of stdout.matchAll(/stream change \S+ --retention \S+/g))
          await roundhouse(...command.split(' '))
        await withClient(node, async client => {
          assert.deepEqual(await contentsOf(client), expected)
          await assertWritable(client)
          assert.deepEqual(await jobsOf(node.port), jobs)
          assert.deepEqual(await cachedKeysOf(node.port), cached)
          if (kafka !== null) assert.deepEqual(await kafkaContentsOf(node.address), kafka.contents)
          await assertTransactionsRestored(node.address, transactions)
        })
      })

    it('has a backup that is restored with all its contents', () => assertRestored('backup'))

    if (!releasesWithoutEncryption.includes(basename(file, '.tgz')))
      it('has an encrypted backup that is restored with all its contents', () =>
        assertRestored('encrypted', '--backup-key-file', join(directory, 'backup.key')))

    if (hasArchive)
      it('has an archive that is restored with all its contents', () =>
        assertRestored('continuous', '--at', 'latest'))
  })
