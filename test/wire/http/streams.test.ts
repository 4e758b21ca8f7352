import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { until } from '../grpc/harness.ts'
import { openEvents } from './events.ts'
import { type HttpHarness, startHttp } from './harness.ts'

const ndjson = { 'content-type': 'application/x-ndjson' }
const linesOf = (text: string) =>
  text
    .split('\n')
    .filter(line => line !== '')
    .map(line => JSON.parse(line) as Record<string, unknown>)

describe('streams over HTTP', () => {
  let h: HttpHarness
  before(async () => {
    h = await startHttp()
  })
  after(() => h.close())

  const produce = async (path: string, body: string, headers: Record<string, string> = ndjson) => {
    const { status, text } = await h.call('POST', path, headers, body)
    const response: Record<string, unknown> = { status, ...(JSON.parse(text) as object) }
    return response
  }

  it('give every partition a turn in their pages, starting from a sorted cursor too', async () => {
    await h.call('PUT', '/streams/turns?partitions=3')
    for (const partition of [0, 1, 2])
      await produce(`/streams/turns/records?partition=${partition}`, '{"value": "v"}\n'.repeat(3))
    const seen: string[] = []
    for (let page = 0, path = '/streams/turns/records?max=2&from=0:0,1:0,2:0'; page < 6; page++) {
      const { text, headers } = await h.call('GET', path)
      seen.push(
        linesOf(text)
          .map(({ partition, offset }) => `${partition}:${offset}`)
          .join(' '),
      )
      path = /<(.*)>/.exec(headers.link as string)![1]!
    }
    assert.deepEqual(seen, ['0:0 0:1', '1:0 1:1', '2:0 2:1', '0:2 1:2', '2:2', ''])
    await h.call('DELETE', '/streams/turns')
  })

  it('decode JSON lines, and store any other body and the key exactly', async () => {
    await h.call('PUT', '/streams/exact')
    const gzip = { 'content-encoding': 'gzip' }
    const body = gzipSync('\ufeff{"value": "a"}\r\n')
    await h.call('POST', '/streams/exact/records?key=M%C3%BCller', { ...ndjson, ...gzip }, body)
    await h.call('POST', '/streams/exact/records?key=%FF', gzip, body)
    assert.deepEqual(
      linesOf((await h.call('GET', '/streams/exact/records')).text).map(({ key, value }) => [key, value]),
      [
        ['Müller', 'a'],
        [{ base64: '/w==' }, '\ufeff{"value": "a"}\r\n'],
      ],
    )
    const rejected = [
      ['', '{"value": 1}\r{"value": 2}\r', /CR line endings/],
      ['', '[{"value": 1}]', /JSON array/],
      ['', '[\n{"value": 1}\n]', /JSON array/],
      ['', '{"value": 1}\n\ufeff{"value": 2}', /line 2 .*byte order mark/],
      ['', '{"value": "\\udc00"}', /unpaired surrogate/],
      ['?key=%FF&key=%FE', '{"value": 1}', /one value/],
      ['?partition=%FF', '{"value": 1}', /UTF-8/],
    ] as const
    for (const [query, lines, cause] of rejected)
      for (const type of ['application/json', 'application/x-ndjson']) {
        const response = await produce(`/streams/exact/records${query}`, lines, { 'content-type': type })
        assert.equal(response.status, 400)
        assert.match(JSON.stringify(response), cause)
      }
    await h.call('DELETE', '/streams/exact')
  })

  it('honor If-Match and If-None-Match, which test whether they exist', async () => {
    const status = async (method: string, header: string, tags: string, below = '') =>
      (
        await h.call(
          method,
          `/streams/guarded${below}`,
          { [header]: tags },
          method === 'POST' ? 'x' : undefined,
        )
      ).status
    assert.equal(await status('PUT', 'if-match', '*'), 412)
    assert.equal(await status('DELETE', 'if-match', '"1"'), 404)
    assert.equal(await status('PUT', 'if-none-match', '*'), 200)
    for (const [method, below] of [['PUT'], ['DELETE'], ['POST', '/records']] as const) {
      assert.equal(await status(method, 'if-none-match', '*', below), 412, method)
      assert.equal(await status(method, 'if-match', '"1"', below), 412, method)
    }
    assert.equal((await h.call('GET', '/streams/guarded/records')).text, '')
    assert.equal(await status('PUT', 'if-match', '*'), 200)
    assert.equal(await status('DELETE', 'if-match', '*'), 200)
  })

  it('make EventSource reconnect while the node stops or has no leader, but not after a final error', async t => {
    const accept = { accept: 'text/event-stream' }
    assert.equal((await h.call('GET', '/streams/none/records', accept)).status, 404)
    for (const error of [
      new RoundhouseError('SHUTTING_DOWN', {}),
      new RoundhouseError('NO_LEADER', { shard: 1 }),
    ]) {
      const find = t.mock.method(h.service.streams, 'find', () => Promise.reject(error))
      const { status, text } = await h.call('GET', '/streams/none/records', accept)
      assert.equal(status, 200)
      assert.match(text, new RegExp(`^retry: 1000\\nevent: unavailable\\ndata: .*${error.code}.*\\n\\n$`))
      assert.equal((await h.call('GET', '/streams/none/records')).status, 503)
      find.mock.restore()
    }
  })

  it('are created, listed, described and deleted', async () => {
    const created = await h.call('PUT', '/streams/audit?partitions=2&retention=7d&retention_bytes=1GiB')
    assert.equal(created.status, 200)
    assert.equal((await h.call('PUT', '/streams/audit?partitions=2')).status, 200)
    const [audit] = JSON.parse((await h.call('GET', '/streams')).text) as Record<string, unknown>[]
    assert.deepEqual([audit!.name, audit!.partitions, audit!.retention_ms], ['audit', 2, 7 * 86_400_000])
    const { parts } = JSON.parse((await h.call('GET', '/streams/audit')).text) as { parts: unknown[] }
    assert.equal(parts.length, 2)
    assert.equal((await h.call('DELETE', '/streams/audit')).status, 200)
    assert.equal((await h.call('GET', '/streams/audit')).status, 404)
    assert.equal((await h.call('PUT', '/streams/audit?partitions=none')).status, 400)
  })

  it('keep their settings in a second PUT, which names the parameters that it ignored', async () => {
    const put = async (query: string) => {
      const { status, text } = await h.call('PUT', `/streams/twice?${query}`)
      const { outcome, partitions, ignored } = JSON.parse(text) as Record<string, unknown>
      assert.deepEqual([status, outcome, partitions], [200, 'applied', 2])
      return ignored
    }
    const same = 'partitions=2&partitioner=xxhash64&compression=producer&retention=7d&compact_after=none'
    for (const query of [same, same, 'retention=1w', '']) assert.equal(await put(query), undefined)
    const other =
      'partitions=3&partitioner=murmur2&compression=gzip&retention=none&retention_bytes=1gb&compact_after=1m'
    assert.deepEqual(await put(other), [...new URLSearchParams(other).keys()])
    await h.call('DELETE', '/streams/twice')
  })

  it('accept JSON lines, and any other body as one record', async () => {
    await h.call('PUT', '/streams/orders')
    assert.deepEqual(
      await produce('/streams/orders/records', '{"value":"a","key":"k"}\n\n{"value":"b"}\r\n'),
      {
        status: 200,
        outcome: 'applied',
        stream: 'orders',
        records: 2,
        partitions: [{ partition: 0, first: 0, last: 1, records: 2 }],
      },
    )
    const form = { 'content-type': 'application/x-www-form-urlencoded' }
    await produce('/streams/orders/records?key=u%201', '{"not": "a record"}\n', form)
    await produce('/streams/orders/records', '{\n  "value": "over lines"\n}', {
      'content-type': 'application/json',
    })
    const found = linesOf((await h.call('GET', '/streams/orders/records?from=1')).text)
    assert.deepEqual(
      found.map(({ offset, key, value }) => [offset, key, value]),
      [
        [1, undefined, 'b'],
        [2, 'u 1', '{"not": "a record"}\n'],
        [3, undefined, 'over lines'],
      ],
    )
  })

  it('name the line that is not a record, and append nothing', async () => {
    const rejected = await h.call('POST', '/streams/orders/records', ndjson, '{"value":"a"}\n{"valu":"b"}')
    assert.equal(rejected.status, 400)
    assert.match(rejected.text, /line 2/)
    assert.equal((await h.call('POST', '/streams/nope/records', ndjson, '{"value":"a"}')).status, 404)
    assert.equal(linesOf((await h.call('GET', '/streams/orders/records?from=4')).text).length, 0)
  })

  it('partition records by key, and apply a request once for each Idempotency-Key', async () => {
    await h.call('PUT', '/streams/wide?partitions=4')
    const lines = Array.from({ length: 12 }, (_, i) => `{"value":"${i}","key":"k${i}"}`).join('\n')
    const once = { ...ndjson, 'idempotency-key': '01890a5d-ac96-774b-bcce-b302099a8057' }
    const first = await produce('/streams/wide/records', lines, once)
    assert.equal(first.records, 12)
    assert.ok((first.partitions as unknown[]).length > 1)
    assert.deepEqual(await produce('/streams/wide/records', lines, once), first)
    assert.equal(linesOf((await h.call('GET', '/streams/wide/records')).text).length, 12)
  })

  it('report what was appended after a partial failure', async () => {
    h.service.streams.onProduce = ({ partition }) => {
      if (partition === 1) throw new RoundhouseError('NO_LEADER', { shard: 1 })
    }
    const lines = Array.from({ length: 12 }, (_, i) => `{"value":"${i}","key":"k${i}"}`).join('\n')
    const { status, error, partitions } = await produce('/streams/wide/records', lines)
    h.service.streams.onProduce = () => {}
    assert.equal(status, 503)
    assert.equal((error as { code: string }).code, 'NO_LEADER')
    assert.ok((partitions as { partition: number }[]).every(({ partition }) => partition !== 1))
  })

  it('are read page by page', async () => {
    const seen: unknown[] = []
    let path = '/streams/wide/records?max=5'
    for (let pages = 0; pages < 20; pages++) {
      const { headers, text } = await h.call('GET', path)
      const found = linesOf(text)
      if (found.length === 0) break
      assert.ok(found.length <= 5)
      seen.push(...found.map(({ partition, offset }) => `${partition} ${offset}`))
      path = /^<(.*)>; rel="next"$/.exec(headers.link as string)![1]!
    }
    const all = linesOf((await h.call('GET', '/streams/wide/records')).text)
    assert.deepEqual([...new Set(seen)].length, all.length)
    assert.equal(seen.length, all.length)
  })

  it('are followed live, and resume from the last event received', async () => {
    const source = openEvents(h.port, '/streams/orders/records?from=2')
    await until('what is there', () => source.events.length === 2)
    await produce('/streams/orders/records', '{"value":"new"}')
    await until('what comes', () => source.events.length === 3)
    const { id, name, data } = source.events.at(-1)!
    assert.deepEqual([id, name, (data as { value: string }).value], ['0:5', 'message', 'new'])
    source.close()
    await produce('/streams/orders/records', '{"value":"meanwhile"}')
    const resumed = openEvents(h.port, '/streams/orders/records?from=2', { 'last-event-id': id })
    await until('what came meanwhile', () => resumed.events.length > 0)
    assert.equal((resumed.events[0]!.data as { offset: number }).offset, 5)
    resumed.close()
    await until('nobody waits', () => h.service.streams.waiting === 0)
  })

  it('notify a consumer of records that retention deleted before it connected', async () => {
    await h.service.streams.truncate('orders', 0, 4)
    const source = openEvents(h.port, '/streams/orders/records?from=1')
    await until('events', () => source.events.length === 3)
    assert.deepEqual(source.events[0], {
      name: 'compacted',
      id: '0:4',
      data: { partition: 0, from: 1, start: 4 },
    })
    source.close()
    assert.equal((await h.call('GET', '/streams/orders/records?from=1')).status, 404)
    const nothing = openEvents(h.port, '/streams/nope/records')
    await until('it is refused', () => nothing.status === 404)
    for (const from of ['soon', '1:', '-1', '2026-13-40T00:00:00Z'])
      assert.equal((await h.call('GET', `/streams/orders/records?from=${from}`)).status, 400, from)
    assert.equal((await h.call('GET', '/streams/orders/records?from=1970-01-01T00:00:00Z')).status, 200)
  })

  it('reject a future offset, unless only some partitions lack it', async () => {
    const events = { accept: 'text/event-stream' }
    for (const headers of [{}, events, { ...events, 'last-event-id': '0:99' }])
      assert.equal((await h.call('GET', '/streams/orders/records?from=99', headers)).status, 404)
    const { status, text } = await h.call('GET', '/streams/wide/records?from=99')
    assert.deepEqual([status, text], [200, ''])
  })

  it('serve the calls of Proglog’s demo', async () => {
    const value = Buffer.from("Let's Go #1\n").toString('base64')
    assert.equal((await h.call('POST', '/', {}, `{"record": {"value": "${value}"}}`)).text, '{"offset":0}\n')
    const read = await h.call('GET', '/', { 'content-length': '12' }, '{"offset":0}')
    assert.deepEqual(JSON.parse(read.text), { record: { value, offset: 0 } })
    assert.equal((await h.call('GET', '/', { 'content-length': '12' }, '{"offset":1}')).status, 404)
    assert.match((await h.call('GET', '/')).text, /\/streams\/:name\/records/)
  })

  it('end when the node stops', async () => {
    const own = await startHttp()
    await own.call('PUT', '/streams/a')
    const source = openEvents(own.port, '/streams/a/records')
    await until('it is open', () => source.status === 200)
    await own.close()
    await until('it is over', () => source.isOver)
  })

  it('report no unexpected errors', () => assert.deepEqual(h.unexpected, []))
})

