import assert from 'node:assert/strict'
import { connect as connectHttp2 } from 'node:http2'
import { connect as connectTcp } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { connect, type TLSSocket } from 'node:tls'
import { fromBinary } from '@bufbuild/protobuf'
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt'
import { Client, credentials, Metadata, type ServiceError, status } from '@grpc/grpc-js'
import { isErrorCode } from '../../../../src/base/errors.ts'
import {
  ClusterNodeClient,
  CommandRequest,
  type CommandResponse,
  HeartbeatRequest,
} from '../../../../src/base/gen/clusterpb/cluster.ts'
import { image } from '../../../../src/base/gen/image.ts'
import { ConsumeRequest } from '../../../../src/base/gen/log/v1/log.ts'
import { AskRequest, Frame } from '../../../../src/base/gen/roundhouse/v1/peer.ts'
import { errorInfoOf } from '../../../../src/base/net/grpc/error-info.ts'
import type { CertificateFiles } from '../../../../src/base/net/tls/certificates.ts'
import { AccessControl } from '../../../../src/wire/auth/access.ts'
import { loadRules } from '../../../../src/wire/auth/casbin.ts'
import { peerHeader, peerProofByCertificate } from '../../../../src/wire/auth/peer-proof.ts'
import { knownPath } from '../../../../src/wire/grpc/service-names.ts'
import { CertificateDirectory } from './certificates.ts'
import { callerCredentials, startTlsServer, type TlsServer } from './tls-server.ts'

/** The callers of node1, in the order of the columns below. The first three have names that would grant full access. */
const callers = ['none', 'expired', 'stranger', 'root', 'nobody', 'admin', 'node1', 'node2'] as const
type CallerName = (typeof callers)[number]

/** U is UNAUTHENTICATED, D is PERMISSION_DENIED, and + is allowed. Requests that contain a node ID use node1. */
const matrix = {
  //        none expired stranger  root nobody admin node1 node2
  clients: ['U', 'U', 'U', /*  */ '+', '+', '+', '+', '+'],
  peers: ['U', 'U', 'U', /*    */ 'D', 'D', 'D', '+', 'D'],
  nodes: ['U', 'U', 'U', /*    */ 'D', 'D', 'D', '+', '+'],
  admins: ['U', 'U', 'U', /*   */ 'D', 'D', '+', 'D', 'D'],
} as const

interface Method {
  readonly path: string
  readonly requestStream: boolean
  readonly responseStream: boolean
}

/** Every method of every service, taken from the reflection descriptors, plus reflection itself. */
const methods: readonly Method[] = [
  ...fromBinary(FileDescriptorSetSchema, Buffer.from(image, 'base64')).file.flatMap(file =>
    file.service.flatMap(service =>
      service.method.map(method => ({
        path: `/${file.package}.${service.name}/${method.name}`,
        requestStream: method.clientStreaming,
        responseStream: method.serverStreaming,
      })),
    ),
  ),
  ...['v1', 'v1alpha'].map(version => ({
    path: `/grpc.reflection.${version}.ServerReflection/ServerReflectionInfo`,
    requestStream: true,
    responseStream: true,
  })),
]

function rowOf(method: Method): keyof typeof matrix {
  const path = knownPath(method.path)
  if (path.startsWith('/roundhouse.v1.Admin/')) return 'admins'
  if (path === '/roundhouse.v1.Peer/Calls') return 'nodes'
  if (path.startsWith('/roundhouse.v1.Peer/') || path === '/clusterpb.ClusterNode/Heartbeat') return 'peers'
  return 'clients'
}

const identity = { clusterId: 'c1', nodeId: 'node1', storeId: 's1' }
const requests: Readonly<Record<string, Uint8Array>> = {
  '/clusterpb.ClusterNode/Heartbeat': HeartbeatRequest.encode(
    HeartbeatRequest.fromPartial({ self: { nodeId: 'node1', nodeAddr: '127.0.0.1:1' } }),
  ).finish(),
  '/clusterpb.ClusterNode/RunCommand': CommandRequest.encode(
    CommandRequest.fromPartial({ command: 'PING' }),
  ).finish(),
  '/log.v1.Log/ConsumeStream': ConsumeRequest.encode(ConsumeRequest.fromPartial({ idleMs: 0 })).finish(),
  '/roundhouse.v1.Peer/Frames': Frame.encode(
    Frame.fromPartial({ handshake: { ...identity, lane: 'control' } }),
  ).finish(),
  '/roundhouse.v1.Peer/Ask': AskRequest.encode(
    AskRequest.fromPartial({ from: { ...identity, lane: '' }, method: 'cluster', body: '{}' }),
  ).finish(),
}

