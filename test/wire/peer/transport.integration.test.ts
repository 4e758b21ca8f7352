import assert from 'node:assert/strict'
import { type AddressInfo, createServer as createTcpServer, type Socket } from 'node:net'
import { after, afterEach, before, beforeEach, describe, it, mock } from 'node:test'
import { Server, ServerCredentials, type ServerDuplexStream } from '@grpc/grpc-js'
import { isError, RoundhouseError } from '../../../src/base/errors.ts'
import { ClusterNodeService, CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { type Clock, systemClock } from '../../../src/base/lib/clock.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { disposable } from '../../../src/base/lib/disposable.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { executeAt } from '../../../src/cluster/node/ports.ts'
import type { PeerMessage } from '../../../src/cluster/shard/ports.ts'
import { draft } from '../../../src/core/raft/types.ts'
import { inFlightCallsMax } from '../../../src/wire/peer/call-messages.ts'
import { frameLimits } from '../../../src/wire/peer/frames.ts'
import { Link, linkLimits } from '../../../src/wire/peer/link.ts'
import { GrpcPeers, idleMs } from '../../../src/wire/peer/transport.ts'
import { createServer } from '../../../src/wire/server.ts'
import { Network } from '../../chaos/network.ts'
import { idleSlowLog } from '../../cluster/node/idle-slow-log.ts'
import { freePort } from '../../support/cluster-node.ts'
import { FakePeerService, FakeService } from '../grpc/fake-service.ts'
import { type Harness, startServer, until } from '../grpc/harness.ts'
import { call, failing, heartbeat, me, peersContract } from './peers-contract.ts'

const createPeers = (addresses: Readonly<Record<string, string>>, clock: Clock = systemClock) =>
  new GrpcPeers({
    identity: () => me,
    addressOf: node => addresses[node] ?? null,
    clock,
    random: new Prng(7),
  })

const append = (index: number, bytes: number): PeerMessage => ({
  group: 1,
  message: {
    ...draft('MsgApp', 1, 2, 1),
    index,
    entries: [{ term: 1, index: index + 1, kind: 'normal', data: new Uint8Array(bytes).fill(index) }],
  },
})

/** Accepts connections and never responds. */
const startSilent = async () => {
  const sockets: Socket[] = []
  const server = createTcpServer(socket => {
    socket.on('error', () => {})
    sockets.push(socket)
  })
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    sockets,
    close: () => {
      for (const socket of sockets) socket.destroy()
      server.close()
    },
  }
}

describe('the gRPC transport', () =>
  peersContract(async () => {
    const h = await startServer()
    const vacantAddress = `127.0.0.1:${await freePort()}`
    return { ...h, vacantAddress, connect: () => createPeers({ n1: h.address }), stop: h.close }
  }))

