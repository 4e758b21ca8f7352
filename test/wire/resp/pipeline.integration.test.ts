/** The order of a Redis connection's commands, and what happens to them when the connection ends. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { describe, it, type TestContext } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { type Deferred, deferred } from '../../../src/base/lib/deferred.ts'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { endpoints } from '../conformance/endpoints.ts'
import { resultOf, startNode, type TestNode } from '../conformance/node.ts'
import { until } from '../grpc/harness.ts'

const mebibyte = 1024 * 1024
const redisPort = endpoints.find(({ port }) => port === 'redis')!

interface Session {
  readonly node: TestNode
  readonly socket: Socket
  received(): string
  commands(): string[]
}

async function open(t: TestContext, hasUnorderedPipelines = false): Promise<Session> {
  const node = await startNode(t, redisPort, {}, { hasUnorderedPipelines })
  const socket = await node.socket()
  let received = ''
  socket.on('data', chunk => (received += chunk))
  return {
    node,
    socket,
    received: () => received,
    commands: () => node.service.calls.map(({ command }) => command),
  }
}

/** Makes every command wait until the result is resolved, and then fail. */
function holdCommands({ service }: TestNode): Deferred<void> {
  const release = deferred<void>()
  service.onExecute = async ({ order }) => {
    const ticket = order?.enter(0, null)
    await release.promise
    ticket?.leave()
    throw new RoundhouseError('SHUTTING_DOWN', {})
  }
  return release
}

describe('a pipeline', () => {
  const barriers = [
    'DBSIZE',
    'KEYS *',
    'SCAN 0',
    'FLUSHALL',
    'RANDOMKEY',
    'SUNIONSTORE a b c',
    'BLPOP a 1',
    'WATCH a',
  ]
  for (const line of barriers)
    it(`runs ${line} after the write before it and ahead of the write behind it`, async t => {
      const { node, socket, commands } = await open(t)
      const first = holdCommands(node)
      socket.write(`SET a 1\r\n${line}\r\nINCR b\r\n`)
      await until('SET has started', () => commands().length > 0)
      assert.deepEqual(commands(), ['SET'])
      const second = holdCommands(node)
      first.resolve()
      await until('the next command has started', () => commands().length > 1)
      assert.ok(!commands().includes('INCR'))
      second.resolve()
      await until('INCR has started', () => commands().includes('INCR'))
    })

  for (const lines of [
    'SET a 1\r\nPUBLISH c m',
    'SET a 1\r\nMULTI\r\nPUBLISH c m\r\nEXEC',
    'MULTI\r\nSET a 1\r\nEXEC\r\nPUBLISH c m',
  ])
    it(`publishes only after the write in ${lines.replaceAll('\r\n', '; ')}`, async t => {
      // The fake node keeps only the order of a shard. order.integration.test.ts covers the total order.
      const { node, socket, commands } = await open(t, true)
      const release = holdCommands(node)
      let messages = 0
      node.service.channels.subscribe('channel', 'c', () => messages++)
      socket.write(`${lines}\r\n`)
      await until('the write has started', () => commands().length === 1)
      assert.equal(messages, 0)
      release.resolve()
      await until('the message is published', () => messages === 1)
    })

  it('runs commands on keys, and transactions of them, without waiting for each other', async t => {
    const { node, socket, commands } = await open(t)
    const release = holdCommands(node)
    socket.write(
      'SET a 1\r\nGET b\r\nPING\r\nMULTI\r\nINCR c\r\nEXEC\r\nMGET a b\r\nSUNIONSTORE {x}a {x}b\r\n',
    )
    await until('all have started', () => commands().length === 6)
    release.resolve()
  })

  it('runs scans, scripts and commands on several keys of one database without waiting for each other', async t => {
    const { node, socket, commands } = await open(t)
    const status = node.service.status()
    node.service.status = () => ({ ...status, level: supportedLevel })
    const release = holdCommands(node)
    const lines = [
      'SELECT 1',
      'SET a 1',
      'HSCAN h 0',
      'EVAL return 0',
      'PUBLISH c m',
      'SINTER a b',
      'DBSIZE',
      'SCAN 0',
      'RANDOMKEY',
      'MULTI',
      'EVAL return 0',
      'HSCAN h 0',
      'PUBLISH c m',
      'EXEC',
      'SELECT 1',
      'GET a',
    ]
    socket.write(`${lines.join('\r\n')}\r\n`)
    await until('all have started', () => commands().length === 9)
    assert.equal(commands().join(' '), 'SET HSCAN EVAL SINTER DBSIZE SCAN RANDOMKEY KEY.EXEC GET')
    release.resolve()
  })

  for (const line of ['SELECT 2', 'KEYS *', 'FLUSHDB'])
    it(`starts nothing from ${line} on until an earlier write in database 1 has finished`, async t => {
      const { node, socket, commands } = await open(t)
      const status = node.service.status()
      node.service.status = () => ({ ...status, level: supportedLevel })
      const release = holdCommands(node)
      socket.write(`SELECT 1\r\nSET a 1\r\n${line}\r\nINCR b\r\n`)
      await until('SET has started', () => commands().length > 0)
      assert.deepEqual(commands(), ['SET'])
      release.resolve()
      await until('INCR has started', () => commands().includes('INCR'))
    })

  it('encodes each reply in the protocol version that was in effect for its command', async t => {
    const { socket, received } = await open(t)
    socket.end('LINDEX a 0\r\nHELLO 3\r\nLINDEX a 0\r\n')
    await once(socket, 'end')
    assert.match(received(), /^\$-1\r\n%7\r\n[\s\S]*\r\n_\r\n$/)
  })

  it('is served if its client sends everything before it reads', async t => {
    const node = await startNode(t, redisPort)
    const value = Buffer.alloc(16 * 1024)
    node.service.onExecute = async call => {
      node.service.calls.length = 0
      return resultOf(call, value)
    }
    const socket = await node.socket()
    const count = 2_000
    // Both directions exceed what the operating system buffers.
    await new Promise(resolve => socket.write(`GET ${'k'.repeat(12_000)}\r\n`.repeat(count), resolve))
    let bytes = 0
    socket.on('data', chunk => (bytes += chunk.length))
    await until('all replies have arrived', () => bytes === count * (value.length + 10), 30_000)
  })

  it('is not closed while its first request waits for other senders', async t => {
    const clock = new ManualClock()
    const node = await startNode(t, redisPort, { requestBytesMax: 1_000, handshakeMsMax: 100 }, { clock })
    const release = deferred<void>()
    node.service.onExecute = call => release.promise.then(() => resultOf(call))
    const first = (await node.connect()).write(100_000)
    await until('the first runs', () => node.service.calls.length === 1)
    const second = (await node.connect()).write(100_000)
    await until('the second waits', async () => (await node.counters()).requests_delayed! > 0)
    await clock.pass(200)
    release.resolve()
    assert.deepEqual(await Promise.all([first, second]), ['ok', 'ok'])
  })

  const floods = {
    'commands whose replies it does not read': ['', `GET ${'k'.repeat(1_000)}\r\n`.repeat(100)],
    'one endless command': ['*1000000\r\n', `$100000\r\n${'x'.repeat(100_000)}\r\n`],
    'an endless transaction': ['MULTI\r\n', `SET k ${'x'.repeat(60_000)}\r\n`],
  } as const
  for (const [name, [first, next]] of Object.entries(floods))
    it(`is closed at the connection's memory limit if the client sends ${name}`, async t => {
      const node = await startNode(t, redisPort, { connectionBytesMax: 16 * mebibyte })
      const value = Buffer.alloc(32 * 1024)
      node.service.onExecute = async call => resultOf(call, value)
      const socket = await node.socket()
      socket.write(first)
      for (let sent = 0; !socket.destroyed; sent += next.length) {
        assert.ok(sent < 64 * mebibyte)
        await new Promise(resolve => socket.write(next, resolve))
      }
      assert.match(node.rejections[0]!.why, /hold more than/)
    })
})