const raw = (bytes: Uint8Array) => Buffer.from(bytes)

/** Returns the status of one call. The first message or headers count as OK, because some streams never end. */
function call(
  client: Client,
  method: Method,
  metadata = new Metadata(),
): Promise<{ code: status; error: ServiceError | null }> {
  const { path, requestStream, responseStream } = method
  const request = requests[knownPath(path)] ?? new Uint8Array(0)
  const options = { deadline: Date.now() + 5_000 }
  return new Promise(resolve => {
    const end = (error: ServiceError | null) => resolve({ code: error?.code ?? status.OK, error })
    const callback = (error: ServiceError | null) => end(error)
    if (!requestStream && !responseStream) {
      client.makeUnaryRequest(path, raw, raw, request, metadata, options, callback)
      return
    }
    if (requestStream && !responseStream) {
      const stream = client.makeClientStreamRequest(path, raw, raw, metadata, options, callback)
      stream.on('error', () => {})
      stream.write(request)
      stream.end()
      return
    }
    const opened = () => {
      if (!requestStream) return client.makeServerStreamRequest(path, raw, raw, request, metadata, options)
      const stream = client.makeBidiStreamRequest(path, raw, raw, metadata, options)
      stream.write(request)
      stream.end()
      return stream
    }
    const stream = opened()
    stream.on('error', end)
    stream.on('data', () => {
      end(null)
      stream.cancel()
    })
    stream.on('end', () => end(null))
  })
}

let certificates: CertificateDirectory | null = null

/** Returns the certificate files that each caller presents. */
function filesOfCallers(): Readonly<Record<CallerName, CertificateFiles>> {
  certificates ??= new CertificateDirectory()
  const foreignCa = new CertificateDirectory('node1')
  const privileged = {
    subject: '/O=Roundhouse/OU=admin/CN=node1',
    alternatives: 'DNS:node1,URI:roundhouse://node/node1',
  }
  const ca = certificates.file('ca.crt')
  const own = certificates
  const of = (...names: CallerName[]) => Object.fromEntries(names.map(name => [name, own.of(name)]))
  return {
    ...(of('root', 'nobody', 'admin', 'node1', 'node2') as Record<CallerName, CertificateFiles>),
    none: { cert: '', key: '', ca },
    expired: certificates.issue({ name: 'expired', ...privileged, days: -1 }),
    stranger: { ...foreignCa.issue({ name: 'stranger', ...privileged }), ca },
  }
}

let files: ReturnType<typeof filesOfCallers> | null = null
const ownPool = { 'grpc.use_local_subchannel_pool': 1 }

