import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { Duplex } from 'node:stream'
import { it, type TestContext } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { until } from '../grpc/harness.ts'
import { runOn, startHttp } from './harness.ts'

const requestOf = (line: string, body = '') =>
  `${line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${body.length}\r\n\r\n${body}`
const post = (command: string) => requestOf('POST /command', JSON.stringify({ command }))

async function setUp(t: TestContext) {
  const server = await startHttp()
  const socket = connect({ port: server.port, host: '127.0.0.1', allowHalfOpen: true }).setEncoding('latin1')
  let received = ''
  socket.on('data', text => (received += text))
  t.after(() => {
    socket.destroy()
    return server.close()
  })
  const send = async (requests: readonly string[]) => {
    socket.write(requests.join(''))
    await until('all responses', () => received.split('HTTP/1.1 ').length > requests.length)
    return received
  }
  return { server, socket, send, received: () => received }
}

for (const slow of ['SET', 'GETREV'])
  it(`a pipelined GET sees the PUT before it and no later one, if ${slow} is slow`, async t => {
    const { server, send } = await setUp(t)
    server.service.onExecute = async call => {
      for (let turns = call.command === slow ? 3 : 0; turns > 0; turns--) await nextTurn()
      return runOn(server.shard, call)
    }
    const values = Array.from({ length: 100 }, (_, i) => `<${i}>`)
    const text = await send(values.flatMap(value => [requestOf('PUT /kv/a', value), requestOf('GET /kv/a')]))
    assert.deepEqual(text.match(/<\d+>/g), values)
  })

it('waiting pops do not hold up the push behind them', async t => {
  const { server, send } = await setUp(t)
  const pushed = deferred<void>()
  server.service.onExecute = async call => {
    if (call.command === 'RPUSH') pushed.resolve()
    else call.onWait!()
    await pushed.promise
    return runOn(server.shard, { ...call, command: 'PING', args: [] })
  }
  const text = await send([...Array.from({ length: 300 }, () => post('BLPOP jobs 0')), post('RPUSH jobs 1')])
  assert.equal(text.match(/200 OK/g)?.length, 301)
})

it('a pipelined pop starts after the writes that wait for their share', async t => {
  const { server, send } = await setUp(t)
  const started: string[] = []
  server.service.onExecute = async call => {
    started.push(call.command)
    await nextTurn()
    return runOn(server.shard, { ...call, command: 'PING', args: [] })
  }
  const writes = Array.from({ length: 400 }, () => post(`RPUSH jobs ${'x'.repeat(4_000)}`))
  await send([...writes, post('BLPOP jobs 0')])
  assert.equal(started.indexOf('BLPOP'), writes.length)
})

/** A command whose body takes many increments to parse. */
const longPost = (key: string, value: string) =>
  post(`HSET ${key} state ${value} ${Array.from({ length: 8_000 }, (_, i) => `f${i} v`).join(' ')}`)

it('pipelined writes run one at a time, however long their bodies are', async t => {
  const { server, send } = await setUp(t)
  const events: string[] = []
  server.service.onExecute = async call => {
    events.push(`start ${call.args[2]}`)
    await nextTurn()
    events.push(`end ${call.args[2]}`)
    return runOn(server.shard, call)
  }
  await send([longPost('job', 'a'), post('HSET job state b')])
  assert.deepEqual(events, ['start a', 'end a', 'start b', 'end b'])
})

it('pipelined reads of keys overlap, and keep their positions', async t => {
  const { server, send } = await setUp(t)
  const release = deferred<void>()
  server.service.onExecute = call => release.promise.then(() => runOn(server.shard, call))
  const keys = ['a', 'b', 'c']
  const sent = send([requestOf('GET /livez'), ...keys.map(key => requestOf(`GET /kv/${key}`))])
  await until('all have started', () => server.service.calls.length === keys.length)
  release.resolve()
  await sent
  const { calls } = server.service
  assert.deepEqual(
    calls.map(({ args }) => String(args[0])),
    keys,
  )
  assert.ok(calls.every(({ order }) => order !== undefined && order === calls[0]!.order))
})

const puts = (count: number, bytes: number) =>
  Array.from({ length: count }, (_, i) => requestOf(`PUT /kv/${i}`, 'v'.repeat(bytes))).join('')

