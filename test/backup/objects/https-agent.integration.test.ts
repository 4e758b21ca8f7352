import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import { type AddressInfo, connect, type Server, type Socket } from 'node:net'
import { after, before, beforeEach, describe, it } from 'node:test'
import { BucketStore } from '../../../src/backup/objects/bucket.ts'
import type { BucketOptions } from '../../../src/backup/objects/bucket-requests.ts'
import { httpsAgentOf } from '../../../src/backup/objects/https-agent.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { s3Env, useEnv } from '../../support/s3-server.ts'

describe('a bucket with a private CA', () => {
  const { cert, key, ca } = new CertificateDirectory('node1').of('node1')
  const identity = { cert: readFileSync(cert), key: readFileSync(key) }
  const store = https.createServer(identity, (_, response) =>
    response.end('<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>'),
  )
  const [plainProxy, tlsProxy] = [http.createServer(), https.createServer(identity)]
  const servers = [store, plainProxy, tlsProxy]
  const portOf = (server: Server) => (server.address() as AddressInfo).port
  const sockets: Socket[] = []
  const tunnels: string[] = []
  const viaProxy = (user = 'ada:p%40ss') => ({
    AWS_CA_BUNDLE: ca,
    HTTPS_PROXY: `http://${user}@127.0.0.1:${portOf(plainProxy)}`,
  })

  before(async () => {
    for (const proxy of [plainProxy, tlsProxy])
      proxy.on('connect', ({ url, headers }: http.IncomingMessage, socket: Socket) => {
        if (headers['proxy-authorization'] === `Basic ${btoa('silent:')}`) return
        if (headers['proxy-authorization'] !== `Basic ${btoa('ada:p@ss')}`)
          return void socket.end('HTTP/1.1 407 Denied\r\n\r\n')
        tunnels.push(url!)
        socket.write('HTTP/1.1 200 OK\r\n\r\n')
        socket.pipe(connect(portOf(store), '127.0.0.1').on('error', () => {})).pipe(socket)
      })
    for (const server of servers) {
      server.on('connection', (socket: Socket) => sockets.push(socket.on('error', () => {})))
      await once(server.listen(0, '127.0.0.1'), 'listening')
    }
  })
  after(() => {
    for (const socket of sockets) socket.destroy()
    for (const server of servers) server.close()
  })
  beforeEach(() => void tunnels.splice(0))

  async function listTwice(env: Record<string, string>, options: BucketOptions = {}): Promise<void> {
    const unset = { HTTPS_PROXY: '', https_proxy: '', NO_PROXY: '', no_proxy: '' }
    useEnv({ ...s3Env(`https://127.0.0.1:${portOf(store)}`), ...unset, ...env })
    const bucket = new BucketStore({ bucket: 'backups', prefix: '' }, { retryMs: 1, ...options })
    for (let i = 0; i < 2; i++) assert.deepEqual(await bucket.list(''), { objects: [], folders: [] })
  }

  it('is trusted only with AWS_CA_BUNDLE, also through a proxy', async () => {
    await assert.rejects(listTwice({}), /certificate/)
    await assert.rejects(listTwice({ ...viaProxy(), AWS_CA_BUNDLE: '' }), /certificate/)
    await assert.rejects(listTwice({ AWS_CA_BUNDLE: `${ca}.absent` }), /AWS_CA_BUNDLE: ENOENT/)
    await listTwice({ AWS_CA_BUNDLE: ca })
  })

  it('is reached through one tunnel of HTTPS_PROXY, unless NO_PROXY lists it', async () => {
    await listTwice({ ...viaProxy(), NO_PROXY: '127.0.0.1' })
    assert.deepEqual(tunnels, [])
    await listTwice(viaProxy())
    await listTwice({ AWS_CA_BUNDLE: ca, https_proxy: `https://ada:p%40ss@127.0.0.1:${portOf(tlsProxy)}` })
    assert.deepEqual(tunnels, Array(2).fill(`127.0.0.1:${portOf(store)}`))
  })

  it('names a proxy that fails, without its password', async () => {
    await assert.rejects(
      listTwice(viaProxy('ada:wrong')),
      /the proxy 127.0.0.1:\d+ \(HTTPS_PROXY\) returned 407/,
    )
    await assert.rejects(
      listTwice({ HTTPS_PROXY: 'socks5://ada:p@127.0.0.1:1' }),
      /HTTPS_PROXY: expected a URL/,
    )
  })

  it('does not wait forever for a silent proxy', async () => {
    await assert.rejects(listTwice(viaProxy('silent'), { silenceMsMax: 20 }), /time/i)
  })

  it('serves more requests at once than it has connections', async () => {
    for (const NO_PROXY of ['', '*']) {
      const agent = httpsAgentOf({ maxSockets: 1 }, { ...viaProxy(), NO_PROXY })
      const get = async () => {
        const [response] = await once(
          https.get({ host: '127.0.0.1', port: portOf(store), agent }),
          'response',
        )
        return response.resume().statusCode
      }
      assert.deepEqual(await Promise.all([get(), get(), get()]), [200, 200, 200])
    }
  })
})