describe('a port with TLS and a CA', () => {
  let server: TlsServer
  let startedMs: number
  const clients = new Map<CallerName, Client>()
  const clusters = new Map<CallerName, ClusterNodeClient>()
  before(async () => {
    files ??= filesOfCallers()
    server = await startTlsServer('node1', files.node1)
    startedMs = performance.now()
    for (const name of callers) {
      clients.set(name, new Client(server.address, callerCredentials(files[name]), ownPool))
      clusters.set(name, new ClusterNodeClient(server.address, callerCredentials(files[name]), ownPool))
    }
  })
  after(async () => {
    for (const client of [...clients.values(), ...clusters.values()]) client.close()
    await server.close()
  })

  for (const method of methods) {
    it(`admits only the intended callers to ${method.path}: ${rowOf(method)}`, async () => {
      const found = await Promise.all(callers.map(name => call(clients.get(name)!, method)))
      const marks = found.map(({ code }) =>
        code === status.UNAUTHENTICATED ? 'U' : code === status.PERMISSION_DENIED ? 'D' : '+',
      )
      assert.deepEqual(marks, matrix[rowOf(method)], callers.join(' '))
      for (const [index, { code, error }] of found.entries()) {
        if (marks[index] === '+') {
          // Some requests are too empty to succeed. It only matters that the server read them.
          const responses = [
            ...[status.OK, status.INVALID_ARGUMENT, status.NOT_FOUND, status.FAILED_PRECONDITION],
            status.OUT_OF_RANGE,
          ]
          assert.ok(responses.includes(code), `${callers[index]}: ${error?.message}`)
        } else {
          const rejection = errorInfoOf(error!.metadata)
          assert.ok(rejection !== null && isErrorCode(rejection.reason), error!.message)
        }
      }
      assert.deepEqual(server.unexpected, [])
    })
  }

  const errorOf = async (name: CallerName, path: string) => {
    const { error } = await call(clients.get(name)!, methods.find(each => each.path === path)!)
    return { code: errorInfoOf(error!.metadata)?.reason, text: error!.details }
  }

  it('gives the reason: a missing, expired or foreign certificate, or one that is not for this node, any node or an admin', async () => {
    const run = '/clusterpb.ClusterNode/RunCommand'
    const request = '/roundhouse.v1.Peer/Ask'
    const none = await errorOf('none', run)
    assert.equal(none.code, 'UNAUTHENTICATED')
    assert.match(
      none.text,
      /^NOAUTH Authentication required: the caller presented no certificate;.*TLS_CERT_PATH/,
    )
    assert.match((await errorOf('expired', run)).text, /certificate for node1 expired on 20\d\d-/)
    assert.match(
      (await errorOf('stranger', run)).text,
      /for node1 is not signed by this node's CA \(UNABLE_TO/,
    )
    const root = await errorOf('root', request)
    assert.equal(root.code, 'DENIED')
    assert.equal(
      root.text,
      'NOPERM client root may not speak as a peer: it needs the certificate of a node, with the URI roundhouse://node/ID',
    )
    const other = await errorOf('node2', request)
    assert.equal(other.code, 'WRONG_IDENTITY')
    assert.equal(
      other.text,
      'NOPERM wrong identity: the caller claims to be node node1, but its certificate belongs to node node2',
    )
    assert.match(
      (await errorOf('nobody', '/roundhouse.v1.Admin/Leave')).text,
      /^NOPERM client nobody may not call .*OU=admin/,
    )
  })

  it('logs who was denied what, at most ten times in ten seconds', () => {
    const windows = Math.ceil((performance.now() - startedMs) / 10_000)
    assert.ok(server.rejections.length > 0 && server.rejections.length <= 10 * windows)
    const { method, from, why } = server.rejections[0]!
    assert.match(method, /^\/[a-z0-9.]+\.[A-Za-z]+\/[A-Za-z]+$/)
    assert.match(from, /^127\.0\.0\.1:\d+$/)
    assert.match(why, /^NO(AUTH|PERM) /)
  })

  it('lets no request from a rejected caller reach the node', async () => {
    const { calls, heartbeats, left, actions } = server.service
    const counts = () =>
      [calls, heartbeats, left, actions, server.peerService.admitted].map(each => each.length)
    const before = counts()
    for (const name of ['none', 'expired', 'stranger'] as const)
      await Promise.all(methods.map(method => call(clients.get(name)!, method)))
    assert.deepEqual(counts(), before)
  })

  const run = (name: CallerName, request: Partial<CommandRequest>) =>
    new Promise<string>(resolve => {
      clusters.get(name)!.runCommand(CommandRequest.fromPartial(request), (error, response) => {
        resolve(
          error === null
            ? response.error
              ? response.code
              : 'OK'
            : (errorInfoOf(error.metadata)?.reason ?? error.message),
        )
      })
    })
  const stream = (name: CallerName, ...sent: Partial<CommandRequest>[]) =>
    new Promise<CommandResponse[]>((resolve, reject) => {
      const responses: CommandResponse[] = []
      const opened = clusters.get(name)!.streamCommand()
      opened.on('data', (response: CommandResponse) => responses.push(response))
      opened.on('error', reject)
      opened.on('end', () => resolve(responses))
      for (const request of sent) opened.write(CommandRequest.fromPartial(request))
      opened.end()
    })
  const transfer = { shard: 1n, snapshot: 's', part: 'p', position: 0n, length: 10 }

  it('accepts forwarded calls only from nodes', async () => {
    const found = callers.slice(3).map(name => run(name, { command: 'PING', hops: 1 }))
    assert.deepEqual(await Promise.all(found), ['DENIED', 'DENIED', 'DENIED', 'OK', 'OK'])
    const parts = callers.slice(3).map(name => run(name, { command: 'PING', hops: 1, shard: 3 }))
    assert.deepEqual(await Promise.all(parts), ['DENIED', 'DENIED', 'DENIED', 'OK', 'OK'])
    const [forwarded, own] = await stream('root', { command: 'PING', hops: 1 }, { command: 'PING' })
    assert.deepEqual([forwarded?.code, own?.error], ['DENIED', ''])
  })

  it('serves snapshots only to nodes', async () => {
    server.service.onReadChunk = async () => new Uint8Array([1])
    for (const [name, code] of [
      ['root', 'DENIED'],
      ['admin', 'DENIED'],
      ['node2', ''],
    ] as const) {
      const [response] = await stream(name, { transfer })
      assert.equal(response?.code, code, name)
    }
  })

  it('uses TLS 1.3, and accepts 1.2 but nothing older', async () => {
    const versionOf = (maxVersion: 'TLSv1.1' | 'TLSv1.2' | 'TLSv1.3') =>
      new Promise<string>(resolve => {
        const { port } = server
        const socket: TLSSocket = connect(
          {
            port,
            host: '127.0.0.1',
            rejectUnauthorized: false,
            ALPNProtocols: ['h2'],
            minVersion: 'TLSv1',
            maxVersion,
          },
          () => {
            resolve(socket.getProtocol()!)
            socket.destroy()
          },
        )
        socket.on('error', () => resolve('none'))
      })
    assert.deepEqual(await Promise.all((['TLSv1.3', 'TLSv1.2', 'TLSv1.1'] as const).map(versionOf)), [
      'TLSv1.3',
      'TLSv1.2',
      'none',
    ])
  })

  it('does not respond to a plaintext connection', async () => {
    const plain = new Client(server.address, credentials.createInsecure(), {
      'grpc.use_local_subchannel_pool': 1,
    })
    const { code } = await call(
      plain,
      methods.find(each => each.path === '/clusterpb.ClusterNode/RunCommand')!,
    )
    plain.close()
    assert.equal(code, status.UNAVAILABLE)
  })

  it('treats a resumed session without a certificate as unauthenticated', async () => {
    const options = { port: server.port, host: '127.0.0.1', rejectUnauthorized: false, ALPNProtocols: ['h2'] }
    const open = (session?: Buffer) =>
      new Promise<{ socket: TLSSocket; session: Promise<Buffer> }>((resolve, reject) => {
        const socket: TLSSocket = connect({ ...options, ...(session === undefined ? {} : { session }) }, () =>
          resolve({ socket, session: ticket }),
        )
        const ticket = new Promise<Buffer>(resolve => socket.once('session', resolve))
        socket.on('error', reject)
      })
    const first = await open()
    const ticket = await first.session
    first.socket.destroy()
    const { socket } = await open(ticket)
    assert.equal(socket.isSessionReused(), true)
    const session = connectHttp2(`https://${server.address}`, { createConnection: () => socket })
    const request = session.request({
      ':method': 'POST',
      ':path': '/clusterpb.ClusterNode/RunCommand',
      'content-type': 'application/grpc',
      te: 'trailers',
    })
    const responded = new Promise<unknown>((resolve, reject) => {
      request.on(
        'response',
        headers => headers['grpc-status'] !== undefined && resolve(headers['grpc-status']),
      )
      request.on('trailers', headers => resolve(headers['grpc-status']))
      request.on('error', reject)
    })
    request.resume()
    request.end(Buffer.from([0, 0, 0, 0, 0]))
    assert.equal(Number(await responded), status.UNAUTHENTICATED)
    session.destroy()
  })
})

