import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { connect, type IncomingHttpHeaders } from 'node:http2'
import { request } from 'node:https'
import { after, before, describe, it } from 'node:test'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { startTlsServer, type TlsServer } from '../../base/net/tls/tls-server.ts'
import { until } from '../grpc/harness.ts'
import { type HttpHarness, startHttp } from './harness.ts'

type Session = ReturnType<typeof connect>

interface Response {
  readonly headers: IncomingHttpHeaders & { readonly ':status'?: number | undefined }
  readonly body: Buffer
}

function call(session: Session, headers: Record<string, string>, body?: Buffer): Promise<Response> {
  return new Promise((resolve, reject) => {
    const stream = session.request(headers, { endStream: body === undefined })
    const parts: Buffer[] = []
    let found: Response['headers'] = {}
    stream.on('response', responded => {
      found = responded
    })
    stream.on('data', (part: Buffer) => parts.push(part))
    stream.on('end', () => resolve({ headers: found, body: Buffer.concat(parts) }))
    stream.on('error', reject)
    if (body !== undefined) stream.end(body)
  })
}

describe('HTTP/2 alongside gRPC', () => {
  let h: HttpHarness
  let session: Session
  before(async () => {
    h = await startHttp()
    session = connect(`http://127.0.0.1:${h.port}`)
  })
  after(async () => {
    session.close()
    await h.close()
  })

  const get = (path: string, more: Record<string, string> = {}) => call(session, { ':path': path, ...more })

  it('serves the same routes, with bodies larger than a window', async () => {
    const large = Buffer.alloc(5_000_000, 'abc')
    const put = { ':path': '/kv/a%2Fb', ':method': 'PUT' }
    const stored = await call(session, put, large)
    assert.equal(stored.headers[':status'], 204, stored.body.toString())
    const found = await get('/kv/a%2Fb')
    assert.deepEqual([found.headers[':status'], found.body.equals(large)], [200, true])
    const head = await get('/kv/a%2Fb', { ':method': 'HEAD' })
    assert.deepEqual([head.headers['content-length'], head.body.byteLength], ['5000000', 0])
    assert.equal((await get('/kv/none')).headers[':status'], 404)
    assert.match((await get('/metrics')).body.toString(), /^roundhouse_ready 1$/m)
  })

  it('rejects an oversized body and keeps serving', async () => {
    const put = { ':path': '/kv/a', ':method': 'PUT' }
    assert.equal((await call(session, put, Buffer.alloc(9_000_000))).headers[':status'], 413)
    assert.equal((await get('/livez')).headers[':status'], 200)
  })

  it('applies the browser guards', async () => {
    assert.equal((await get('/kv/a', { ':authority': 'rebound.example' })).headers[':status'], 421)
    assert.equal((await get('/kv/a', { origin: 'https://evil.example' })).headers[':status'], 403)
  })

  it('follows streams concurrently with other requests', async () => {
    await call(session, { ':path': '/streams/orders', ':method': 'PUT' })
    const stream = session.request({ ':path': '/streams/orders/records', accept: 'text/event-stream' })
    stream.on('error', () => {})
    let seen = ''
    stream.on('data', (part: Buffer) => {
      seen += part
    })
    await until('it is open', () => seen.includes('id: 0:0'))
    await call(session, { ':path': '/streams/orders/records', ':method': 'POST' }, Buffer.from('one'))
    await until('the record', () => seen.includes('"value":"one"'))
    stream.close()
    await until('nobody waits', () => h.service.streams.waiting === 0)
  })

  it('reports no unexpected errors', () => assert.deepEqual(h.unexpected, []))
})

describe('HTTP over TLS', () => {
  let certificates: CertificateDirectory
  let server: TlsServer
  before(async () => {
    certificates = new CertificateDirectory('node1', 'client:ada')
    server = await startTlsServer('node1', certificates.of('node1'))
  })
  after(() => server.close())

  const filesOf = (name: string) => {
    const { cert, key, ca } = certificates.of(name)
    return { cert: readFileSync(cert), key: readFileSync(key), ca: readFileSync(ca) }
  }

  it('uses HTTP/2 if the client offers it, and requires a certificate if clients are verified', async () => {
    const known = connect(`https://127.0.0.1:${server.port}`, filesOf('ada'))
    assert.equal((await call(known, { ':path': '/kv/a' })).headers[':status'], 404)
    assert.equal((await call(known, { ':path': '/status' })).headers[':status'], 403)
    known.close()
    const outsider = connect(`https://127.0.0.1:${server.port}`, { ca: filesOf('node1').ca })
    assert.equal((await call(outsider, { ':path': '/kv/a' })).headers[':status'], 401)
    assert.equal((await call(outsider, { ':path': '/livez' })).headers[':status'], 200)
    outsider.close()
  })

  it('uses HTTP/1.1 for other clients', async () => {
    const options = { host: '127.0.0.1', port: server.port, path: '/kv/a', agent: false }
    const status = await new Promise((resolve, reject) => {
      const sent = request({ ...options, ...filesOf('ada') }, response => {
        response.resume()
        resolve(response.statusCode)
      })
      sent.on('error', reject)
      sent.end()
    })
    assert.equal(status, 404)
  })
})