describe('frames between nodes', () => {
  let h: Harness
  let peers: GrpcPeers
  beforeEach(async () => {
    h = await startServer()
    peers = createPeers({ n1: h.address })
  })
  afterEach(async () => {
    await peers.close()
    await h.close()
  })

  const received = () => h.peerService.received.flatMap(each => each.messages)

  it('share their connection with gossip, also if that is rejected', async () => {
    const gossip = () =>
      peers.heartbeat(h.address, { clusterId: 'c1', view: [], wallMs: 1, clusterMs: 2 }, 2_000, 'n1')
    peers.send('n1', 'control', [heartbeat(1)])
    await until('it arrives', () => received().length === 1)
    // The first one may overtake the response to the handshake.
    await gossip()
    const { channels } = peers.stats()
    const request = mock.method(Link.prototype, 'call')
    assert.equal((await gossip().finally(() => request.mock.restore())).clusterId, 'c1')
    assert.ok(request.mock.calls[0]!.result instanceof Promise)
    h.service.heartbeat = () => {
      throw new RoundhouseError('SHUTTING_DOWN', {})
    }
    await assert.rejects(gossip(), { code: 'SHUTTING_DOWN' })
    assert.deepEqual([peers.stats().connects, peers.stats().channels], [1, channels])
  })

  it('carry entries byte for byte, in frames of at most 1 MiB', async () => {
    const messages = Array.from({ length: 12 }, (_, i) => append(i, 200 * 1024))
    peers.send('n1', 'appends', messages)
    await until('all arrive', () => received().length === 12)
    assert.deepEqual(
      received().map(each =>
        Buffer.compare(each.message.entries[0]!.data, new Uint8Array(200 * 1024).fill(each.message.index)),
      ),
      Array(12).fill(0),
    )
    assert.deepEqual(
      h.peerService.received.map(each => each.messages.length),
      [5, 5, 2],
    )
  })

  it('are never delivered from a rejected node, which retries and succeeds once it is admitted', async () => {
    let isMember = false
    let rejections = 0
    h.peerService.onAdmit = ({ nodeId }) => {
      if (isMember) return
      rejections++
      throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
    }
    peers.send('n1', 'control', [heartbeat(1)])
    await until('both lanes are refused again and again', () => rejections >= 6)
    assert.deepEqual(received(), [])
    isMember = true
    await until('a frame goes through', () => {
      peers.send('n1', 'control', [heartbeat(2)])
      return received().length > 0
    })
    assert.equal(received()[0]!.message.term, 2)
    assert.ok(peers.stats().messagesDropped! > 0)
  })

  it('end only their own stream if the node rejects them', async () => {
    h.peerService.onReceive = (_from, messages) => {
      if (messages[0]!.message.term === 13) throw new RoundhouseError('NOT_MEMBER', { node: 'n2' })
    }
    peers.send('n1', 'control', [heartbeat(13)])
    await until('it is refused', () => received().length === 1)
    await until('later ones arrive', () => {
      peers.send('n1', 'control', [heartbeat(14)])
      return received().some(({ message }) => message.term === 14)
    })
    assert.deepEqual(h.unexpected, [])
  })

  it('resume after the peer restarts, and a refused connection is reported', async () => {
    const rejected: string[] = []
    peers.onRefused(node => rejected.push(node))
    peers.send('n1', 'control', [heartbeat(1)])
    await until('the first arrives', () => received().length === 1)
    assert.deepEqual(rejected, [])
    await h.close()
    await until('a dial is refused', () => rejected.length > 0)
    assert.deepEqual([...new Set(rejected)], ['n1'])
    const peerService = new FakePeerService()
    const again = createServer({
      service: new FakeService(),
      peerService,
      slowLog: idleSlowLog(),
      isKeyed: () => true,
      messageTimeoutMs: 5000,
      clock: systemClock,
      onUnexpected: error => assert.fail(String(error)),
    })
    await again.listen('127.0.0.1', h.port)
    await until('a frame arrives at the new process', () => {
      peers.send('n1', 'appends', [append(5, 10)])
      return peerService.received.length > 0
    })
    await peers.close()
    await again.close(100)
  })

  it('are dropped and counted if the node has no address', () => {
    peers.send('nobody', 'control', [heartbeat(1), heartbeat(2)])
    assert.equal(peers.stats().messagesDropped, 2)
  })

  it('use a new connection, as do calls, if the old one stays open but goes silent', async () => {
    const network = new Network(new Prng(1))
    const port = await freePort()
    const proxy = network.add('n1', '127.0.1.1', port, Number(h.address.split(':')[1]))
    proxy.open()
    const partitioned = createPeers({ n1: proxy.address })
    let term = 0
    const arrives = async () => {
      partitioned.send('n1', 'control', [heartbeat(++term)])
      const hasArrived = () => received().some(({ message }) => message.term === term)
      await until('it arrives', hasArrived, 400).catch(() => {})
      return hasArrived()
    }
    try {
      while (!(await arrives()));
      await partitioned.request(proxy.address, 'cluster', '{}', 2_000)
      // Data in flight never arrives, as behind a firewall that has forgotten the connection.
      network.hang('n1', 'outside')
      const silentFromMs = performance.now()
      const gossip = { clusterId: 'c1', view: [], wallMs: 1, clusterMs: 2 }
      await Promise.all([
        assert.rejects(partitioned.heartbeat(proxy.address, gossip, 100, 'n1'), { code: 'DEADLINE' }),
        assert.rejects(partitioned.request(proxy.address, 'cluster', '{}', 1_200), { code: 'DEADLINE' }),
      ])
      await partitioned.request(proxy.address, 'cluster', '{}', 2_000)
      while (!(await arrives())) assert.ok(performance.now() < silentFromMs + 12_000, 'no frame arrives')
    } finally {
      await partitioned.close()
      await network.close()
    }
  })

  it('are dropped and counted if no peer would accept them, and the stream stays open', async () => {
    peers.send('n1', 'appends', [append(1, frameLimits.messageBytesMax), append(2, 10)])
    await until('the other arrives', () => received().length === 1)
    assert.equal(received()[0]!.message.index, 2)
    assert.equal(peers.stats().messagesDropped, 1)
  })

  it('queue up to a limit while a peer does not read, with capacity reserved for votes, and are then dropped', async () => {
    const silent = await startSilent()
    const stuck = createPeers({ n9: silent.address })
    const frame = [append(1, frameLimits.frameBytesMax - 100)]
    for (let i = 0; i < 100; i++) stuck.send('n9', 'appends', frame)
    const { queuedBytes, messagesDropped } = stuck.stats()
    assert.ok(queuedBytes! <= linkLimits.queuedBytesMax - linkLimits.controlReserveBytes)
    assert.ok(queuedBytes! > 0.9 * (linkLimits.queuedBytesMax - linkLimits.controlReserveBytes))
    assert.equal(messagesDropped, 40)
    stuck.send('n9', 'control', [heartbeat(1)])
    assert.equal(stuck.stats().messagesDropped, 40)
    await stuck.close()
    silent.close()
  })

  it('are transferred in bulk, and the throughput is printed', async t => {
    const batch = Array.from({ length: 100 }, (_, i) => append(i, 100))
    const total = 100_000
    const from = performance.now()
    for (let sent = 0; sent < total; ) {
      peers.send('n1', 'appends', batch)
      sent += batch.length
      while (peers.stats().queuedBytes! > 4 * 1024 * 1024) await new Promise(setImmediate)
    }
    await until('all arrive', () => h.peerService.received.length === total / batch.length, 20_000)
    const seconds = (performance.now() - from) / 1000
    t.diagnostic(
      `${Math.round(total / seconds)} messages/s in frames of 100, sender and receiver in one process`,
    )
    assert.equal(peers.stats().messagesDropped, 0)
  })
})

