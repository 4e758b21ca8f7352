import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { it, type TestContext } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { until } from '../grpc/harness.ts'
import { runOn, startHttp } from './harness.ts'

const requestOf = (line: string, body = '') =>
  `${line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${body.length}\r\n\r\n${body}`
const post = (command: string) => requestOf('POST /command', JSON.stringify({ command }))

async function setUp(t: TestContext) {
  const server = await startHttp()
  const socket = connect(server.port, '127.0.0.1').setEncoding('latin1')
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
  return { server, send }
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
