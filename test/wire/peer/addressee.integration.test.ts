import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { afterEach, describe, it } from 'node:test'
import { createServer as createTlsServer } from 'node:tls'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { lookupInProcess, names } from '../../../src/base/net/names.ts'
import { loadCertificates } from '../../../src/base/net/tls/certificates.ts'
import { isUntrusted } from '../../../src/base/net/tls/problem.ts'
import { executeAt, type Identity, type WrongNode } from '../../../src/cluster/node/ports.ts'
import { View } from '../../../src/core/gossip/view.ts'
import { GrpcPeers } from '../../../src/wire/peer/transport.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { callerCredentials, startTlsServer } from '../../base/net/tls/tls-server.ts'
import { type Harness, startServer, until } from '../grpc/harness.ts'
import { call, heartbeat, me } from './peers-contract.ts'

const transfer = { shard: 3, snapshot: 's1', part: 'rows', position: 0, length: 10 }
const gossip = { clusterId: 'c1', view: [], wallMs: 1, clusterMs: 2 }
const opened: { close(): Promise<void> }[] = []

/** A node of an earlier release does not check the addressee. */
async function startNode(identity: Identity, checks = true): Promise<Harness & { heartbeats: number }> {
  const server = await startServer(5_000, {}, checks ? { identity: () => identity } : {})
  const node = Object.assign(server, { heartbeats: 0 })
  const { nodeId, storeId, clusterId } = identity
  const { self } = new View({
    nodeId,
    storeId,
    peerAddress: `${nodeId}:1`,
    clientAddress: '',
    zone: '',
    incarnation: 1,
  })
  node.service.heartbeat = () => {
    node.heartbeats++
    return { ...gossip, clusterId, view: [self] }
  }
  opened.push(node)
  return node
}

/** The name of n1 leads to `other` until `fixDns` is called. */
async function misdirect(other: Identity, checks = true) {
  const [right, wrong] = [await startNode({ ...me, nodeId: 'n1' }), await startNode(other, checks)]
  await wrong.server.listen('127.0.0.2', right.port)
  let ip = '127.0.0.2'
  names.lookup = async () => [{ address: ip, family: 4 }]
  const address = `n1.test:${right.port}`
  const peers = new GrpcPeers({
    identity: () => me,
    addressOf: node => (node === 'n1' ? address : null),
    nodeAt: () => 'n1',
    clock: systemClock,
    random: new Prng(7),
  })
  opened.unshift(peers)
  const reports: WrongNode[] = []
  peers.onWrongNode(each => reports.push(each))
  const reachesRight = () =>
    until('a frame arrives', () => {
      peers.send('n1', 'control', [heartbeat(1)])
      return right.peerService.received.length > 0
    })
  return { right, wrong, address, peers, reports, reachesRight, fixDns: (to = '127.0.0.1') => (ip = to) }
}

