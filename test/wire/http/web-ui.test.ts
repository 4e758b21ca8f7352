import assert from 'node:assert/strict'
import { get } from 'node:http'
import { after, before, describe, it } from 'node:test'
import type { Overview } from '../../../src/base/api/json/cluster-view.ts'
import type { StreamView } from '../../../src/base/api/json/stream-view.ts'
import { quantile, Seconds } from '../../../src/wire/http/web-ui/seconds.ts'
import { until } from '../grpc/harness.ts'
import { type HttpHarness, startHttp } from './harness.ts'

const buckets = (at: Readonly<Record<number, number>>) => Array.from({ length: 18 }, (_, i) => at[i] ?? 0)

describe('per-second metrics of several nodes', () => {
  it('are summed, and latencies are computed from the sum', () => {
    const seconds = new Seconds()
    seconds.add('a', 11, [
      [1, 2, 0, ...buckets({ 4: 3 })],
      [4, 0, 0, ...buckets({ 4: 4 })],
    ])
    seconds.add('b', 11, [[6, 0, 1, ...buckets({ 9: 6 })]])
    assert.deepEqual(seconds.rows(12, 3), [
      [10, 1, 2, 0, 0.75, 0.995],
      [11, 10, 0, 1, 29.2, 49.6],
    ])
    seconds.keep(new Set(['a']))
    assert.equal(seconds.rows(11, 1)[0]![1], 4)
    assert.deepEqual([seconds.lastOf('a'), seconds.lastOf('b')], [11, 0])
  })

  it('have no latency without requests, and use the last bound for values beyond all buckets', () => {
    assert.equal(quantile(buckets({}), 0.5), null)
    assert.equal(quantile(buckets({ 17: 1 }), 0.5), 10_000)
  })
})

