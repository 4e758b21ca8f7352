import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { after, before, describe, it } from 'node:test'
import type { StopBlocker } from '../../../src/cluster/node/control/ports.ts'
import { checkRoutes } from '../../../src/wire/http/checks.ts'
import { someLag, someStatus } from '../grpc/fake-service.ts'
import { until } from '../grpc/harness.ts'
import { type HttpHarness, startHttp } from './harness.ts'

const errorOf = (text: string) => (JSON.parse(text) as { error: { code: string; message: string } }).error

describe('HTTP on the node’s port', () => {
  let h: HttpHarness
  before(async () => {
    h = await startHttp({ allowedHosts: ['db.example.com', '.corp.example'] })
  })
  after(() => h.close())

  describe('/kv', () => {
    it('stores, returns and deletes bytes unchanged', async () => {
      const bytes = Buffer.from([0, 255, 13, 10, 128])
      assert.equal((await h.call('PUT', '/kv/photo', {}, bytes)).status, 204)
      const got = await h.call('GET', '/kv/photo')
      assert.deepEqual(got.body, bytes)
      assert.equal(got.headers['content-type'], 'application/octet-stream')
      assert.equal((await h.call('HEAD', '/kv/photo')).headers['content-length'], '5')
      assert.equal((await h.call('DELETE', '/kv/photo')).status, 204)
      assert.equal((await h.call('DELETE', '/kv/photo')).status, 404)
      assert.equal(errorOf((await h.call('GET', '/kv/photo')).text).code, 'NO_SUCH_KEY')
    })

    it('takes the rest of the path as the key, without normalizing it', async () => {
      const keys: [path: string, key: string][] = [
        ['..', '..'],
        ['a%2Fb', 'a/b'],
        ['a/b', 'a/b'],
        ['/x//y', '/x//y'],
        ['%ff%00', '\xff\x00'],
        ['100%', '100%'],
        ['gr%C3%BC%C3%9Fe', Buffer.from('grüße').toString('latin1')],
      ]
      for (const [path, key] of keys) {
        await h.call('PUT', `/kv/${path}`, {}, path)
        assert.equal(Buffer.from(h.service.calls.at(-1)!.args[0]!).toString('latin1'), key)
        assert.equal((await h.call('GET', `/kv/${path}`)).text, path)
      }
    })

    it('uses the revision of the last change as the ETag, and makes writes conditional on it', async () => {
      const first = (await h.call('PUT', '/kv/doc', {}, '1')).headers.etag as string
      assert.equal((await h.call('GET', '/kv/doc')).headers.etag, first)
      assert.equal((await h.call('GET', '/kv/doc', { 'if-none-match': first })).status, 304)
      const second = await h.call('PUT', '/kv/doc', { 'if-match': first }, '2')
      assert.equal(second.status, 204)
      assert.equal((await h.call('PUT', '/kv/doc', { 'if-match': first }, '3')).status, 412)
      assert.equal((await h.call('DELETE', '/kv/doc', { 'if-match': first })).status, 412)
      assert.equal((await h.call('PUT', '/kv/doc', { 'if-match': 'W/"x"' }, '3')).status, 412)
      assert.equal((await h.call('GET', '/kv/doc')).text, '2')
      assert.equal(
        (await h.call('DELETE', '/kv/doc', { 'if-match': second.headers.etag as string })).status,
        204,
      )
    })

    it('supports ?nx and ?ex', async () => {
      assert.equal((await h.call('PUT', '/kv/lock?nx&ex=1m', {}, 'me')).status, 204)
      assert.equal((await h.call('PUT', '/kv/lock?nx&ex=60', {}, 'you')).status, 412)
      assert.equal((await h.call('PUT', '/kv/lock?nx=Yes', {}, 'you')).status, 412)
      assert.equal((await h.call('PUT', '/kv/lock?xx=maybe', {}, 'you')).status, 400)
      assert.equal((await h.call('PUT', '/kv/lock', { 'if-none-match': '*' }, 'you')).status, 412)
      assert.equal((await h.call('PUT', '/kv/lock?ex=soon', {}, 'you')).status, 400)
      h.shard.nowMs += 61_000
      assert.equal((await h.call('PUT', '/kv/lock?nx', {}, 'you')).status, 204)
    })

    it('rejects a key of another type, and rejects an oversized value before it is sent', async () => {
      await h.call('POST', '/command', {}, '{"command": "HSET user name Ada"}')
      assert.equal((await h.call('GET', '/kv/user')).status, 409)
      const large = { 'content-length': '99999999', expect: '100-continue' }
      assert.equal((await h.call('PUT', '/kv/large', large)).status, 413)
    })
  })

  describe('/command', () => {
    const run = async (body: string) =>
      JSON.parse((await h.call('POST', '/command', {}, body)).text) as unknown

    it('accepts argument lists and command lines, and responds like `run -o json`', async () => {
      assert.deepEqual(await run('{"command":["SET","name","Ada L."]}'), {
        type: 'success',
        reply: true,
        revision: h.shard.entries.length,
      })
      const found = { type: 'value', reply: 'Ada L.', revision: h.shard.entries.length }
      assert.deepEqual(await run('{"command":"GET name"}'), found)
      assert.deepEqual(await run('{"command":["GET",{"base64":"bmFtZQ=="}],"read":"stale"}'), {
        ...found,
        lag_ms: 0,
      })
      assert.equal(h.service.calls.at(-1)!.read, 'stale')
    })

    it('returns a count above 2^53 with all of its digits', async () => {
      await run('{"command":"SET large 9007199254740992"}')
      const { text } = await h.call('POST', '/command', {}, '{"command":"INCR large"}')
      assert.match(text, /^\{"type":"count","reply":9007199254740993,"revision":\d+\}\n$/)
    })

    it('explains what is wrong with a request', async () => {
      for (const body of [
        '',
        '{',
        '{}',
        '[]',
        '{"command":[]}',
        '{"command":[{}]}',
        `{"command":"GET 'a"}`,
        'null',
      ])
        assert.equal((await h.call('POST', '/command', {}, body)).status, 400, body)
      const { status, text } = await h.call('POST', '/command', {}, '{"command":"INCR name"}')
      assert.deepEqual([status, errorOf(text).code], [400, 'NOT_INTEGER'])
    })

    it('applies a request once for each Idempotency-Key', async () => {
      const key = { 'idempotency-key': '01890a5d-ac96-774b-bcce-b302099a8057' }
      await h.call('POST', '/command', key, '{"command":"INCR n"}')
      const { session } = h.service.calls.at(-1)!
      assert.deepEqual(
        [Buffer.from(session!.id).toString('hex'), session!.sequence],
        ['01890a5dac96774bbcceb302099a8057', 1],
      )
      assert.equal(
        (await h.call('POST', '/command', { 'idempotency-key': 'once' }, '{"command":"INCR n"}')).status,
        400,
      )
    })
  })

  describe('a browser', () => {
    const status = async (headers: Record<string, string>, path = '/kv/doc') =>
      (await h.call('GET', path, headers)).status

    it('may not make cross-origin calls', async () => {
      const host = `127.0.0.1:${h.port}`
      assert.equal(await status({ host, origin: 'https://evil.example' }), 403)
      assert.equal(await status({ host, origin: 'null' }), 403)
      assert.equal(await status({ host, 'sec-fetch-site': 'cross-site' }), 403)
      assert.equal(await status({ host, 'sec-fetch-site': 'same-site' }), 403)
      assert.equal(await status({ host, origin: 'http://127.0.0.1:1' }), 403)
      assert.equal(await status({ host, origin: `http://${host}`, 'sec-fetch-site': 'same-origin' }), 404)
    })

    it('may follow a link to the home page only', async () => {
      const link = {
        'sec-fetch-site': 'cross-site',
        'sec-fetch-mode': 'navigate',
        'sec-fetch-dest': 'document',
      }
      assert.equal(await status(link, '/'), 200)
      assert.equal(await status(link, '/status'), 403)
    })

    it('is rejected if the host name is not one of the cluster’s', async () => {
      assert.equal(await status({ host: 'rebound.example' }), 421)
      for (const host of [
        'localhost',
        'one.example:8080',
        'db.example.com.',
        'a.corp.example',
        '[::1]:80',
        '10.1.2.3',
      ])
        assert.equal(await status({ host }), 404, host)
      assert.equal(await status({ host: 'rebound.example' }, '/livez'), 200)
    })

    it('receives nothing that could be rendered as a page', async () => {
      await h.call('PUT', '/kv/page', { 'content-type': 'text/html' }, '<script>alert(1)</script>')
      const { headers } = await h.call('GET', '/kv/page')
      assert.equal(headers['content-type'], 'application/octet-stream')
      assert.equal(headers['x-content-type-options'], 'nosniff')
      assert.match(headers['content-security-policy'] as string, /sandbox/)
    })
  })

  it('names an unknown field or query parameter, and changes nothing', async () => {
    const counts = () => [h.service.calls.length, h.service.actions.length, h.service.streams.list().length]
    const before = counts()
    for (const [name, request, body] of [
      ['raed', 'POST /command', '{"command":"GET a","raed":"stale"}'],
      ['db', 'POST /command?db=1', '{"command":"GET a"}'],
      ['watch', 'POST /atomic', '{"operations":["SET a 1"],"watch":["a"]}'],
      ['kye', 'POST /atomic', '{"operations":["SET a 1",{"stream":"s","value":"v","kye":"k"}]}'],
      ['kye', 'POST /streams/s/records', '{"value":"v"}\n{"value":"v","kye":"k"}'],
      ['partition', 'POST /streams/s/records', '{\n"value":"v",\n"partition":1\n}'],
      ['sensor', 'POST /streams/s/records', '{"sensor":"boiler-7","value":21.5}'],
      ['unit', 'POST /streams/s/records', `{"value":"${'v'.repeat(40_000)}","unit":"C"}`],
      ['stream', 'POST /', '{"record":{"value":"YQ=="},"stream":"s"}'],
      ['key', 'POST /', '{"record":{"value":"YQ==","key":"YQ=="}}'],
      ['partition', 'GET /', '{"offset":0,"partition":1}'],
      ['ttl', 'PUT /kv/a?ttl=5', 'v'],
      ['databse', 'GET /kv/a?databse=1'],
      ['databse', 'DELETE /kv/a?databse=1'],
      ['partition', 'PUT /streams/s?partition=4'],
      ['partitions', 'PUT /streams/s', '{"partitions":4}'],
      ['form', 'GET /streams/s/records?form=latest'],
      ['shard', 'DELETE /pins?shard=3'],
      ['shard', 'DELETE /pins', '{"shard":3}'],
      ['form', 'POST /pins/1?to=n1&form=n2'],
      ['peer', 'GET /readyz?peer'],
    ] as const) {
      const [method, path] = request.split(' ')
      const headers = { 'content-type': 'application/json', 'content-length': String(body?.length ?? 0) }
      const { status, text } = await h.call(method!, path!, headers, body)
      assert.equal(status, 400, request)
      assert.ok(errorOf(text).message.includes(`"${name}"`), text)
    }
    assert.deepEqual(counts(), before)
  })

  it('accepts what released programs send besides the fields that it reads', async () => {
    for (const [request, body] of [
      ['POST /command', '{"command":"GET a","database":0}'],
      ['POST /', '{"record":{"value":"YQ==","offset":0}}'],
      [
        'POST /streams/default/records',
        '{"partition":3,"offset":7,"timestamp":"2026-01-01T00:00:00Z","value":"v"}',
      ],
      ['PUT /kv/a?_=17&request_id=4', 'v'],
      ['POST /rebalance/resume', '{"reason":"done"}'],
      ['POST /rebalance/resume', '{}'],
      ['GET /?database=1'],
      ['GET /livez?probe=1'],
    ] as const) {
      const [method, path] = request.split(' ')
      const { status, text } = await h.call(method!, path!, { 'content-type': 'application/json' }, body)
      assert.ok(status < 300, `${request}: ${text}`)
    }
  })

  it('responds to unknown paths and methods with an error', async () => {
    assert.equal((await h.call('GET', '/nope')).status, 404)
    assert.equal((await h.call('GET', '/kv/')).status, 404)
    const wrong = await h.call('POST', '/kv/a')
    assert.deepEqual([wrong.status, wrong.headers.allow], [405, 'GET, PUT, DELETE'])
  })

  it('lists all nodes for Loggerhead’s scripts, including an unresponsive one', async () => {
    const { metrics } = h.service
    Object.assign(h.service, { metrics: { ...metrics, of: () => new Promise(() => {}) } })
    const data = JSON.parse((await h.call('GET', '/admin-data')).text)
    Object.assign(h.service, { metrics })
    const { nodes } = h.service.status()
    assert.deepEqual([data.Name, data.State, data.Health], [h.service.nodeId, 'Alive', 0])
    assert.equal(data.Others.length, nodes.length - 1)
    for (const each of [data, ...data.Others])
      for (const name of ['NodesAlive', 'CPUs', 'GoRoutines', 'QueueCount'])
        assert.equal(typeof each[name], 'number', name)
    assert.deepEqual(Object.keys(data.MemStats), ['Alloc', 'TotalAlloc', 'Sys'])
  })

  it('reports liveness and readiness', async () => {
    assert.equal((await h.call('GET', '/livez')).text, 'ok\n')
    assert.equal((await h.call('GET', '/readyz')).text, 'ok\n')
    h.service.serving = false
    const { status, text } = await h.call('GET', '/readyz?verbose')
    h.service.serving = true
    assert.equal(status, 503)
    assert.match(text, /^\[\+\] joined ok\n\[-\] serving failed: /)
  })

  it('reports on request whether it reaches a quorum', async t => {
    assert.equal((await h.call('GET', '/readyz?quorum')).status, 200)
    t.mock.method(h.service, 'isServing', () => false)
    assert.equal((await h.call('GET', '/readyz?quorum')).status, 503)
    assert.equal((await h.call('GET', '/readyz')).status, 200)
  })

  it('waits once, as a new node, for the voters that are being created', async () => {
    const nodes = ['n1', 'n2', 'n3'].map(nodeId => ({
      ...someStatus.nodes[0]!,
      nodeId,
      state: 'alive' as const,
    }))
    let failuresTolerated = 0
    const status = () => ({
      ...someStatus,
      nodes,
      replicationFactor: 3,
      shards: someStatus.shards.map(shard => ({ ...shard, failuresTolerated })),
      meta: { ...someStatus.meta, failuresTolerated },
      rebalance: { ...someStatus.rebalance, state: 'running' as const },
    })
    const node = Object.assign(Object.create(h.service), { status })
    const request = { query: new URLSearchParams('voters') } as never
    const [fresh, restarted] = [true, false].map(isNewNode => checkRoutes({ node, isNewNode })[1]!)
    const statuses = [(await restarted!.serve(request, [])).status]
    for (failuresTolerated of [0, 1, 0]) statuses.push((await fresh!.serve(request, [])).status)
    assert.deepEqual(statuses, [200, 503, 200, 200])
  })

  it('reports on request whether its shards need it, unless waiting would not help', async t => {
    let blocker: StopBlocker = { shard: 0, reason: 'only_voter', lagging: [] }
    t.mock.method(h.service, 'checkStop', async () => [blocker])
    const statusOf = async (path: string) => (await h.call('GET', path)).status
    assert.equal(await statusOf('/readyz?peers'), 200)
    blocker = { shard: 0, reason: 'not_in_sync', lagging: [someLag] }
    const response = await fetch(`http://127.0.0.1:${h.port}/readyz?peers`)
    assert.equal(response.status, 503)
    assert.match(await response.text(), /\[-\] peers failed: .*n2 in 1 shard: 2.0 KiB behind, .* 7s left/)
    assert.equal(await statusOf('/readyz'), 200)
    t.mock.method(h.service, 'claimStop', async () => [blocker])
    assert.equal(await statusOf('/readyz?peers=terminating'), 503)
    t.mock.method(h.service, 'announceTermination', async () => true)
    assert.equal(await statusOf('/readyz?peers=terminating'), 200)
    assert.equal(await statusOf('/readyz?peers'), 503)
  })

  it('serves consecutive requests on a connection, and pipelined ones in order', async () => {
    const socket = connect(h.port, '127.0.0.1')
    let seen = ''
    socket.on('data', data => {
      seen += data.toString()
    })
    const get = (path: string) => `GET ${path} HTTP/1.1\r\nhost: localhost\r\n\r\n`
    socket.write(get('/livez') + get('/nope') + get('/livez').slice(0, 9))
    await until('two answers', () => /200 OK[\s\S]*404 Not Found/.test(seen))
    socket.write(get('/livez').slice(9))
    await until('three answers', () => /404 Not Found[\s\S]*200 OK/.test(seen))
    socket.destroy()
  })

  it('can have a dedicated port that serves no other protocol', async () => {
    const port = await h.server.listen('127.0.0.1', 0, 'http')
    assert.equal((await fetch(`http://127.0.0.1:${port}/livez`)).status, 200)
    const other = connect(port, '127.0.0.1')
    let isClosed = false
    other
      .on('error', () => {})
      .on('close', () => {
        isClosed = true
      })
    other.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')
    await until('it is closed', () => isClosed)
  })

  it('reports no unexpected errors', () => assert.deepEqual(h.unexpected, []))
})
