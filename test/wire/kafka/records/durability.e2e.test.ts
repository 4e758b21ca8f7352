/** Kafka records on node processes: through crashes and a new node, and through backups, exports and mirrors. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, describe, it } from 'node:test'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { shortRunFlags } from '../../../support/program.ts'
import { until } from '../../grpc/harness.ts'
import { debianPython, missing, run } from '../programs.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { batchOf, kafkaRecord } from './batches.ts'
import { fetchFrom, newProducer, offsetAt, produce } from './calls.ts'

const waitMs = 120_000
const noConfluent = await missing(debianPython, '-c', 'import confluent_kafka')

const records = [
  kafkaRecord({ key: '', value: '', timestampMs: 900 }),
  kafkaRecord({
    key: 'k'.repeat(2_000),
    headers: [
      ['b', null],
      ['1', ''],
      ['b', 'x'],
    ],
    timestampMs: 0,
  }),
  kafkaRecord({ value: '\xff\0', headers: [['h', null]], timestampMs: 2 ** 50 }),
]

describe('Kafka records', () => {
  const directory = mkdtempSync(join(tmpdir(), 'kafka-records-'))
  let cluster: OwnCluster
  let other: Cluster
  before(async () => {
    cluster = await OwnCluster.start({
      program: [process.execPath, ...shortRunFlags, programPath()],
      nodes: 3,
      shardCount: 4,
      signal: new AbortController().signal,
    })
  })
  after(async () => {
    await Promise.all([cluster.stop(), other?.stop()])
    rmSync(directory, { recursive: true })
  })

  const cli = (address: string, line: string, input?: string) =>
    run(process.execPath, [programPath(), ...line.split(' '), '--node', address], input)
  async function through<Result>(
    address: string,
    work: (client: RawKafkaClient) => Promise<Result>,
  ): Promise<Result> {
    const client = await RawKafkaClient.connect(address)
    return work(client).finally(() => client.close())
  }

  it('keep their timestamps, nulls and partitioner in a backup, an export and a mirror', async () => {
    const source = cluster.nodes[0]!.address
    await cli(source, 'stream create kept --partitions 2')
    await cli(source, 'stream create older --partitions 2 --partitioner xxhash64')
    assert.equal((await through(source, client => produce(client, 'kept', batchOf(records)))).errorCode, 0)
    other = await startCluster({ nodes: 1, shardCount: 2 })
    const target = other.addresses[0]!
    const check = async (how: string) => {
      await through(target, async client => {
        assert.deepEqual(
          (await fetchFrom(client, 'kept', 0)).records,
          records.map((each, offset) => ({ ...each, offset })),
          how,
        )
        assert.equal((await offsetAt(client, 'kept', 901)).offset, 2, how)
      })
      for (const [name, partitioner] of Object.entries({ kept: 'murmur2', older: 'xxhash64' })) {
        const url = `http://${target}/streams/${name}`
        assert.equal(
          ((await (await fetch(url)).json()) as { partitioner: string }).partitioner,
          partitioner,
          how,
        )
        assert.ok((await fetch(url, { method: 'DELETE' })).ok)
      }
    }
    for (const [name, format] of Object.entries({ jsonl: 5, physical: 7 })) {
      const path = join(directory, name)
      await cli(source, `backup ${path} --format ${name} --full-speed`)
      assert.equal(JSON.parse(readFileSync(join(path, 'manifest.json'), 'utf8')).backup.format, format)
      await cli(target, `restore ${path}`)
      await check(`${name} backup`)
    }
    await cli(target, 'import -', await cli(source, 'export'))
    await check('export')
    await cli(target, `mirror --from ${source} --once`)
    await check('mirror')
  })

  it('are stored once and in order while leaders are killed and a node joins', {
    skip: noConfluent,
  }, async t => {
    const partitions = 4
    await cluster.bench.createStream('numbers', partitions)
    await cluster.bench.createStream('early', 1)
    const early = await through(cluster.nodes[0]!.address, async client => {
      const batch = batchOf(records, { producer: await newProducer(client), sequence: 0 })
      assert.equal((await produce(client, 'early', batch)).baseOffset, 0)
      return batch
    })
    const addresses = cluster.nodes.map(({ address }) => address).join()
    const child = spawn(debianPython, [
      '-B',
      join(import.meta.dirname, 'failover.py'),
      addresses,
      'numbers',
      String(partitions),
    ])
    t.after(() => void child.kill('SIGKILL'))
    const closed = once(child, 'close')
    let [last, errors] = ['0', '']
    createInterface({ input: child.stdout }).on('line', line => {
      last = line
    })
    child.stderr.on('data', chunk => {
      errors += chunk
    })
    const progress = (reason: string) => {
      // This is more than the producer has in flight, so some of these records were sent afterward.
      const goal = Number(last) + 1_000
      const isReached = () => {
        assert.equal(child.exitCode, null, errors)
        return Number(last) >= goal
      }
      return until(`records are acknowledged ${reason}`, isReached, waitMs)
    }

    await progress('at the start')
    for (const { id } of cluster.nodes.slice()) {
      await cluster.kill(id)
      await progress(`without ${id}`)
      cluster.restart(id)
      await cluster.ready()
    }
    const added = await cluster.addNode()
    await cluster.ready()
    await progress('with a fourth node')
    child.stdin.end()
    await closed
    assert.equal(last, 'done', errors)

    await through(added.address, async client => {
      assert.equal((await produce(client, 'early', early)).baseOffset, 0)
      assert.deepEqual(
        (await fetchFrom(client, 'early', 0)).records,
        records.map((each, offset) => ({ ...each, offset })),
      )
    })
  })
})