describe('the web UI', () => {
  let h: HttpHarness
  before(async () => {
    h = await startHttp()
  })
  after(() => h.close())

  /** Collects messages as they arrive, until the connection is closed. */
  const follow = () => {
    const messages: Partial<Overview>[] = []
    const request = get(`http://${h.address}/page/events`, response => {
      let text = ''
      response.setEncoding('utf8').on('data', (part: string) => {
        text += part
        const whole = text.split('\n\n')
        text = whole.pop()!
        messages.push(...whole.map(each => JSON.parse(each.slice(6)) as Partial<Overview>))
      })
      response.on('error', () => {})
    })
    return { messages, close: () => request.destroy() }
  }

  it('is served to browsers, while other clients get the list of routes', async () => {
    const page = await h.call('GET', '/', { accept: 'text/html,*/*' })
    assert.equal(page.status, 200, page.text)
    assert.match(String(page.headers['content-security-policy']), /default-src 'none'; script-src 'self'/)
    assert.doesNotMatch(page.text, /<script>|style=|https?:/)
    const names = [...page.text.matchAll(/"(\/page\/files\/[^"]+)"/g)].map(([, name]) => name!)
    let bytes = 0
    for (const name of names) {
      const file = await h.call('GET', name, { 'accept-encoding': 'gzip' })
      assert.deepEqual([file.status, file.headers['content-encoding']], [200, 'gzip'], name)
      assert.match(String(file.headers['cache-control']), /immutable/)
      bytes += file.body.byteLength
    }
    assert.ok(names.length >= 3 && bytes < 150_000, `${names.length} files, ${bytes} bytes`)
    assert.match((await h.call('GET', '/')).text, /\/kv\/\*/)
  })

  it('serves only its own files', async () => {
    for (const name of ['nothing.js', '..%2Fmain.js', '%2e%2e', 'index.html%00', '.'])
      assert.equal((await h.call('GET', `/page/files/${name}`)).status, 404, name)
  })

  it('receives the whole cluster view and then its changes, from one poll shared by all readers', async () => {
    const { status } = h.service
    let polls = 0
    h.service.status = () => {
      polls++
      return status.call(h.service)
    }
    const readers = Array.from({ length: 5 }, follow)
    await until('each has two messages', () => readers.every(({ messages }) => messages.length >= 2))
    for (const { close } of readers) close()
    const [first, second] = readers[0]!.messages
    assert.deepEqual(Object.keys(first!), ['cluster', 'shards', 'seconds', 'heat', 'ring', 'sizes', 'lags'])
    assert.deepEqual(first!.shards, [
      [0, [0], [], 3, 'serving'],
      [-1, [0], [], 4, 'no_leader'],
    ])
    assert.deepEqual(first!.cluster!.verdict, JSON.parse((await h.call('GET', '/status')).text).verdict)
    assert.equal(second!.shards, undefined)
    // One extra poll finds the cluster's host names.
    assert.ok(polls <= 6, `${polls} looks for two or three messages`)
    h.service.status = status
  })

  it('reports no lag for a partition that does not respond, and counts the groups that it omits', async () => {
    await h.call('PUT', '/streams/jobs?partitions=2')
    const { streams, onExecute } = h.service
    const { stream, partitions } = await streams.describe('jobs')
    const parts = [
      { ...partitions[0]!, end: 7 },
      { ...partitions[1]!, error: 'no leader' },
    ]
    const { describe } = streams
    streams.describe = async () => ({ stream, partitions: parts })
    const items = Array.from({ length: 60 }, (_, i) => ({ key: Buffer.from(`g${i}`) }))
    const value = Buffer.from(JSON.stringify({ state: 'empty', members: [], offsets: [] }))
    h.service.onExecute = async ({ command }) => ({
      reply: command === 'GROUP.LIST' ? { kind: 'list', items } : { kind: 'value', value },
      revision: 0,
      lagMs: 0,
    })
    const { groups, groupCount } = JSON.parse((await h.call('GET', '/page/streams/jobs')).text) as StreamView
    h.service.onExecute = onExecute
    streams.describe = describe
    assert.deepEqual(
      [groups!.length, groupCount, groups![0]!.parts.map(({ lag }) => lag)],
      [50, 60, [7, null]],
    )
  })

  it('counts the records of a compacted stream, not its offsets', async () => {
    await h.call('PUT', '/streams/prices?partitions=1')
    const { streams } = h.service
    const { stream, partitions } = await streams.describe('prices')
    streams.describe = async () => ({ stream, partitions: [{ ...partitions[0]!, end: 300, records: 2 }] })
    const view = JSON.parse((await h.call('GET', '/page/streams/prices')).text) as StreamView
    assert.deepEqual([view.records, view.parts[0]!.records], [2, 2])
  })

  it('applies an edit only to the revision that the user saw', async () => {
    const edit = async (revision: unknown, ...commands: string[][]) => {
      const { status, text } = await h.call(
        'POST',
        '/page/edit',
        {},
        JSON.stringify({ key: 'e', revision, commands }),
      )
      return status === 200 ? JSON.parse(text).reply : JSON.parse(text).error.code
    }
    await edit(0, ['HSET', 'e', 'a', '1'])
    const seen = await edit(0, ['KEY.REVISION', 'e'])
    assert.equal(await edit(seen, ['HSET', 'e', 'b', '2'], ['HDEL', 'e', 'a']), 1)
    assert.equal(await edit(seen, ['del', 'e']), 'KEY_CHANGED')
    assert.equal(await edit(seen, ['RENAME', '{e}other', 'e']), 'KEY_CHANGED')
    assert.equal(
      await edit(await edit(0, ['KEY.REVISION', 'e']), ['SET', 'e', 'x', 'NX']),
      'CONDITION_NOT_MET',
    )
    assert.deepEqual(await edit(seen, ['HGETALL', 'e']), [{ key: 'b', value: '2' }])
    const last = await edit(0, ['KEY.REVISION', 'e'])
    for (const bulk of [['flushdb'], ['FLUSHALL', 'ASYNC'], ['GEO.DROP', 'cars']])
      assert.equal(await edit(last, bulk), 'UNCONFIRMED')
    assert.equal(await edit(last, ['DEL', 'e']), 1)
    assert.equal(await edit(last, ['SET', 'e', 'x', 'KEEPTTL']), 'KEY_CHANGED')
    for (const revision of [undefined, null, '1', -1, 0.5])
      assert.equal(await edit(revision, ['DEL', 'e']), 'INVALID_ARGUMENT')
    assert.equal(await edit(0), 'INVALID_ARGUMENT')
  })

  it('pauses a rebalance only by POST, and not for other sites', async () => {
    assert.equal((await h.call('GET', '/rebalance/pause')).status, 405)
    assert.equal((await h.call('POST', '/rebalance/pause', { origin: 'http://evil.example' })).status, 403)
    assert.deepEqual(h.service.actions, [])
    assert.equal((await h.call('POST', '/rebalance/pause')).status, 200)
    assert.deepEqual(h.service.actions, ['pause'])
  })
})
