import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { text } from 'node:stream/consumers'
import { after, before, describe, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import {
  ClusterNodeClient,
  CommandRequest,
  CommandResponse,
} from '../../../src/base/gen/clusterpb/cluster.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'
import { until } from '../grpc/harness.ts'

describe('a blocking pop', () => {
  let cluster: SharedCluster
  const connections: RedisConnection[] = []
  let other: RedisConnection
  const open = async () => {
    const port = Number(cluster.addresses[0]!.split(':')[1])
    const connection = await RedisConnection.open(port)
    connections.push(connection)
    return connection
  }
  const call = (connection: RedisConnection, line: string) => connection.call(line.split(' '))
  /** Starts a blocking call and returns once it is blocked. */
  const block = async (line: string) => {
    const connection = await open()
    const id = await call(connection, 'CLIENT ID')
    const response = call(connection, line)
    await until(`${line} waits`, async () =>
      new RegExp(`^id=${id} .*flags=b`, 'm').test(String(await call(other, 'CLIENT LIST'))),
    )
    return { id, response }
  }
  before(async () => {
    cluster = await sharedCluster({ nodes: 1 })
    other = await open()
  })
  after(() => {
    for (const connection of connections) connection.close()
  })

  it('gets the first element that arrives, and clients are served in order', async () => {
    const first = await block('BLPOP jobs 10')
    // A blocked call joins the queue only once it has found its keys empty.
    await until('it is queued', async () => {
      const metrics = await fetch(`http://${cluster.addresses[0]}/metrics`)
      return /^roundhouse_blocked_pops\S* 1$/m.test(await metrics.text())
    })
    const second = await block('BLPOP jobs urgent 10')
    await call(other, 'RPUSH jobs a')
    assert.deepEqual(await first.response, ['jobs', 'a'])
    await call(other, 'RPUSH jobs b c')
    assert.deepEqual(await second.response, ['jobs', 'b'])
    assert.deepEqual(await call(other, 'LRANGE jobs 0 -1'), ['c'])
  })

  it('takes one log entry if the first of its keys has the element', async () => {
    const entries = async () => {
      const metrics = await (await fetch(`http://${cluster.addresses[0]}/metrics`)).text()
      return Number(/^roundhouse_entries_applied_total\S* (\d+)$/m.exec(metrics)![1])
    }
    const jobs = Array.from({ length: 50 }, (_, i) => String(i))
    await call(other, `LPUSH tasks ${jobs.join(' ')}`)
    await call(other, 'LPUSH tasks:6 last')
    const pop = () => call(other, 'BRPOP tasks tasks:3 tasks:6 tasks:9 0')
    const before = await entries()
    for (const job of jobs) assert.deepEqual(await pop(), ['tasks', job])
    assert.ok((await entries()) - before < 1.5 * jobs.length)
    assert.deepEqual(await pop(), ['tasks:6', 'last'])
  })

  it('follows the responses of PING and ECHO that arrive in the same packet', async t => {
    const socket = connect(Number(cluster.addresses[0]!.split(':')[1]), '127.0.0.1')
    t.after(() => socket.destroy())
    let received = ''
    socket.on('data', chunk => (received += chunk))
    socket.write('PING\r\nECHO a\r\nBLPOP later 0\r\nPING\r\n')
    await until('the first two responses', () => received === '+PONG\r\n$1\r\na\r\n')
    received = ''
    await call(other, 'RPUSH later b')
    await until('the other two', () => received === '*2\r\n$5\r\nlater\r\n$1\r\nb\r\n+PONG\r\n')
  })

  it('takes one element even if several of its keys receive elements at once', async () => {
    const { response } = await block('BZPOPMIN {z}a {z}b 10')
    await call(other, 'MULTI')
    for (const name of ['a', 'b']) await call(other, `ZADD {z}${name} 1 m`)
    await call(other, 'EXEC')
    assert.deepEqual(await response, ['{z}a', 'm', '1'])
    assert.equal(await call(other, 'EXISTS {z}a {z}b'), 1)
  })

  it('returns null when it times out or is unblocked', async () => {
    assert.equal(await call(other, 'BLPOP nothing 0.01'), null)
    const { id, response } = await block('BLMOVE {q}a {q}b LEFT RIGHT 0')
    assert.match(String(await call(other, 'INFO clients')), /^blocked_clients:1\r$/m)
    assert.equal(await call(other, `CLIENT UNBLOCK ${id}`), 1)
    assert.equal(await response, null)
    assert.match(String(await call(other, 'INFO clients')), /^blocked_clients:0\r$/m)
  })

  it('returns an error if it is unblocked with ERROR', async () => {
    const { id, response } = await block('BLPOP nothing 0')
    const rejected = '-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR'
    assert.equal(await call(other, `CLIENT UNBLOCK ${id} NOW`), rejected)
    assert.equal(await call(other, `CLIENT UNBLOCK ${id} ERROR`), 1)
    assert.equal(await response, '-UNBLOCKED client unblocked via CLIENT UNBLOCK')
  })

  describe('of a client that has ended its input', () => {
    const send = async (input: string) => {
      const port = Number(cluster.addresses[0]!.split(':')[1])
      return text(connect({ port, host: '127.0.0.1', allowHalfOpen: true }).end(input))
    }
    const fill = async () => {
      for (const line of [
        'DEL l z s after',
        'RPUSH l job',
        'ZADD z 1 job',
        'XADD s 1-1 f job',
        'XGROUP CREATE s g 0',
      ])
        await call(other, line)
    }
    const lines = [
      ...['BLPOP l 0', 'BRPOP none l 0', 'BLMOVE l to LEFT LEFT 0', 'BRPOPLPUSH l to 0', 'BLMPOP 0 1 l LEFT'],
      ...['BZPOPMIN z 0', 'BZPOPMAX z 0', 'BZMPOP 0 1 z MIN', 'XREAD BLOCK 0 STREAMS s 0'],
      ...['XREADGROUP GROUP g c BLOCK 0 STREAMS s >', 'BLPOP awaited l 0'],
    ]
    // Another client waits for one key of the last command, which therefore joins the queues.
    before(async () => void (await block('BLPOP awaited 0')).response.catch(() => {}))

    it('returns an element that is there, and the commands behind it run', async () => {
      for (const line of lines) {
        await fill()
        assert.match(await send(`SET before 1\r\n${line}\r\nINCR after\r\n`), /job\r\n.*:1\r\n$/s, line)
      }
    })

    it('ends with nil if it has to wait, and the commands behind it do not run', async () => {
      await fill()
      for (const line of ['BLPOP none 0', 'BLPOP awaited 0', 'XREAD BLOCK 0 STREAMS s $'])
        assert.equal(await send(`${line}\r\nINCR after\r\n`), '*-1\r\n', line)
      assert.equal(await call(other, 'GET after'), null)
    })

    it('does the same over HTTP', async () => {
      for (const line of [...lines, 'BLPOP none 0']) {
        await fill()
        const body = JSON.stringify({ command: line.split(' ') })
        const head = `POST /command HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: ${body.length}`
        const response = await send(`${head}\r\n\r\n${body}`)
        assert.match(response, /^HTTP\/1.1 200/, line)
        assert.equal(response.includes('job'), line !== 'BLPOP none 0', line)
      }
    })

    it('does the same in StreamCommand', async t => {
      // gRPC has no way to close the sending side of its connection, so a proxy does that behind the request.
      const proxy = createServer(socket => {
        const port = Number(cluster.addresses[0]!.split(':')[1])
        const node = connect({ port, host: '127.0.0.1', allowHalfOpen: true })
        for (const each of [socket, node]) each.on('error', () => {})
        node.pipe(socket)
        socket.on('close', () => node.destroy())
        socket.on('data', chunk => {
          if (!node.writableEnded) node.write(chunk)
          if (/B[LRZ][A-Z]{3}|XREAD/.test(chunk.toString('latin1'))) node.end()
        })
      }).listen(0, '127.0.0.1')
      await once(proxy, 'listening')
      t.after(() => proxy.close())
      const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`
      for (const line of [...lines, 'BLPOP none 0']) {
        await fill()
        const [command, key, ...args] = line.split(' ') as [string, string, ...string[]]
        const options = { 'grpc.use_local_subchannel_pool': 1 }
        const client = new ClusterNodeClient(address, credentials.createInsecure(), options)
        t.after(() => client.close())
        const stream = client.streamCommand({ deadline: Date.now() + 20_000 }).on('error', () => {})
        stream.end(CommandRequest.create({ command, key, args: args.map(arg => Buffer.from(arg)) }))
        const [response] = (await once(stream, 'data')) as [CommandResponse]
        assert.equal(response.error, '', line)
        const bytes = Buffer.from(CommandResponse.encode(response).finish())
        assert.equal(bytes.includes('job'), line !== 'BLPOP none 0', line)
      }
    })
  })

  it('keeps waiting if its key changes type, while new callers are rejected', async () => {
    const { response } = await block('BLPOP turns 10')
    await call(other, 'SET turns x')
    assert.match(String(await call(await open(), 'BLPOP turns 10')), /^-WRONGTYPE /)
    await call(other, 'DEL turns')
    await call(other, 'LPUSH turns y')
    assert.deepEqual(await response, ['turns', 'y'])
  })
})
