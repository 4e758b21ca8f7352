import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer as createHttp2Server, createSecureServer } from 'node:http2'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { describe, it, type TestContext } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { createServer as createTlsServer } from 'node:tls'
import { Channel, connectivityState } from '@grpc/grpc-js'
import { HandshakeLimit } from '../../../../src/base/net/grpc/handshake-limit.ts'
import { NodeConnection } from '../../../../src/client/core/node-connection.ts'
import { securityOf } from '../../../../src/client/core/tls.ts'
import { connectionLimits, PeerConnection } from '../../../../src/wire/peer/connection.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { ManualClock } from '../../../support/manual-clock.ts'
import { CertificateDirectory } from '../tls/certificates.ts'

const waitMsMax = 20_000
const limitMs = 300
const channelOptions = {
  'grpc.use_local_subchannel_pool': 1,
  'grpc.enable_http_proxy': 0,
  'grpc.initial_reconnect_backoff_ms': 50,
}
const files = new CertificateDirectory('node1').of('node1')
const identity = { cert: readFileSync(files.cert), key: readFileSync(files.key), ALPNProtocols: ['h2'] }

for (const stage of ['in plaintext', 'before TLS', 'after TLS'] as const) {
  const isPlain = stage === 'in plaintext'
  const security = securityOf(isPlain ? false : { ca: files.ca })

  /** Starts a server that is silent on its first connection, and speaks HTTP/2 on later ones. */
  const start = async (t: TestContext) => {
    const sockets: Socket[] = []
    const ignore = (socket: Socket) => socket.on('error', () => {}).resume()
    const silent = stage === 'after TLS' ? createTlsServer(identity, ignore) : createServer(ignore)
    const working = isPlain ? createHttp2Server() : createSecureServer(identity)
    const server = createServer(socket =>
      (sockets.push(socket) === 1 ? silent : working).emit('connection', socket),
    )
    await once(server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => {
      server.close()
      for (const socket of sockets) socket.destroy()
    })
    return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, sockets }
  }

  describe(`a connection that is silent ${stage}`, () => {
    it('is replaced by one that outlasts the limit', async t => {
      const { address, sockets } = await start(t)
      const channel = new Channel(address, new HandshakeLimit(security.credentials, limitMs), channelOptions)
      t.after(() => channel.close())
      const { READY } = connectivityState
      await eventually('the channel is ready', waitMsMax, () => channel.getConnectivityState(true) === READY)
      await eventually('the first socket is closed', waitMsMax, () => sockets[0]!.destroyed)
      await pause(2 * limitMs)
      assert.equal(channel.getConnectivityState(false), READY)
    })

    it('is closed with its channel', async t => {
      const { address, sockets } = await start(t)
      const credentials = new HandshakeLimit(security.credentials, 2 * waitMsMax)
      const channel = new Channel(address, credentials, channelOptions)
      channel.getConnectivityState(true)
      await eventually('it has connected', waitMsMax, () => sockets.length > 0)
      channel.close()
      await eventually('the socket is closed', waitMsMax, () => sockets[0]!.destroyed)
    })

    it('is closed by a node, whose call has definitely not been sent', async t => {
      const { address, sockets } = await start(t)
      const clock = new ManualClock()
      const peer = new PeerConnection(
        { address, credentials: security.credentials, clock },
        { onClosed() {} },
      )
      const failed = assert.rejects(peer.call('/a/b', { proof: null }, Buffer.alloc(0), 60_000), {
        code: 'UNREACHABLE',
      })
      await eventually('it has connected', waitMsMax, () => sockets.length > 0)
      await clock.pass(connectionLimits.dialMsMax + connectionLimits.handshakeMsMax)
      await failed
      await eventually('the socket is closed', waitMsMax, () => sockets[0]!.destroyed)
      assert.ok(peer.isSpent)
    })

    if (isPlain)
      it('is given up by clients', async t => {
        const client = new NodeConnection((await start(t)).address, security, 'test')
        t.after(() => client.close())
        await eventually('the client is ready', waitMsMax, () => client.ready(100))
      })
  })
}
