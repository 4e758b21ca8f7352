import assert from 'node:assert/strict'
import { connect, type Socket } from 'node:net'
import { after, afterEach, before, describe, it } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { type Rejection, RejectionReporter } from '../../../src/base/net/rejections.ts'
import type { Connection } from '../../../src/wire/shared/connections.ts'
import { Connections } from '../../../src/wire/shared/connections.ts'
import { Listener, listenerLimits, type Protocol, type Session } from '../../../src/wire/shared/listener.ts'
import { connectionLimits } from '../../../src/wire/shared/options.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { startTlsServer } from '../../base/net/tls/tls-server.ts'
import { startServer, until } from '../grpc/harness.ts'
import { openCredentials } from '../unauthenticated.ts'

/** A protocol that responds to lines that start with its name. */
class LineProtocol implements Protocol {
  readonly name: string
  readonly alpn = []
  readonly drained: string[] = []

  constructor(name: string) {
    this.name = name
  }

  recognizes(head: Buffer): boolean | null {
    const text = head.toString()
    if (!text.startsWith(this.name.slice(0, text.length))) return false
    return text.includes('\n') || null
  }

  accept(connection: Connection): Session {
    const { socket } = connection
    connection.spoke()
    socket.on('data', bytes => socket.write(`${this.name}: ${bytes}`))
    socket.on('end', () => socket.end())
    return { drain: () => socket.end(`${this.name} ends`), forceClose: () => socket.destroy() }
  }
}

interface Client {
  readonly socket: Socket
  received: string
  isClosed: boolean
}

describe('a port with several protocols', () => {
  const rejections: Rejection[] = []
  const limits = { ...connectionLimits, handshakeMsMax: 300 }
  const connections = new Connections(
    limits,
    systemClock,
    new RejectionReporter(systemClock, each => rejections.push(each)),
  )
  const listener = new Listener(connections, () => openCredentials(), systemClock, null)
  const [apple, apricot] = [new LineProtocol('apple'), new LineProtocol('apricot')]
  let port: number
  before(async () => {
    port = await listener.listen('127.0.0.1', 0, [apple, apricot])
  })
  after(() => listener.close())
  afterEach(() => rejections.splice(0))

  const open = (at = port): Client => {
    const client: Client = { socket: connect(at, '127.0.0.1'), received: '', isClosed: false }
    client.socket.on('data', bytes => (client.received += bytes))
    client.socket.on('error', () => {})
    client.socket.on('close', () => (client.isClosed = true))
    return client
  }

  it('selects the protocol by the first bytes and passes all of them on, however they are split', async () => {
    const whole = open()
    whole.socket.write('apricot one\n')
    const pieces = open()
    for (const each of 'apple two\n') {
      pieces.socket.write(each)
      await new Promise(resolve => setImmediate(resolve))
    }
    await until('both are answered', () => whole.received !== '' && pieces.received.includes('\n'))
    assert.equal(whole.received, 'apricot: apricot one\n')
    assert.equal(pieces.received, 'apple: apple two\n')
    for (const { socket } of [whole, pieces]) socket.destroy()
  })

  it('sends nothing before detection, and times out an incomplete prefix but not a silent client', async () => {
    const [silent, unsure] = [open(), open()]
    unsure.socket.write('ap')
    await until('both are closed', () => silent.isClosed && unsure.isClosed)
    assert.deepEqual([silent.received, unsure.received], ['', ''])
    assert.deepEqual(
      rejections.map(({ why }) => why),
      ['it sent no complete request within 300 ms'],
    )
  })

  it('closes and reports a connection with an unknown protocol or an endless prefix', async () => {
    const [outsider, endless] = [open(), open()]
    outsider.socket.write('GET / HTTP/1.1\r\n')
    endless.socket.write(`apple${'x'.repeat(listenerLimits.headBytesMax)}`)
    await until('both are closed', () => outsider.isClosed && endless.isClosed)
    assert.deepEqual([outsider.received, endless.received], ['', ''])
    assert.equal(rejections.length, 2)
  })

  it('may serve a single protocol', async () => {
    const own = open(await listener.listen('127.0.0.1', 0, [apricot]))
    own.socket.write('apple\n')
    await until('it is closed', () => own.isClosed)
    assert.equal(own.received, '')
  })

  it('lets each protocol end its connections while draining, and accepts no new ones', async () => {
    const last = new Listener(connections, () => openCredentials(), systemClock, null)
    const at = await last.listen('localhost', 0, [apple])
    const client = open(at)
    client.socket.write('apple\n')
    await until('it is answered', () => client.received !== '')
    await last.drain()
    await until('it is closed', () => client.isClosed)
    assert.match(client.received, /apple ends$/)
    const late = open(at)
    await until('it is refused', () => late.isClosed)
    last.close()
  })
})

describe('the node’s port', () => {
  it('sends nothing to a client whose protocol is not known yet, with or without TLS', async () => {
    const certificates = new CertificateDirectory('node1')
    const servers = [
      await startServer(5_000, { handshakeMsMax: 200 }),
      await startTlsServer('node1', certificates.of('node1'), { handshakeMsMax: 200 }),
    ] as const
    const sockets: Socket[] = [
      connect(servers[0].port, '127.0.0.1', () => sockets[0]!.write('P')),
      connectTls({
        port: servers[1].port,
        host: '127.0.0.1',
        rejectUnauthorized: false,
        ALPNProtocols: ['h2'],
      }),
    ]
    const received = sockets.map(socket => {
      let bytes = 0
      socket.on('data', chunk => (bytes += chunk.length))
      socket.on('error', () => {})
      return new Promise<number>(resolve => socket.once('close', () => resolve(bytes)))
    })
    assert.deepEqual(await Promise.all(received), [0, 0])
    for (const server of servers) await server.close()
  })
})