describe('a port with TLS', () => {
  it('closes connections that stall before or after the handshake, and leaves others open', async () => {
    const certificates = new CertificateDirectory('node1', 'client:root')
    const server = await startTlsServer('node1', certificates.of('node1'), { handshakeMsMax: 300 })
    const client = new Client(server.address, callerCredentials(certificates.of('root')), {
      'grpc.use_local_subchannel_pool': 1,
    })
    const ping = methods.find(each => each.path === '/clusterpb.ClusterNode/RunCommand')!
    assert.equal((await call(client, ping)).code, status.OK)
    const tls = { port: server.port, host: '127.0.0.1', rejectUnauthorized: false, ALPNProtocols: ['h2'] }
    const slow = connect(tls, () => slow.write('PRI'))
    const closed = [connectTcp(server.port, '127.0.0.1'), connect(tls), slow].map(socket => {
      socket.on('error', () => {})
      socket.resume()
      return new Promise(resolve => socket.once('close', resolve))
    })
    // This client disconnects early, which cancels its deadline.
    const early = connect(tls, () => early.destroy())
    await Promise.all(closed)
    // A silent connection is a load balancer's probe or a browser's spare connection.
    assert.equal(server.rejections.length, 1)
    assert.match(server.rejections[0]!.why, /sent no complete request/)
    assert.equal((await call(client, ping)).code, status.OK)
    client.close()
    await server.close()
  })
})