describe('a peer', () => {
  let h: Harness
  let peers: GrpcPeers
  before(async () => {
    h = await startServer()
    peers = createPeers({ n1: h.address })
  })
  after(async () => {
    await peers.close()
    await h.close()
  })

  describe('that receives a request', () => {
    it('is UNREACHABLE if the connection is not established in time', async () => {
      const silent = await startSilent()
      assert.equal((await failing(peers.request(silent.address, 'join', '{}', 100))).code, 'UNREACHABLE')
      silent.close()
    })

    it('gets those beyond its limit of streams once earlier ones have ended', async () => {
      const released = deferred<void>()
      let arrived = 0
      h.peerService.onRequest = async (_from, _method, body) => {
        arrived++
        await released.promise
        return body
      }
      const bodies = Array.from({ length: inFlightCallsMax + 50 }, (_, i) => `${i}`)
      const responses = Promise.all(bodies.map(body => peers.request(h.address, 'join', body, 60_000)))
      await until('the limit is reached', () => arrived === inFlightCallsMax, 20_000)
      assert.equal((await failing(peers.request(h.address, 'join', '{}', 20))).code, 'UNREACHABLE')
      released.resolve()
      assert.deepEqual(await responses, bodies)
      assert.equal(arrived, bodies.length)
    })
  })

  describe('that receives a forwarded call', () => {
    it('leaves the outcome unknown if it fails without a reason', async () => {
      h.service.onExecute = () => Promise.reject(new TypeError('a fault'))
      assert.equal((await failing(executeAt(peers, h.address, call()))).code, 'OUTCOME_UNKNOWN')
      h.unexpected.length = 0
    })

    it('leaves the outcome unknown if the connection breaks during the call', async () => {
      const own = await startServer()
      own.service.onExecute = () => new Promise(() => {})
      const result = failing(executeAt(peers, own.address, call({ timeoutMs: 10_000 })))
      await until('the call arrives', () => own.service.calls.length === 1)
      await own.server.close(0)
      const error = await result
      assert.ok(isError(error, 'OUTCOME_UNKNOWN'), error.message)
      await own.close()
    })
  })

  describe('that holds a snapshot', () => {
    const transfer = { shard: 3, snapshot: 's1', part: 'rows', position: 0, length: 1000 }

    it('serves chunks that span many frames and socket reads, and frees what it has sent', async () => {
      const part = Buffer.from(new Prng(1).bytes(4_000_000))
      const sent: Uint8Array[] = []
      h.service.onReadChunk = async ({ position, length }) => {
        sent.push(disposable(Buffer.from(part.subarray(position, position + length))))
        return sent.at(-1)!
      }
      const chunks = await Promise.all(
        Array.from({ length: 8 }, (_, i) =>
          peers.fetchChunk(h.address, { ...transfer, position: i * 500_000, length: 500_000 }, 10_000),
        ),
      )
      assert.ok(Buffer.concat(chunks).equals(part))
      assert.ok(sent.every(({ length }) => length === 0))
    })

    it('is rejected if it sends a wrong checksum, more than was requested, or no chunk', async () => {
      const responses = [
        { response: { $case: 'value' as const, value: Buffer.from('abc') }, id: 1n },
        { response: { $case: 'value' as const, value: Buffer.alloc(1001) }, id: 0n },
        { response: { $case: 'count' as const, value: 1n } },
      ]
      const liar = new Server()
      liar.addService(ClusterNodeService, {
        streamCommand: (stream: ServerDuplexStream<unknown, CommandResponse>) =>
          stream.on('data', () => stream.write(CommandResponse.fromPartial(responses.shift()!))),
      })
      const port = await new Promise<number>((resolve, reject) =>
        liar.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (error, bound) =>
          error === null ? resolve(bound) : reject(error),
        ),
      )
      for (let i = 0; i < 3; i++) {
        const error = await failing(peers.fetchChunk(`127.0.0.1:${port}`, transfer, 2000))
        assert.equal(error.code, 'CORRUPT')
      }
      liar.forceShutdown()
    })
  })

  it('keeps its connection as long as it is used', async () => {
    let ahead = 0
    const sweeps: (() => void)[] = []
    const clock: Clock = {
      now: () => performance.now() + ahead,
      wall: () => Date.now(),
      after: (ms, run) => {
        if (ms < 20_000) return systemClock.after(ms, run)
        sweeps.push(run)
        return () => {}
      },
    }
    const own = createPeers({}, clock)
    h.peerService.onRequest = async () => '{}'
    h.service.onReadChunk = async () => fromUtf8('chunk')
    const transfer = { shard: 3, snapshot: 's1', part: 'rows', position: 0, length: 10 }
    await own.request(h.address, 'join', '{}', 2000)
    await own.fetchChunk(h.address, transfer, 2000)
    sweeps.pop()!()
    assert.equal(own.stats().channels, 2)
    ahead += idleMs + 1
    await own.fetchChunk(h.address, transfer, 2000)
    sweeps.pop()!()
    assert.equal(own.stats().channels, 1)
    ahead += idleMs + 1
    sweeps.pop()!()
    assert.equal(own.stats().channels, 0)
    await own.request(h.address, 'join', '{}', 2000)
    await own.close()
  })
})
