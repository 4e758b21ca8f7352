/**
 * A real Prometheus, configured as in docs/operations/monitoring.md, scrapes a node and runs the dashboard's queries.
 */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { startCluster } from '../../src/testing.ts'
import { freePort } from '../support/cluster-node.ts'
import { until } from '../wire/grpc/harness.ts'

const root = resolve(import.meta.dirname, '../..')
const hasPrometheus = spawnSync('prometheus', ['--version']).status === 0
const skip = hasPrometheus ? false : 'prometheus is missing: apt-get install prometheus'

interface Panel {
  readonly title: string
  readonly targets: readonly { readonly expr: string }[]
}

/** These are empty on a healthy cluster, where nothing failed and no replica was copied. */
const mayBeEmpty = /proposal_failures|snapshot_duration/

describe('Prometheus', { skip }, () => {
  let cluster: Awaited<ReturnType<typeof startCluster>>
  let prometheus: ChildProcess
  let port: number
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-prometheus-'))

  before(async () => {
    cluster = await startCluster({ nodes: 1 })
    // Do this before the first scrape, which starts the search for groups. The next search is 10 s later.
    await use(cluster.addresses)
    const page = readFileSync(join(root, 'docs/operations/monitoring.md'), 'utf8')
    const [, written] = /```yaml\n(global:[\s\S]*?)```/.exec(page)!
    const config = written!
      .replace('scrape_interval: 10s', 'scrape_interval: 500ms')
      .replace(/127\.0\.0\.1:808\d/g, cluster.addresses[0]!)
    writeFileSync(join(directory, 'prometheus.yml'), config)
    symlinkSync(join(root, 'deploy'), join(directory, 'deploy'))
    port = await freePort()
    prometheus = spawn(
      'prometheus',
      [
        `--config.file=${join(directory, 'prometheus.yml')}`,
        `--storage.tsdb.path=${join(directory, 'data')}`,
        `--web.listen-address=127.0.0.1:${port}`,
      ],
      { stdio: 'ignore' },
    )
  })
  after(async () => {
    prometheus.kill()
    await cluster.stop()
    if (prometheus.exitCode === null) await new Promise(ended => prometheus.once('exit', ended))
    rmSync(directory, { recursive: true, force: true })
  })

  const call = async <Data>(path: string): Promise<Data> => {
    const response = await fetch(`http://127.0.0.1:${port}/api/v1/${path}`)
    const { status, data, error } = (await response.json()) as { status: string; data: Data; error?: string }
    assert.equal(status, 'success', `${path}: ${error}`)
    return data
  }
  const samplesOf = async (query: string) =>
    (await call<{ result: unknown[] }>(`query?query=${encodeURIComponent(query)}`)).result.length

  it('scrapes a node and returns data for every dashboard query', async () => {
    await until(
      'it answers',
      () =>
        fetch(`http://127.0.0.1:${port}/-/ready`).then(
          ({ ok }) => ok,
          () => false,
        ),
      20_000,
    )
    await until(
      'it has scraped the node',
      async () => (await samplesOf('up{job="roundhouse"} == 1')) === 1,
      15_000,
    )
    const { panels } = JSON.parse(readFileSync(join(root, 'deploy/grafana/roundhouse.json'), 'utf8')) as {
      readonly panels: readonly Panel[]
    }
    for (const { title, targets } of panels)
      for (const { expr } of targets) {
        const query = expr.replaceAll('$job', 'roundhouse').replaceAll('$__rate_interval', '10s')
        if (mayBeEmpty.test(query)) await samplesOf(query)
        else await until(`${title}: ${query}`, async () => (await samplesOf(query)) > 0, 15_000)
      }
  })

  it('loads the alerts, and none fires', async () => {
    const { groups } = await call<{ groups: { rules: { name: string; query: string }[] }[] }>('rules')
    const rules = groups.flatMap(each => each.rules)
    assert.ok(rules.length >= 10)
    for (const { name, query } of rules) assert.equal(await samplesOf(query), 0, name)
  })
})

/** Exercises every feature that has metrics. */
async function use(addresses: readonly string[]): Promise<void> {
  const client = await connect({ addresses, timeout: '20s' })
  await client.streams.create('orders', { partitions: 2 })
  await client.produce('orders', ['a', 'b'])
  // Reading to the end commits the offsets.
  for await (const _ of client.consume('orders', { group: 'billing' }));
  await client.set('word', 'none')
  await assert.rejects(client.run('INCR', 'word'))
  await client.close()
}
