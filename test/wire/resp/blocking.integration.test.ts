import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { until } from '../grpc/harness.ts'

describe('a blocking pop', () => {
  let cluster: Cluster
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
    cluster = await startCluster({ nodes: 1 })
    other = await open()
  })
  after(async () => {
    for (const connection of connections) connection.close()
    await cluster.stop()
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

  it('keeps waiting if its key changes type, while new callers are rejected', async () => {
    const { response } = await block('BLPOP turns 10')
    await call(other, 'SET turns x')
    assert.match(String(await call(await open(), 'BLPOP turns 10')), /^-WRONGTYPE /)
    await call(other, 'DEL turns')
    await call(other, 'LPUSH turns y')
    assert.deepEqual(await response, ['turns', 'y'])
  })
})
