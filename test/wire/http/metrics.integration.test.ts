import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { after, before, describe, it } from 'node:test'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Durations, longDurationBoundsMs } from '../../../src/base/lib/durations.ts'
import { families } from '../../../src/wire/http/metrics/families.ts'
import { assertShown } from '../../docs/tables.ts'
import { until } from '../grpc/harness.ts'
import { type HttpHarness, startHttp } from './harness.ts'

const deploy = new URL('../../../deploy/', import.meta.url)
const hasPromtool = spawnSync('promtool', ['--version']).status === 0
const skip = hasPromtool ? false : 'promtool is missing: apt-get install prometheus'

describe('GET /metrics', () => {
  let h: HttpHarness
  const commands = new Durations()
  const syncs = new Durations()
  const snapshots = new Durations(longDurationBoundsMs)
  before(async () => {
    commands.observe('GET', 0.07)
    commands.observe('GET', 3)
    commands.observe('SET', 60_000)
    syncs.observe('', 4)
    const failures = new Map([['unavailable', 2]])
    snapshots.observe('make', 90_000)
    h = await startHttp({
      measured: {
        commands,
        syncs,
        failures,
        snapshots,
        release: '1.2.3',
        shardRates: () => [{ shard: 1, reads: 7, writes: 3, readBytes: 70, writtenBytes: 30, load: 250_000 }],
        applies: new Durations(),
        checkpoints: new Durations(),
        coldWaits: new Durations(),
        kafkaRequests: new Durations(),
        proposalFailures: new Map([['outcome_unknown', 1]]),
      },
    })
  })
  after(() => h.close())

  const scrape = async () => (await h.call('GET', '/metrics')).text

  it('reports the node, its commands by duration and its failures by kind', async () => {
    const text = await scrape()
    const lines = new Set(text.split('\n'))
    for (const line of [
      'roundhouse_node_info{node_id="n1",zone="a",version="1.2.3",cluster_id="c1"} 1',
      'roundhouse_command_duration_seconds_bucket{command="GET",le="0.00005"} 0',
      'roundhouse_command_duration_seconds_bucket{command="GET",le="0.0001"} 1',
      'roundhouse_command_duration_seconds_bucket{command="GET",le="+Inf"} 2',
      'roundhouse_command_duration_seconds_bucket{command="SET",le="10"} 0',
      'roundhouse_command_duration_seconds_count{command="SET"} 1',
      'roundhouse_journal_sync_duration_seconds_sum 0.004',
      'roundhouse_command_failures_total{kind="unavailable"} 2',
      'roundhouse_proposal_failures_total{kind="outcome_unknown"} 1',
      'roundhouse_snapshot_duration_seconds_bucket{step="make",le="60"} 0',
      'roundhouse_snapshot_duration_seconds_bucket{step="make",le="300"} 1',
      'roundhouse_replicas_without_leader 1',
      'roundhouse_disk_nearly_full 1',
      'roundhouse_shard_load_cores{shard="1"} 0.25',
      'roundhouse_shard_reads_per_second{shard="1"} 7',
      'roundhouse_shard_written_bytes_per_second{shard="1"} 30',
      'roundhouse_cluster_shards_without_leader 1',
      'roundhouse_cluster_replicas_to_move 3',
      'roundhouse_cluster_shards_to_add 0',
    ])
      assert.ok(lines.has(line), line)
    assert.match(text, /^process_resident_memory_bytes \d+$/m)
  })

  it('reports consumer group lag without waiting for it', async () => {
    const { streams } = h.service
    const { id } = await streams.create({
      name: 'orders',
      partitions: 2,
      retentionMs: null,
      retentionBytes: null,
      ifMissing: true,
    })
    const record = { value: fromUtf8('a'), key: null, headers: [], type: 0 }
    await streams.produce({
      stream: 'orders',
      partition: 1,
      session: null,
      timeoutMs: 1_000,
      records: [record, record, record],
    })
    const own = await startHttp()
    Object.assign(own.service, { streams })
    own.service.onExecute = async ({ command }) => {
      const [key, value] = command === 'GROUP.LIST' ? ['billing', '1 1'] : [`${id} 1`, '1']
      const items = [{ key: fromUtf8(key), value: fromUtf8(value) }]
      return { reply: { kind: 'list', items }, revision: 0, lagMs: 0 }
    }
    const line = 'roundhouse_cluster_consumer_lag_records{stream="orders",group="billing"} 2'
    await until('the lag', async () => (await own.call('GET', '/metrics')).text.includes(line))
    await own.close()
  })

  it('passes the Prometheus linter', { skip }, async () => {
    const { status, stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], { input: await scrape() })
    assert.equal(status, 0, `${stdout}${stderr}`)
  })

  it('reports the certificate expiry only with TLS', async () => {
    assert.doesNotMatch(await scrape(), /^roundhouse_certificate_expiry/m)
    const { status } = h.service
    const plain = h.service.status()
    h.service.status = () => ({
      ...plain,
      nodes: plain.nodes.map(node => ({ ...node, certificateExpiresMs: 2e12 })),
    })
    assert.match(await scrape(), /^roundhouse_certificate_expiry_timestamp_seconds 2000000000$/m)
    h.service.status = status
  })

  it('reports each archive, as /status does', async () => {
    const { status } = h.service
    const plain = h.service.status()
    const archive = {
      id: 'nodes',
      location: '/b',
      state: 'gap',
      throughMs: 2e12,
      lagMs: 1_500,
      error: 'full',
    } as const
    h.service.status = () => ({
      ...plain,
      meta: { ...plain.meta, leader: h.service.nodeId },
      archives: [archive],
    })
    assert.deepEqual((await scrape()).match(/^roundhouse_cluster_archive.*/gm), [
      'roundhouse_cluster_archive_lag_seconds{archive="nodes"} 1.5',
      'roundhouse_cluster_archive_failing{archive="nodes"} 1',
      'roundhouse_cluster_archive_gap{archive="nodes"} 1',
    ])
    assert.deepEqual(JSON.parse((await h.call('GET', '/status')).text).archives, [
      {
        archive_id: 'nodes',
        location: '/b',
        state: 'gap',
        through: '2033-05-18T03:33:20.000Z',
        lag_ms: 1_500,
        error: 'full',
      },
    ])
    h.service.status = status
  })

  it('has alerts that fire for an archive that fails, is behind or has a gap', { skip }, () => {
    const file = new URL('../test/wire/http/alerts.test.yml', deploy).pathname
    const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', file])
    assert.equal(status, 0, `${stdout}${stderr}`)
  })

  it('includes every metric that the alerts and the dashboard use', async () => {
    const known = new Set(families.map(({ name }) => name))
    for (const file of ['prometheus/alerts.yml', 'grafana/roundhouse.json']) {
      const text = readFileSync(new URL(file, deploy), 'utf8')
      const named = text.match(/\broundhouse_[a-z_]+/g)!
      for (const name of named)
        assert.ok(known.has(name.replace(/_(bucket|sum|count)$/, '')), `${file}: ${name}`)
    }
  })

  it('has every metric documented in docs/reference/metrics.md', () => assertShown('metrics'))

  it('has alert rules that Prometheus accepts', { skip }, () => {
    const file = new URL('prometheus/alerts.yml', deploy).pathname
    const { status, stdout, stderr } = spawnSync('promtool', ['check', 'rules', file])
    assert.equal(status, 0, `${stdout}${stderr}`)
  })
})
