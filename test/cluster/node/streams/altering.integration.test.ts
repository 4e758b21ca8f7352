/** Adding partitions through each protocol, what follows them, and the Kafka configs in backups and mirrors. */
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { sessionId } from '../../../../src/base/api/sessions.ts'
import { CopyStreamRequest, StreamsClient } from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { type Client, type ConsumeOptions, connect } from '../../../../src/client/entry.ts'
import { produceLimits } from '../../../../src/cluster/node/streams/batch.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { backupSubcommand } from '../../../../src/tools/cli/backup/backup.ts'
import { restoreSubcommand } from '../../../../src/tools/cli/backup/restore.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { mirrorSubcommand } from '../../../../src/tools/cli/streams/mirror.ts'
import { streamSubcommands } from '../../../../src/tools/cli/streams/streams.ts'
import { alterConfigsSchema } from '../../../../src/wire/kafka/topics/alter-configs.ts'
import { createPartitionsSchema } from '../../../../src/wire/kafka/topics/create-partitions.ts'
import { createTopicsSchema } from '../../../../src/wire/kafka/topics/create-topics.ts'
import { describeConfigsSchema, resourceTypes } from '../../../../src/wire/kafka/topics/describe-configs.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { openEvents } from '../../../wire/http/events.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { batchOf } from '../../../wire/kafka/records/batches.ts'
import { produce } from '../../../wire/kafka/records/calls.ts'

const waitMs = 60_000
const subcommands = [
  ...streamSubcommands,
  mirrorSubcommand,
  restoreSubcommand,
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
]

let clusters: Cluster[]
let source: Client
let target: Client
let from: string
let to: string

before(async () => {
  clusters = await Promise.all([4, 2].map(shardCount => startCluster({ nodes: 1, shardCount })))
  from = clusters[0]!.addresses[0]!
  to = clusters[1]!.addresses[0]!
  source = await connect({ addresses: [from], timeout: waitMs })
  target = await connect({ addresses: [to], timeout: waitMs })
})
after(async () => {
  await Promise.all([source.destroy(), target.destroy()])
  await Promise.all(clusters.map(cluster => cluster.stop()))
})

function start(address: string, line: string) {
  const shell = fakeShell({ ROUNDHOUSE_NODE: address })
  const ended = runCli(line.split(' '), shell, subcommands).then(exit => ({
    exit,
    text: shell.stdout.text() + shell.stderr.text(),
  }))
  return { shell, ended }
}

async function run(address: string, line: string): Promise<string> {
  const { exit, text } = await start(address, line).ended
  assert.equal(exit, 0, text)
  return text
}

const http = (method: string, path: string, init: RequestInit = {}) =>
  fetch(`http://${from}${path}`, { method, ...init })

async function valuesOf(client: Client, stream: string): Promise<string[]> {
  const values: string[] = []
  for await (const { value } of client.consume(stream)) values.push(value)
  return values.sort()
}

describe('the Kafka configs of a stream', () => {
  it('survive a restore and a mirror, with the largest record that they allow', async t => {
    const directory = await mkdtemp(join(tmpdir(), 'roundhouse-configs-'))
    t.after(() => rm(directory, { recursive: true }))
    const [original, copy] = [await RawKafkaClient.connect(from), await RawKafkaClient.connect(to)]
    const configs = Object.entries({
      'compression.type': 'producer',
      'max.message.bytes': String(produceLimits.batchBytesMax),
      'retention.bytes': '1000',
      'retention.ms': '3600000',
    }).map(([name, value]) => ({ name, value }))
    await original.call(createTopicsSchema, { topics: [{ name: 'configured', configs }] })
    const bytes = produceLimits.batchBytesMax - 100
    assert.equal((await produce(original, 'configured', batchOf(['x'.repeat(bytes)]))).errorCode, 0)
    await run(from, `backup ${directory}/backup --full-speed`)
    for (const line of [`restore ${directory}/backup`, `mirror --from ${from} --once`]) {
      assert.doesNotMatch(await run(to, line), /stream change/)
      const resources = [{ resourceType: resourceTypes.topic, resourceName: 'configured' }]
      const found = (await copy.call(describeConfigsSchema, { resources }, 0)).results[0]!.configs
      assert.deepEqual(
        found.filter(each => !each.isDefault).map(({ name, value }) => ({ name, value })),
        configs,
      )
      assert.equal((await valuesOf(target, 'configured'))[0]?.length, bytes)
      await target.streams.delete('configured')
    }
    for (const each of [original, copy]) each.close()
  })
})