describe('MULTI', () => {
  it('is aborted by the first command beyond its limit, which the error names', async t => {
    const { socket, received, commands } = await open(t)
    socket.write(`MULTI\r\n${'GET k\r\n'.repeat(commandLimits.operationsMax + 2)}EXEC\r\n`)
    await until('EXEC has failed', () => received().endsWith('previous errors.\r\n'), 60_000)
    assert.deepEqual(received().split('\r\n').slice(-5, -2), [
      '+QUEUED',
      '-ERR invalid number of commands 100001: expected at most 100000',
      '+QUEUED',
    ])
    assert.deepEqual(commands(), [])
  })

  const errors = {
    'an oversized argument': `*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$${9 * mebibyte}\r\n${'x'.repeat(9 * mebibyte)}`,
    'an unknown command': 'NONSENSE',
    'a wrong number of arguments': 'GET',
    'a command that is not allowed there': 'SUBSCRIBE c',
  }
  for (const [name, line] of Object.entries(errors))
    it(`is aborted by ${name}`, async t => {
      const { socket, received, commands } = await open(t)
      socket.end(`MULTI\r\nSET a 1\r\n${line}\r\nEXEC\r\n`)
      await once(socket, 'end')
      assert.match(received(), /^\+OK\r\n\+QUEUED\r\n-ERR .*\r\n-EXECABORT/)
      assert.deepEqual(commands(), [])
    })
})

