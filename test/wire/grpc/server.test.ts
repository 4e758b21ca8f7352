import assert from 'node:assert/strict'
import { type AddressInfo, connect, createServer as createTcpServer } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { Client, credentials, makeClientConstructor, type ServiceError, status } from '@grpc/grpc-js'
import { service as healthService } from 'grpc-health-check'
import { GrpcReflection } from 'grpc-js-reflection-client'
import { isError } from '../../../src/base/errors.ts'
import type { HeartbeatResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import {
  CommandRequest,
  type CommandResponse,
  HeartbeatRequest,
} from '../../../src/base/gen/clusterpb/cluster.ts'
import { NodeStatus, type StatusResponse } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { writeMessage } from '../../../src/base/net/grpc/frame.ts'
import { ClientConnection } from '../../../src/base/net/http2/client-connection.ts'
import { requestBlock, statusIn } from '../../../src/base/net/http2/grpc-call.ts'
import type { CallResult } from '../../../src/cluster/node/ports.ts'
import type { MemberRecord } from '../../../src/core/gossip/member.ts'
import { grpcLimits } from '../../../src/wire/grpc/limits.ts'
import { encodeHandshake } from '../../../src/wire/peer/frames.ts'
import { writeMember } from '../../../src/wire/peer/member-codec.ts'
import { noRebalance, nothing, someStatus } from './fake-service.ts'
import { type Harness, startServer, until } from './harness.ts'

const promised = <T>(
  start: (done: (error: ServiceError | null, response?: T) => void) => unknown,
): Promise<T> =>
  new Promise((resolve, reject) =>
    start((error, response) => (error ? reject(error) : resolve(response as T))),
  )
const rejection = (promise: Promise<unknown>): Promise<ServiceError> =>
  promise.then(
    () => assert.fail('it was answered'),
    (error: ServiceError) => error,
  )

const run = (h: Harness, request: Parameters<typeof CommandRequest.create>[0]) =>
  promised<CommandResponse>(done => h.client.runCommand(CommandRequest.create(request), done))

describe('the gRPC server', () => {
  let h: Harness
  before(async () => {
    h = await startServer()
  })
  after(() => h.close())

  it('fails with PORT_IN_USE and the address if the port is taken', async () => {
    const other = createTcpServer()
    await new Promise<void>(resolve => other.listen(0, '127.0.0.1', resolve))
    const { port } = other.address() as AddressInfo
    const second = await startServer()
    await assert.rejects(
      second.server.listen('127.0.0.1', port),
      error => isError(error, 'PORT_IN_USE') && error.facts.address === `127.0.0.1:${port}`,
    )
    await second.close()
    other.close()
  })

  it('fails with CONFIG if the address is not local', async () => {
    const second = await startServer()
    await assert.rejects(second.server.listen('192.0.2.1', 0), error => isError(error, 'CONFIG'))
    await second.close()
  })

  it('survives bytes that are not HTTP/2, a partial preface and a broken connection', async () => {
    const preface = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'
    const garbage = [
      Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n'),
      Buffer.alloc(100_000, 0xff),
      Buffer.from(preface.slice(0, 9)),
      Buffer.concat([Buffer.from(preface), Buffer.alloc(1000, 0x7f)]),
      Buffer.from([0x16, 0x03, 0x01, 0x02, 0x00]),
    ]
    for (const bytes of garbage) {
      const socket = connect(h.port, '127.0.0.1')
      const closed = new Promise<void>(resolve => socket.once('close', () => resolve()))
      socket.on('error', () => {})
      socket.write(bytes)
      socket.end()
      setTimeout(() => socket.destroy(), 100).unref()
      socket.resume()
      await closed
    }
    h.service.onExecute = async () => nothing
    assert.equal((await run(h, { command: 'GET', key: 'k', id: 5n })).id, 5n)
    assert.deepEqual(h.unexpected, [])
  })

  it('rejects a malformed protobuf body and a string that is not UTF-8 with INTERNAL', async () => {
    const client = new Client(h.address, credentials.createInsecure())
    const raw = (bytes: Buffer) => bytes
    const notUtf8 = Buffer.from([0x0a, 0x03, 0x47, 0x45, 0x54, 0x12, 0x02, 0xff, 0xfe])
    const before = h.service.calls.length
    for (const body of [Buffer.from([0x0a, 0x7f, 0x01]), Buffer.alloc(50), Buffer.alloc(50, 0xff), notUtf8]) {
      for (const path of ['/clusterpb.ClusterNode/RunCommand', '/clusterpb.ClusterNode/Heartbeat']) {
        if (body === notUtf8 && path.endsWith('Heartbeat')) continue
        const error = await rejection(promised(done => client.makeUnaryRequest(path, raw, raw, body, done)))
        assert.equal(error.code, status.INTERNAL, path)
      }
    }
    assert.equal(h.service.calls.length, before)
    client.close()
  })

  it('rejects an oversized request with its own error message, however large the request is', async () => {
    const error = await rejection(
      run(h, { command: 'SET', key: 'k', args: [Buffer.alloc(grpcLimits.requestBytesMax)] }),
    )
    assert.equal(error.code, status.RESOURCE_EXHAUSTED)
    assert.match(error.details, /request too large: \d+ bytes, the limit is 16777216/)
    const huge = await rejection(
      run(h, { command: 'SET', key: 'k', args: [Buffer.alloc(grpcLimits.messageBytesMax + 1)] }),
    )
    assert.equal(huge.code, status.RESOURCE_EXHAUSTED)
    assert.match(huge.details, /request too large/)
    h.service.onExecute = async () => nothing
    assert.equal((await run(h, { command: 'GET', key: 'k', id: 9n })).id, 9n)
  })

  it('sends a reply of the maximum size', async () => {
    h.service.onExecute = async () => ({
      reply: { kind: 'value', value: Buffer.alloc(8 * 1024 * 1024, 1) },
      revision: 0,
      lagMs: 0,
    })
    const { response } = await run(h, { command: 'GET', key: 'k' })
    assert.equal(response?.$case === 'value' && response.value.length, 8 * 1024 * 1024)
  })

  it('returns UNIMPLEMENTED for unknown methods', async () => {
    const client = new Client(h.address, credentials.createInsecure())
    const raw = (bytes: Buffer) => bytes
    const error = await rejection(
      promised(done =>
        client.makeUnaryRequest('/clusterpb.ClusterNode/Nope', raw, raw, Buffer.alloc(0), done),
      ),
    )
    assert.equal(error.code, status.UNIMPLEMENTED)
    client.close()
  })

  it('describes its services by reflection', async () => {
    const reflection = new GrpcReflection(h.address, credentials.createInsecure())
    assert.deepEqual((await reflection.listServices()).sort(), [
      'clusterpb.ClusterNode',
      'grpc.health.v1.Health',
      'log.v1.Log',
      'roundhouse.v1.Admin',
      'roundhouse.v1.ClusterNode',
      'roundhouse.v1.Groups',
      'roundhouse.v1.Log',
      'roundhouse.v1.PubSub',
      'roundhouse.v1.Shards',
      'roundhouse.v1.Streams',
      'roundhouse.v1.Watch',
    ])
    const descriptor = await reflection.getDescriptorBySymbol('clusterpb.ClusterNode')
    const found = descriptor.getPackageObject() as unknown as {
      clusterpb: { ClusterNode: { service: Record<string, { path: string }> } }
    }
    assert.deepEqual(
      Object.values(found.clusterpb.ClusterNode.service).map(method => method.path),
      [
        '/clusterpb.ClusterNode/Heartbeat',
        '/clusterpb.ClusterNode/RunCommand',
        '/clusterpb.ClusterNode/StreamCommand',
        '/clusterpb.ClusterNode/Atomic',
        '/clusterpb.ClusterNode/StreamAtomic',
      ],
    )
  })

  it('describes the types of its error details by reflection', async () => {
    const reflection = new GrpcReflection(h.address, credentials.createInsecure())
    const expected = { ErrorInfo: ['reason', 'domain', 'metadata'], LocalizedMessage: ['locale', 'message'] }
    for (const [name, fields] of Object.entries(expected)) {
      const root = (await reflection.getDescriptorBySymbol(`google.rpc.${name}`)).getProtobufJsRoot()
      assert.deepEqual(Object.keys(root.lookupType(`google.rpc.${name}`).fields), fields)
    }
  })

  describe('health', () => {
    type Response = { status: string }
    const connectHealth = () => {
      const Health = makeClientConstructor(healthService, 'Health')
      return new Health(h.address, credentials.createInsecure())
    }

    it('is SERVING as long as the node reports it, evaluated at every check', async () => {
      const client = connectHealth()
      const check = (service: string) => promised<Response>(done => client.check!({ service }, done))
      assert.equal((await check('')).status, 'SERVING')
      h.service.serving = false
      assert.equal((await check('')).status, 'NOT_SERVING')
      assert.equal((await check('clusterpb.ClusterNode')).status, 'NOT_SERVING')
      h.service.serving = true
      assert.equal((await check('')).status, 'SERVING')
      for (const name of ['Watch', 'Groups', 'PubSub', 'Shards'].map(each => `roundhouse.v1.${each}`))
        assert.equal((await check(name)).status, 'SERVING', name)
      assert.equal((await rejection(check('no.such.Service'))).code, status.NOT_FOUND)
      client.close()
    })

    it('pushes changes to watchers', async () => {
      const client = connectHealth()
      const seen: string[] = []
      const call = client.watch!({ service: '' })
      call.on('data', (response: Response) => seen.push(response.status))
      call.on('error', () => {})
      await until('the first status', () => seen.length === 1)
      h.service.serving = false
      await until('the change', () => seen.length === 2)
      h.service.serving = true
      assert.deepEqual(seen, ['SERVING', 'NOT_SERVING'])
      call.cancel()
      client.close()
    })
  })

  describe('heartbeat', () => {
    const record: MemberRecord = {
      nodeId: 'n2',
      storeId: 's2',
      peerAddress: '10.0.0.2:8080',
      clientAddress: 'two.example:8080',
      zone: 'b',
      incarnation: 3,
      heartbeat: 2 ** 50,
      state: 'suspect',
      load: { replicas: 4, leaders: 2, storedBytes: 2 ** 40, freeBytes: 7, operationsPerSecond: 1.5 },
      leads: [
        { shard: 0, term: 3 },
        { shard: 63, term: 2 ** 40 },
      ],
    }
    const beat = (request: Parameters<typeof HeartbeatRequest.create>[0]) =>
      promised<HeartbeatResponse>(done => h.client.heartbeat(HeartbeatRequest.create(request), done))

    it('passes on the whole view, sender first, and responds with the local view', async () => {
      h.service.view = [{ ...record, nodeId: 'n1' }]
      const other = { ...record, nodeId: 'n3', state: 'dead' as const, leads: [] }
      const response = await beat({
        self: writeMember(record),
        peers: [writeMember(other)],
        clusterId: 'c1',
        wallMs: 1_700_000_000_001n,
        clusterMs: 1_700_000_000_002n,
      })
      assert.deepEqual(h.service.heartbeats.at(-1), {
        clusterId: 'c1',
        view: [record, other],
        wallMs: 1_700_000_000_001,
        clusterMs: 1_700_000_000_002,
      })
      assert.deepEqual(response.peers, [writeMember({ ...record, nodeId: 'n1' })])
      assert.deepEqual([response.wallMs, response.clusterMs], [1_700_000_000_000n, 1_700_000_000_005n])
    })

    it('responds to a predecessor’s heartbeat, whose records gossip cannot use', async () => {
      const response = await beat({
        self: { nodeId: 'old', nodeAddr: 'old:1', alive: true, lastSeen: 5n },
        peers: [],
      })
      assert.deepEqual(h.service.heartbeats.at(-1), { clusterId: '', view: [], wallMs: 0, clusterMs: 0 })
      assert.equal(response.peers.length, 1)
    })

    it('drops malformed hints and keeps the record', async () => {
      for (const hints of [
        '{',
        'null',
        '7',
        '{"load":"x","leads":[["a"]]}',
        '{"load":[1,2],"leads":[-1,1]}',
      ]) {
        await beat({ self: { ...writeMember(record), hints } })
        const [seen] = h.service.heartbeats.at(-1)!.view
        assert.deepEqual([seen?.nodeId, seen?.load.replicas, seen?.leads], ['n2', 0, []], hints)
      }
    })

    it('drops a record with an invalid state or invalid numbers', async () => {
      const whole = writeMember(record)
      await beat({ peers: [{ ...whole, state: 'zombie' }, { ...whole, heartbeat: 2n ** 63n }, whole] })
      assert.deepEqual(h.service.heartbeats.at(-1)!.view, [record])
    })
  })

  describe('Admin', () => {
    it('returns the node’s view for Status', async () => {
      const response = await promised<StatusResponse>(done => h.admin.status({}, done as never))
      const { level: featureLevel, ...node } = someStatus.nodes[0]!
      assert.deepEqual([response.clusterId, response.epoch, response.featureLevel], ['c1', 7n, 1])
      assert.deepEqual(response.nodes, [NodeStatus.fromPartial({ ...node, featureLevel })])
      assert.deepEqual(
        response.shards.map(s => [s.shardId, s.slotFrom, s.slotTo, s.term, s.leader, s.learners, s.applied]),
        [
          [0, 0, 8192, 3n, 'n1', [], 12n],
          [1, 8192, 16384, 4n, '', ['n2'], 2n ** 40n],
        ],
      )
      assert.deepEqual(
        [response.rebalance?.state, response.rebalance?.bytesDone, response.rebalance?.etaS],
        ['running', 2n ** 33n, 2],
      )
    })

    it('returns the leader of each shard for Map', async () => {
      const response = await promised<{ leaders: string[]; shardCount: number }>(done =>
        h.admin.map({}, done as never),
      )
      assert.deepEqual([response.shardCount, response.leaders], [2, ['n1', '']])
    })

    it('returns process and node statistics for Stats', async () => {
      const response = await promised<{ nodeId: string; rssBytes: bigint; counters: Record<string, number> }>(
        done => h.admin.stats({}, done as never),
      )
      assert.equal(response.nodeId, 'n1')
      assert.ok(response.rssBytes > 1_000_000n)
      const { fsyncs, connections, connections_refused: rejected } = response.counters
      assert.deepEqual({ fsyncs, rejected }, { fsyncs: 42, rejected: 0 })
      assert.ok(connections! > 0)
    })

    it('passes Leave on and rejects it without a node', async () => {
      await promised(done =>
        h.admin.leave({ nodeId: 'n1', otherNodeIds: [], allowUnderReplicated: true }, done as never),
      )
      assert.deepEqual(h.service.left, [{ node: 'n1', allowUnderReplicated: true }])
      const unknown = promised(done =>
        h.admin.leave({ nodeId: 'n9', otherNodeIds: [], allowUnderReplicated: false }, done as never),
      )
      assert.equal((await rejection(unknown)).code, status.FAILED_PRECONDITION)
      const none = promised(done =>
        h.admin.leave({ nodeId: '', otherNodeIds: [], allowUnderReplicated: false }, done as never),
      )
      assert.equal((await rejection(none)).code, status.INVALID_ARGUMENT)
    })

    it('passes Rebalance on and rejects unknown actions', async t => {
      const rebalance = { ...noRebalance, state: 'paused', blockedBy: 'n2 is full' }
      t.mock.method(h.service, 'status', () => ({ ...someStatus, rebalance }))
      const response = await promised<{ rebalance: { state: string; blockedBy: string; etaS?: number } }>(
        done => h.admin.rebalance({ action: 'pause' }, done as never),
      )
      assert.deepEqual(
        [response.rebalance.state, response.rebalance.blockedBy, response.rebalance.etaS],
        ['paused', 'n2 is full', undefined],
      )
      const wrong = promised(done => h.admin.rebalance({ action: 'explode' }, done as never))
      assert.equal((await rejection(wrong)).code, status.INVALID_ARGUMENT)
      assert.deepEqual(h.service.actions, ['pause'])
    })
  })

  describe('closing', () => {
    it('completes calls in flight, ends open streams and rejects new connections', async () => {
      const own = await startServer()
      const slow = deferred<CallResult>()
      own.service.onExecute = () => slow.promise
      const unary = run(own, { command: 'GET', key: 'a' })
      const stream = own.client.streamCommand()
      const ended = new Promise<ServiceError>(resolve => stream.on('error', resolve))
      const responses: CommandResponse[] = []
      stream.on('data', (response: CommandResponse) => responses.push(response))
      stream.write(CommandRequest.create({ command: 'GET', key: 'b' }))
      await until('both calls arrive', () => own.service.calls.length === 2)
      const closed = own.server.close(10_000)
      slow.resolve(nothing)
      await unary
      assert.equal((await ended).code, status.UNAVAILABLE)
      assert.equal(responses.length, 1)
      await closed
      assert.equal((await rejection(run(own, { command: 'GET', key: 'k' }))).code, status.UNAVAILABLE)
      own.client.close()
      own.admin.close()
    })

    const connected = (own: Harness, onClosed: () => void = () => {}) =>
      new ClientConnection(connect(own.port, '127.0.0.1'), {
        receiveWindowBytes: 65_535,
        onSettings: () => {},
        onClosed,
      })

    it('loses no call of a client that keeps calling until it is sent elsewhere', async () => {
      const own = await startServer()
      own.service.onExecute = async () => nothing
      const client = connected(own)
      const headers = requestBlock('/clusterpb.ClusterNode/RunCommand', own.address, false)
      const message = CommandRequest.encode(CommandRequest.create({ command: 'GET', key: 'k' })).finish()
      const ends: string[] = []
      let started = 0
      const start = () => {
        let end = 'none'
        const call = client.request(headers, {
          headers: list => (end = statusIn(list)?.name ?? end),
          data: () => {},
          complete: () => {},
          closed: () => ends.push(end),
        })!
        started++
        writeMessage(call, message)
        call.finish(null)
      }
      start()
      await until('it is answered', () => ends.length === 1)
      const drained = own.server.drain(5_000)
      while (client.availableStreams > 0) {
        start()
        await new Promise(resolve => setImmediate(resolve))
      }
      await drained
      await until('all have ended', () => ends.length === started)
      assert.ok(started > 1)
      assert.deepEqual([...new Set(ends)], ['OK'])
      await own.close()
    })

    it('ends client streams while draining, and keeps peers connected until it closes', async () => {
      const own = await startServer()
      let isGone = false
      const peer = connected(own, () => (isGone = true))
      let isAdmitted = false
      const path = '/roundhouse.v1.Peer/Frames'
      const frames = peer.request(requestBlock(path, own.address, false), {
        headers: () => (isAdmitted = true),
        data: () => {},
        complete: () => {},
        closed: () => {},
      })!
      const identity = { clusterId: 'c1', nodeId: 'n2', storeId: 's2' }
      writeMessage(frames, encodeHandshake(identity, 'control'))
      await until('it is admitted', () => isAdmitted)
      const watch = own.client.streamCommand()
      const ended = new Promise<ServiceError>(resolve => watch.on('error', resolve))
      watch.write(CommandRequest.create({ command: 'GET', key: 'b' }))
      await until('the call arrives', () => own.service.calls.length === 1)
      await own.server.drain(5_000)
      assert.equal((await ended).code, status.UNAVAILABLE)
      assert.equal(isGone, false)
      await own.close()
      await until('the peer is cut', () => isGone)
    })

    it('aborts calls that outlast the grace period', async () => {
      const own = await startServer()
      own.service.onExecute = () => new Promise(() => {})
      const unary = rejection(run(own, { command: 'GET', key: 'a' }))
      await until('the call arrives', () => own.service.calls.length === 1)
      await own.server.close(50)
      assert.ok([status.UNAVAILABLE, status.CANCELLED].includes((await unary).code))
      own.client.close()
      own.admin.close()
    })
  })
})