describe('a retention that the source lifts', () => {
  it('is lifted by a running mirror, and fails one that finds it stricter at its start', async () => {
    const limitsOf = async () => {
      const { retentionMs, retentionBytes } = await target.streams.describe('lifted')
      return [retentionMs, retentionBytes]
    }
    await source.streams.create('lifted', { retentionMs: '1h', retentionBytes: 2 ** 30 })
    const { shell, ended } = start(to, `mirror --from ${from} --streams lifted`)
    await eventually('the first copy', waitMs, () => shell.stderr.text().includes('following'))
    await source.streams.change('lifted', { retentionMs: '2h', retentionBytes: null })
    shell.controller.abort()
    assert.deepEqual([(await ended).exit, await limitsOf()], [0, [7_200_000, null]])

    await source.streams.change('lifted', { retentionMs: '3h' })
    await assert.rejects(
      run(to, `mirror --from ${from} --streams lifted --once`),
      /its retention here deletes records that the source keeps/,
    )
    assert.deepEqual(await limitsOf(), [7_200_000, null])
    for (const client of [source, target]) await client.streams.delete('lifted')
  })
})

describe('a stream that is no longer compacted', () => {
  it('keeps every record in a copy that has gaps, and in a mirror that was compacted', async () => {
    const put = (offset: number, offsets: number[]) => {
      const records = offsets.map(each => ({
        key: Buffer.from('k'),
        value: Buffer.from(`v${each}`),
        timestampMs: 1n,
      }))
      const request = { name: 'once', offset: BigInt(offset), records, offsets: offsets.map(BigInt) }
      return nodes.call(
        'write',
        StreamsClient,
        streams => streams.copy,
        CopyStreamRequest.fromPartial(request),
      )
    }
    const nodes = new Nodes([from], waitMs, new AbortController().signal)
    await source.streams.create('once')
    await source.produce(
      'once',
      ['v0', 'v1'].map(value => ({ key: 'k', value })),
    )
    await put(2, [3, 4, 6, 7])
    await target.streams.create('once', { compactAfterMs: 1_000 })
    const mirror = () => run(to, `mirror --from ${from} --streams once --once`)
    await assert.rejects(mirror(), /its compaction here deletes records that the source keeps/)
    await target.streams.delete('once')
    await mirror()

    await source.streams.create('live', { compactAfterMs: '1h' })
    const { shell, ended } = start(to, `mirror --from ${from} --streams live`)
    await eventually('the first copy', waitMs, () => shell.stderr.text().includes('following'))
    const change = { name: 'live', compactAfterMs: 0n }
    await nodes.call('write', StreamsClient, streams => streams.change, change).finally(() => nodes.close())
    await source.produce('live', { key: 'k', value: 'v' })
    shell.controller.abort()
    assert.deepEqual([(await ended).exit, (await target.streams.describe('live')).compactAfterMs], [0, null])
    for (const client of [source, target]) await client.streams.delete('live')
    for (const client of [source, target]) {
      assert.deepEqual(await valuesOf(client, 'once'), ['v0', 'v1', 'v3', 'v4', 'v6', 'v7'])
      await client.streams.delete('once')
    }
  })
})