describe('a connection that ends', () => {
  const heads = [
    'POST / HTTP/1.1\r\nHost: a',
    'PUT / HTTP/1.0',
    'GET / HTTP/1.1\r\nHost:a',
    'patch / HTTP/1.1',
    'X / HTTP/1.1\r\nhost: a',
  ]
  for (const endpoint of endpoints.filter(
    ({ port }) => port?.startsWith('redis') || port?.startsWith('loggerhead'),
  ))
    it(`runs nothing from the body of an HTTP request (${endpoint.name})`, async t => {
      const node = await startNode(t, endpoint)
      for (const head of heads) {
        const socket = await node.socket()
        socket.resume().write(`${head}\r\n\r\nFLUSHALL\r\nSAVE n id 1 2\r\n`)
        await until('it is closed', () => socket.closed)
      }
      assert.deepEqual(
        node.service.calls.filter(({ command }) => command !== 'GEO.GET'),
        [],
      )
    })

  for (const last of ['QUIT', '*x'])
    it(`runs the commands before ${last} and none behind it`, async t => {
      const { socket, commands } = await open(t)
      socket.write(`GET a\r\nDBSIZE\r\n${last}\r\nDEL a\r\n`)
      await once(socket, 'end')
      assert.deepEqual(commands(), ['GET', 'DBSIZE'])
    })

  it('runs every command of a client that has only ended its input', async t => {
    const { socket, received } = await open(t)
    socket.end('GET a\r\n'.repeat(20_000))
    await once(socket, 'end')
    assert.equal(received(), '$1\r\nv\r\n'.repeat(20_000))
  })

  it('drops the commands from before a pause if their client has left during it', async t => {
    const held: (() => void)[] = []
    const pauses = { isWaking: false, hold: (resume: () => void) => void held.push(resume), extend() {} }
    const node = await startNode(t, redisPort, {}, { pauses })
    const release = holdCommands(node)
    const socket = await node.socket()
    socket.resume().write('DBSIZE\r\nDEL a\r\n')
    await until('the first command runs', () => node.service.calls.length === 1)
    pauses.isWaking = true
    socket.end()
    await until('the node has seen the end', () => held.length > 0)
    pauses.isWaking = false
    for (const resume of held) resume()
    release.resolve()
    await once(socket, 'end')
    assert.deepEqual(
      node.service.calls.map(({ command }) => command),
      ['DBSIZE'],
    )
  })

  for (const how of ['end', 'resetAndDestroy'] as const)
    it(`drops the commands behind a waiting pop (${how})`, async t => {
      const { node, socket, commands } = await open(t)
      let pops = 0
      node.service.pops.take = async (pop, _waitMs, signal) => {
        pops++
        pop.onWait?.()
        if (!signal.aborted) await once(signal, 'abort')
        return null
      }
      // More than is parsed ahead: the close must be noticed behind all of it.
      await new Promise(resolve =>
        socket.write(`BLPOP a 0\r\n${'BLPOP b 0\r\nDEL c\r\n'.repeat(20_000)}`, resolve),
      )
      await until('the pop waits', () => pops > 0)
      socket[how]()
      await until('it is closed', async () => (await node.counters()).connections === 1)
      assert.deepEqual([pops, commands()], [1, []])
    })

  it('is logged and counted if it is a subscriber that does not read', async t => {
    const { node, socket, received } = await open(t)
    socket.write('SUBSCRIBE c\r\n')
    await until('it has subscribed', () => received() !== '')
    socket.pause()
    const publish = () => node.service.channels.publish(Buffer.from('c'), Buffer.alloc(mebibyte), false)
    await until('it is disconnected', async () => (await publish()) === 0)
    assert.equal((await node.counters()).slow_subscribers, 1)
    assert.match(node.rejections[0]!.why, /slow subscriber/)
  })

  it('is no slow subscriber because of a large reply, or of messages that wait for a reply', async t => {
    const { node, socket, received, commands } = await open(t)
    const release = deferred<void>()
    node.service.onExecute = async call => {
      await release.promise
      return resultOf(call, Buffer.alloc(16 * mebibyte))
    }
    const publish = (message: Buffer) => node.service.channels.publish(Buffer.from('c'), message, false)
    socket.write('HELLO 3\r\nSUBSCRIBE c\r\nGET k\r\n')
    await until('the read runs', () => commands().includes('GET'))
    for (let i = 0; i < 10; i++) await publish(Buffer.alloc(mebibyte))
    release.resolve()
    await until('the reply arrives', () => received().length > mebibyte)
    await publish(Buffer.from('first'))
    await until('all has arrived', () => received().length > 26 * mebibyte)
    for (let i = 0; i < 10; i++) {
      await publish(Buffer.alloc(mebibyte))
      await until('the message arrives', () => received().length > (27 + i) * mebibyte)
    }
    assert.equal((await node.counters()).slow_subscribers, 0)
  })
})