describe('a port with TLS and no CA', () => {
  it('serves every client over an encrypted connection', async () => {
    const certificates = new CertificateDirectory('node1')
    const server = await startTlsServer('node1', { ...certificates.of('node1'), ca: '' })
    const anonymous = callerCredentials({ cert: '', key: '', ca: certificates.file('ca.crt') })
    const client = new Client(server.address, anonymous, { 'grpc.use_local_subchannel_pool': 1 })
    const codes = await Promise.all(methods.map(async method => (await call(client, method)).code))
    client.close()
    await server.close()
    assert.deepEqual(
      codes.filter(code => code === status.UNAUTHENTICATED || code === status.PERMISSION_DENIED),
      [],
    )
    assert.equal(codes[methods.findIndex(each => each.path === '/roundhouse.v1.Admin/Status')], status.OK)
  })
})

const policy = ['key', 'stream', 'geo', 'channel']
  .flatMap(kind =>
    ['read', 'write', 'produce', 'consume', 'admin'].map(action => `p, root, ${kind}:*, ${action}`),
  )
  .concat('p, nobody, cluster, read')
  .join('\n')

/**
 * The same matrix with rules: root has full access to data, the user `anonymous` may view the cluster, and no rule names
 * the others.
 */
const matrixOfRules = {
  //        none expired stranger  root nobody admin node1 node2
  health: ['+', '+', '+', /*   */ '+', '+', '+', '+', '+'],
  clients: ['U', 'U', 'U', /*  */ '+', ' ', '+', ' ', ' '],
  peers: ['D', 'D', 'D', /*    */ 'D', 'D', 'D', 'D', 'D'],
  nodes: ['D', 'D', 'D', /*    */ 'D', 'D', 'D', 'D', 'D'],
  admins: ['U', 'U', 'U', /*   */ 'D', 'D', '+', 'D', 'D'],
  reading: ['U', 'U', 'U', /*  */ 'D', '+', '+', 'D', 'D'],
} as const

describe('a port with TLS, a CA and rules', () => {
  let server: TlsServer
  const clients = new Map<CallerName, Client>()
  before(async () => {
    files ??= filesOfCallers()
    const rules = await loadRules(null, policy)
    assert.ok(rules.ok)
    const access = new AccessControl({ users: null, rules: rules.value }, [], () => {})
    server = await startTlsServer('node1', files.node1, {}, access)
    for (const name of callers)
      clients.set(name, new Client(server.address, callerCredentials(files[name]), ownPool))
  })
  after(async () => {
    for (const client of clients.values()) client.close()
    await server.close()
  })

  const rowWithRules = (method: Method) => {
    if (method.path.startsWith('/grpc.health.')) return 'health'
    return /^\/roundhouse\.v1\.Admin\/(Status|Map|Stats|CheckStop|PlanRebalance|ListEvents|ListDatabases|SlowLog|Top)$/.test(
      method.path,
    )
      ? 'reading'
      : rowOf(method)
  }
  const marksOf = async (method: Method, metadata?: Metadata) =>
    (await Promise.all(callers.map(name => call(clients.get(name)!, method, metadata)))).map(({ code }) =>
      code === status.UNAUTHENTICATED ? 'U' : code === status.PERMISSION_DENIED ? 'D' : '+',
    )

  it('grants each certificate the rights that the rules give its name', async () => {
    for (const method of methods) {
      const wanted = matrixOfRules[rowWithRules(method)]
      const marks = (await marksOf(method)).map((mark, i) => (wanted[i] === ' ' ? ' ' : mark))
      assert.deepEqual(marks, wanted, `${method.path}: ${callers.join(' ')}`)
    }
  })

  it('treats a caller as a node if it has a node certificate and identifies itself as one', async () => {
    const metadata = new Metadata()
    metadata.set(peerHeader, peerProofByCertificate)
    const heartbeat = methods.find(({ path }) => path.endsWith('/Heartbeat'))!
    // The heartbeat claims to be from node1.
    assert.deepEqual(await marksOf(heartbeat, metadata), ['D', 'D', 'D', 'D', 'D', 'D', '+', 'D'])
  })
})