describe('adding partitions', () => {
  it('works through the client, HTTP and the CLI, spreads them over the shards, and removes none', async () => {
    await source.streams.create('each')
    assert.equal((await source.streams.change('each', { partitions: 2 })).partitions, 2)
    assert.match(
      await (await http('PATCH', '/streams/each?partitions=3&retention=1h')).text(),
      /"partitions":3.*3600000/,
    )
    assert.match(await run(from, 'stream change each --partitions 4'), /4 partitions/)
    assert.equal(new Set((await source.streams.describe('each')).parts.map(({ shard }) => shard)).size, 4)
    await assert.rejects(source.streams.change('each', { partitions: 3 }), /cannot be removed/)
    assert.equal((await http('PATCH', '/streams/each')).status, 400)
  })

  it('to a compacted stream is rejected in every protocol, unless it is forced', async t => {
    await source.streams.create('table', { compactAfterMs: '1m' })
    const kafka = await RawKafkaClient.connect(from)
    t.after(() => kafka.close())
    for (const validateOnly of [true, false]) {
      const request = { topics: [{ name: 'table', count: 2 }], validateOnly }
      assert.match(
        (await kafka.call(createPartitionsSchema, request)).results[0]!.errorMessage!,
        /tombstones/,
      )
    }
    await assert.rejects(source.streams.change('table', { partitions: 2 }), /tombstones/)
    for (const query of ['', '&force=false', '&force=maybe'])
      assert.equal((await http('PATCH', `/streams/table?partitions=2${query}`)).status, 400)
    assert.equal((await source.streams.change('table', { partitions: 1 })).partitions, 1)

    assert.equal((await source.streams.change('table', { partitions: 2, force: true })).partitions, 2)
    await run(to, `mirror --from ${from} --streams table --once`)
    assert.equal((await http('PATCH', '/streams/table?partitions=3&force=true')).status, 200)
    assert.match(await run(from, 'stream change table --partitions 4 --force'), /4 partitions/)
    await run(to, `mirror --from ${from} --streams table --once`)
    assert.equal((await target.streams.describe('table')).parts.length, 4)
    for (const client of [source, target]) await client.streams.delete('table')
  })

  it('rules out later compaction in every protocol, unless it is forced', async t => {
    await source.streams.create('grown')
    await source.streams.change('grown', { partitions: 2 })
    const kafka = await RawKafkaClient.connect(from)
    const nodes = new Nodes([from], waitMs, new AbortController().signal)
    t.after(() => [kafka.close(), nodes.close()])
    const configs = [{ name: 'cleanup.policy', value: 'compact' }]
    const resources = [{ resourceType: resourceTypes.topic, resourceName: 'grown', configs }]
    const alter = async (validateOnly: boolean) =>
      (await kafka.call(alterConfigsSchema, { resources, validateOnly })).responses[0]!.errorMessage
    const compact = (force: boolean) =>
      nodes.call('write', StreamsClient, each => each.change, {
        name: 'grown',
        compactAfterMs: 5_000n,
        force,
      })
    for (const validateOnly of [true, false]) assert.match(`${await alter(validateOnly)}`, /tombstones/)
    await assert.rejects(compact(false), /tombstones/)
    assert.equal((await source.streams.describe('grown')).compactAfterMs, null)

    assert.equal((await compact(true)).stream!.compactAfterMs, 5_000n)
    assert.equal(await alter(false), null)
    await source.streams.delete('grown')
  })

  it('does not double a request that is repeated with its idempotency key', async () => {
    await source.streams.create('repeated')
    const id = Buffer.from(sessionId(Date.now(), new Uint8Array(10).fill(0x70))).toString('hex')
    const headers = { 'content-type': 'application/x-ndjson', 'idempotency-key': id }
    const body = [...'abcdef'].map(key => JSON.stringify({ key, value: key })).join('\n')
    const send = async () => (await http('POST', '/streams/repeated/records', { headers, body })).text()
    const first = await send()
    await source.streams.change('repeated', { partitions: 4 })
    assert.equal(await send(), first)
    assert.deepEqual(await valuesOf(source, 'repeated'), [...'abcdef'])
  })

  it('is followed by producers, consumers, groups, event streams and mirrors', async t => {
    await source.streams.create('followed')
    await source.produce('followed', { key: 'old', value: 'old' })
    const follow = async (options: ConsumeOptions, found: string[] = []) => {
      const consumer = source.consume('followed', { from: 'latest', follow: true, ...options })
      await consumer.ready()
      const ended = (async () => {
        for await (const { value } of consumer) found.push(value)
      })()
      t.after(() => consumer.close().then(() => ended))
      return found
    }
    const alone = await follow({})
    const shared = await follow({ group: 'g' }, await follow({ group: 'g' }))
    const events = openEvents(Number(from.split(':')[1]), '/streams/followed/records')
    t.after(() => events.close())
    const mirror = start(to, `mirror --from ${from} --streams followed`)
    t.after(() => {
      mirror.shell.controller.abort()
      return mirror.ended
    })
    await until(
      'all have started',
      async () => events.events.length === 1 && (await target.streams.list()).length === 1,
      waitMs,
    )

    await source.streams.change('followed', { partitions: 3 })
    const keys = [...'abcdefghijkl']
    const positions = await source.produce(
      'followed',
      keys.map(key => ({ key, value: key })),
    )
    assert.equal(new Set(positions.map(({ partition }) => partition)).size, 3)
    await until(
      'all have the records',
      () => Math.min(alone.length, shared.length, events.events.length - 1) >= keys.length,
      waitMs,
    )
    assert.deepEqual([alone.sort(), shared.sort()], [keys, keys])
    await until(
      'the mirror has them',
      async () => (await valuesOf(target, 'followed')).length > keys.length,
      waitMs,
    )
    assert.deepEqual(await valuesOf(target, 'followed'), [...keys, 'old'])
  })

  it('is not repeated by a mirror on a stream that is not a copy', async () => {
    await source.streams.create('other', { partitions: 2 })
    await target.streams.create('other')
    await target.produce('other', 'own')
    assert.match((await start(to, `mirror --from ${from} --streams other --once`).ended).text, /not a copy/)
    assert.equal((await target.streams.describe('other')).partitions, 1)
  })
})