describe('GET /watch', () => {
  let h: HttpHarness
  before(async () => {
    h = await startHttp()
  })
  after(() => h.close())

  it('sends changes as events and resumes after the last one', async () => {
    const { watches } = h.service
    const change = { kind: 'set', type: 'string', key: 'user:1', number: 0, timeMs: 1, index: 9 } as const
    let isDue = true
    watches.onNext = () => {
      if (!isDue) return null
      isDue = false
      watches.position = 9
      return { kind: 'changes', shard: 0, position: 9, changes: [{ ...change, value: fromUtf8('Ada') }] }
    }
    const source = openEvents(h.port, '/watch?prefix=user:', { 'last-event-id': '0:7' })
    await until('a change', () => source.events.length === 1)
    assert.deepEqual(source.events[0], {
      name: 'message',
      id: '0:9',
      data: {
        kind: 'set',
        key: 'user:1',
        type: 'string',
        value: 'Ada',
        revision: 9,
        number: 0,
        shard: 0,
        timestamp: '1970-01-01T00:00:00.001Z',
      },
    })
    assert.deepEqual(watches.opened[0]!.from, new Map([[0, 7]]))
    source.close()
    await until('it is closed', () => watches.open_.size === 0)
  })

  it('sends an event that reports missed changes and where to resume', async () => {
    const { watches } = h.service
    watches.onNext = () => new RoundhouseError('COMPACTED', { shard: 0, after: 1, start: 5, cursor: '0:9' })
    const source = openEvents(h.port, '/watch?key=%FF&from=0:1')
    await until('it is opened', () => watches.opened.at(-1)?.key?.[0] === 0xff)
    await until('its end', () => source.isOver)
    assert.deepEqual([source.events[0]!.name, source.events[0]!.id], ['compacted', '0:9'])
  })

  it('says which parameters it expects', async () => {
    for (const query of ['', '?key=a&prefix=b', '?key=a&from=x'])
      assert.equal((await h.call('GET', `/watch${query}`)).status, 400, query)
  })
})