describe('a connection that reaches the wrong node', () => {
  afterEach(async () => {
    names.lookup = lookupInProcess
    for (const each of opened.splice(0)) await each.close()
  })

  for (const [other, reached] of [
    [{ ...me, nodeId: 'n3' }, 'n3'],
    [{ ...me, nodeId: 'n1', clusterId: 'c2' }, 'a node outside this cluster'],
  ] as const)
    it(`carries no call to ${reached}, and its successor reaches the right node`, async () => {
      const { right, wrong, address, peers, reports, reachesRight, fixDns } = await misdirect(other)
      let served = 0
      wrong.peerService.onRequest = async () => `${++served}`
      wrong.service.onReadChunk = async () => Buffer.of(++served)
      right.peerService.onRequest = async () => 'right'
      right.service.onReadChunk = async () => Buffer.of(7)
      peers.send('n1', 'control', [heartbeat(1)])
      await until('the link is reported', () => reports.length > 0)
      await assert.rejects(peers.request(address, 'sync', '{}', 5_000), { code: 'UNREACHABLE' })
      await assert.rejects(executeAt(peers, address, call()), { code: 'UNREACHABLE' })
      await assert.rejects(peers.fetchChunk(address, transfer, 5_000), { code: 'UNREACHABLE' })
      // A heartbeat tells a node with the same ID that it may have lost its directory.
      const isNamesake = other.nodeId === 'n1'
      const exchange = peers.heartbeat(address, gossip, 5_000, 'n1')
      await (isNamesake ? exchange : assert.rejects(exchange, { code: 'UNREACHABLE' }))
      assert.deepEqual(
        [served, wrong.heartbeats, wrong.service.calls, wrong.peerService.admitted],
        [0, Number(isNamesake), [], []],
      )
      for (const each of reports) assert.deepEqual(each, { node: 'n1', address, reached })

      fixDns()
      await reachesRight()
      assert.equal(await peers.request(address, 'sync', '{}', 5_000), 'right')
      assert.deepEqual([...(await peers.fetchChunk(address, transfer, 5_000))], [7])
      await executeAt(peers, address, call())
      await peers.heartbeat(address, gossip, 5_000, 'n1')
      assert.deepEqual([right.service.calls.length, right.heartbeats], [1, 1])
    })

  it('carries a heartbeat of the search to any member, and is then closed', async () => {
    const { right, wrong, address, peers, fixDns } = await misdirect({ ...me, nodeId: 'n3' })
    await peers.heartbeat(address, gossip, 5_000)
    fixDns()
    await peers.heartbeat(address, gossip, 5_000, 'n1')
    assert.deepEqual([wrong.heartbeats, right.heartbeats], [1, 1])
  })

  for (const clusterId of ['c2', ''])
    it(`carries no heartbeat of the search to a node of ${clusterId === '' ? 'no' : 'another'} cluster`, async () => {
      const { right, wrong, address, peers, fixDns } = await misdirect({ ...me, nodeId: 'n3', clusterId })
      await assert.rejects(peers.heartbeat(address, gossip, 5_000), { code: 'UNREACHABLE' })
      fixDns()
      await peers.heartbeat(address, gossip, 5_000)
      assert.deepEqual([wrong.heartbeats, right.heartbeats], [0, 1])
    })

  it('is closed if a node of an earlier release rejects the credentials of a heartbeat', async () => {
    const { right, wrong, address, peers, fixDns } = await misdirect({ ...me, clusterId: 'c2' }, false)
    wrong.service.heartbeat = () => {
      throw new RoundhouseError('NOT_A_PEER', { who: 'n2', what: 'speak as a peer' })
    }
    await assert.rejects(peers.heartbeat(address, gossip, 5_000, 'n1'), { code: 'NOT_A_PEER' })
    fixDns()
    await peers.heartbeat(address, gossip, 5_000, 'n1')
    assert.equal(right.heartbeats, 1)
  })

  for (const status of [404, 503])
    it(`is closed if another HTTP/2 server responds with status ${status}`, async t => {
      const { right, address, peers, fixDns } = await misdirect({ ...me, nodeId: 'n3' })
      const server = createServer((_, response) => void response.writeHead(status).end())
      server.on('session', session => t.after(() => session.destroy()))
      t.after(() => void server.close())
      await once(server.listen(right.port, '127.0.0.3'), 'listening')
      right.peerService.onRequest = async () => 'right'
      fixDns('127.0.0.3')
      await assert.rejects(peers.request(address, 'sync', '{}', 5_000))
      fixDns()
      assert.equal(await peers.request(address, 'sync', '{}', 5_000), 'right')
    })

  for (const status of [200, 404])
    it(`carries no frame to another HTTP/2 server that responds with status ${status}`, async t => {
      const { right, peers, fixDns, reachesRight } = await misdirect({ ...me, nodeId: 'n3' })
      const received: Buffer[] = []
      let closed = 0
      const server = createServer((request, response) => {
        request.on('data', chunk => received.push(chunk as Buffer))
        response.writeHead(status).write('')
      })
      server.on('session', session => {
        session.on('close', () => closed++).on('error', () => {})
        t.after(() => session.destroy())
      })
      t.after(() => void server.close())
      await once(server.listen(right.port, '127.0.0.3'), 'listening')
      fixDns('127.0.0.3')
      await until('the link has left twice', () => {
        const { group, message } = heartbeat(1)
        peers.send('n1', 'control', [{ group, message: { ...message, context: Buffer.from('private') } }])
        return closed >= 2
      })
      assert.equal(Buffer.concat(received).includes('private'), false)
      fixDns()
      await reachesRight()
    })

  it('is closed after a heartbeat if that node has an earlier release', async () => {
    const { wrong, address, peers, reports, reachesRight, fixDns } = await misdirect(
      { ...me, nodeId: 'n3' },
      false,
    )
    peers.send('n1', 'control', [heartbeat(1)])
    await until('the wrong node accepts it', () => wrong.peerService.received.length > 0)
    fixDns()
    await peers.heartbeat(address, gossip, 5_000, 'n1')
    assert.deepEqual(reports, [{ node: 'n1', address, reached: 'n3' }])
    await reachesRight()
  })

  it('is reported if the certificate of that node fails the TLS handshake', async () => {
    const certificates = new CertificateDirectory('n2', 'n3')
    const wrong = await startTlsServer('n3', certificates.of('n3'))
    names.lookup = async () => [{ address: '127.0.0.1', family: 4 }]
    const address = `n1:${wrong.port}`
    const credentials = callerCredentials(certificates.of('n2'))
    const peers = new GrpcPeers({
      identity: () => me,
      addressOf: node => (node === 'n1' ? address : null),
      clock: systemClock,
      random: new Prng(7),
      credentials,
    })
    opened.push(peers, wrong)
    const reports: WrongNode[] = []
    peers.onWrongNode(each => reports.push(each))
    peers.send('n1', 'control', [heartbeat(1)])
    await until('it is reported', () => reports.length > 0)
    assert.deepEqual([reports[0], wrong.peerService.admitted], [{ node: 'n1', address, reached: 'n3' }, []])
    // A channel verifies the same name.
    assert.equal(await peers.request(`n3:${wrong.port}`, 'cluster', '{}', 5_000), '{}')
    await assert.rejects(peers.request(address, 'cluster', '{}', 5_000), { code: 'UNREACHABLE' })
    // The caller's own credentials are not at fault.
    const own = loadCertificates(certificates.of('n2'), Date.now())
    assert.ok(own.ok)
    assert.equal(await isUntrusted('n1', wrong.port, own.value, 'n1'), false)
    // An address that was found through DNS belongs to no known node.
    assert.equal(await isUntrusted('n1', wrong.port, own.value, null), false)
    // If n3 is meant, its certificate lacks the name.
    assert.equal(await isUntrusted('n1', wrong.port, own.value, 'n3'), true)
  })

  it('is recognized by the host names in a server certificate that has no node URI', async () => {
    const certificates = new CertificateDirectory('n2', 'n3')
    const server = certificates.issue({ name: 'server3', subject: '/CN=n3', alternatives: 'DNS:n3' })
    const listener = createTlsServer({ cert: readFileSync(server.cert), key: readFileSync(server.key) })
    await once(listener.listen(0, '127.0.0.1'), 'listening')
    opened.push({ close: async () => void listener.close() })
    names.lookup = async () => [{ address: '127.0.0.1', family: 4 }]
    const own = loadCertificates(certificates.of('n2'), Date.now())
    assert.ok(own.ok)
    const { port } = listener.address() as AddressInfo
    assert.equal(await isUntrusted('n1', port, own.value, 'n1', ['n1', 'n3']), false)
    assert.equal(await isUntrusted('n1', port, own.value, 'n1', ['n1', 'n4']), true)
  })

  it('still serves the requests that find out who is there', async () => {
    const { wrong, address, peers } = await misdirect({ ...me, nodeId: 'n3' })
    wrong.peerService.onRequest = async () => 'n3'
    assert.equal(await peers.request(address, 'cluster', '{}', 5_000), 'n3')
  })
})