for (const [count, bytes] of [
  [300, 1],
  [4, 20_000],
] as const)
  it(`runs ${count} writes of ${bytes} bytes whose client has closed without reading`, async t => {
    const { server, socket } = await setUp(t)
    const closed = once(socket, 'close')
    let applied = 0
    server.service.onExecute = async call => {
      await closed
      await nextTurn()
      if (!call.signal!.aborted) applied++
      return runOn(server.shard, call)
    }
    socket.write(puts(count, bytes), () => socket.destroy())
    await until('all are applied', () => applied === count)
  })

it('drops the writes of a client that has gone once they fail for lack of a leader', async t => {
  const { server, socket } = await setUp(t)
  const closed = once(socket, 'close')
  server.service.onExecute = async () => {
    await closed
    await nextTurn()
    throw new RoundhouseError('NO_LEADER', { shard: 0 })
  }
  socket.write(puts(300, 1), () => socket.destroy())
  await until('one has started', () => server.service.calls.length > 0)
  await server.close()
  assert.ok(server.service.calls.length < 300)
})

const endings = {
  nothing: ['', []],
  'half a body': [requestOf('PUT /kv/half', 'value').slice(0, -2), ['400']],
  'half a header': ['PUT /kv/half HTTP/1.1\r\nho', ['400']],
  'malformed input': ['\0\r\n\r\n', []],
} as const
for (const [name, [ending, statuses]] of Object.entries(endings))
  it(`a client that ends its input after its requests and ${name} gets all responses`, async t => {
    const { server, socket, received } = await setUp(t)
    server.service.onExecute = async call => {
      await nextTurn()
      assert.equal(call.signal!.aborted, false)
      return runOn(server.shard, call)
    }
    socket.end(longPost('job', 'a') + puts(2, 1) + requestOf('GET /kv/1') + ending)
    await once(socket, 'end')
    assert.deepEqual(received().match(/(?<=HTTP\/1.1 )\d+/g), ['200', '204', '204', '200', ...statuses])
    assert.equal(server.service.calls.length, 4)
  })

it('the end of the input ends a pop only once it waits', async t => {
  const { server, socket } = await setUp(t)
  const aborted: boolean[] = []
  server.service.onExecute = async call => {
    aborted.push(call.signal!.aborted)
    call.onWait!()
    if (!call.signal!.aborted) await once(call.signal!, 'abort')
    return runOn(server.shard, { ...call, command: 'PING', args: [] })
  }
  socket.end(post('BLPOP a 0') + post('BLPOP b 0'))
  await once(socket, 'end')
  assert.deepEqual(aborted, [false, false])
})

it('a node that stops responds to all requests that have arrived', async t => {
  const { server, socket, received } = await setUp(t)
  const release = deferred<void>()
  server.service.onExecute = call => release.promise.then(() => runOn(server.shard, call))
  socket.write(puts(3, 1))
  await until('the first runs', () => server.service.calls.length === 1)
  const closed = server.close()
  await nextTurn()
  release.resolve()
  await once(socket, 'end')
  socket.destroy()
  await closed
  assert.deepEqual(received().match(/(?<=connection: )\S+/gi), ['keep-alive', 'keep-alive', 'close'])
})

for (const isReading of [true, false])
  it(`HTTP/2 runs a long request whose client has closed ${isReading ? 'its sending side' : 'its connection'}`, async t => {
    const { server, socket, received } = await setUp(t)
    // The client of Node.js cannot close one side, so it only encodes the request.
    const sent: Buffer[] = []
    const encoder = new Duplex({ read() {}, write: (bytes, _, done) => done(void sent.push(bytes)) })
    const session = connectHttp2('http://localhost', { createConnection: () => encoder })
    t.after(() => session.destroy())
    const body = longPost('job', 'a').split('\r\n\r\n')[1]!
    const stream = session.request({ ':method': 'POST', ':path': '/command' }).on('error', () => {})
    stream.end(body)
    await until('the request is encoded', () => stream.state.localClose === 1)
    await nextTurn()
    let isApplied = false
    server.service.onExecute = async call => {
      await nextTurn()
      isApplied = !call.signal!.aborted
      return runOn(server.shard, call)
    }
    socket.end(Buffer.concat(sent), () => isReading || socket.destroy())
    await until('it is applied', () => isApplied)
    if (isReading) await until('the response', () => received().includes('8001'))
  })
