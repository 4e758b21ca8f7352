import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { RemoteError, RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { type Call, type CallResult, executeAt, type Peers } from '../../../src/cluster/node/ports.ts'
import type { PeerMessage } from '../../../src/cluster/shard/ports.ts'
import type { MemberRecord } from '../../../src/core/gossip/member.ts'
import { draft } from '../../../src/core/raft/types.ts'
import { assertTimely } from '../../support/elapsed.ts'
import type { FakePeerService, FakeService } from '../grpc/fake-service.ts'
import { until } from '../grpc/harness.ts'

export const me = { clusterId: 'c1', nodeId: 'n2', storeId: 's2' }

export const heartbeat = (term: number, group = 1): PeerMessage => ({
  group,
  message: draft('MsgHeartbeat', 1, 2, term),
})
export const call = (fields: Partial<Call> = {}): Call => ({
  command: 'SET',
  args: [fromUtf8('k'), fromUtf8('v')],
  session: null,
  read: 'linearizable',
  forward: true,
  hops: 1,
  shard: null,
  timeoutMs: 2000,
  ...fields,
})

export const failing = (promise: Promise<unknown>): Promise<RoundhouseError | RemoteError> =>
  promise.then(
    () => assert.fail('it was answered'),
    error => error,
  )

/** The node `n1`, and the transports of `me`. */
export interface PeerRig {
  readonly service: FakeService
  readonly peerService: FakePeerService
  readonly address: string
  /** Nothing listens there. */
  readonly vacantAddress: string
  connect(): Peers
  /** Ends the process of `n1`. */
  stop(): Promise<void>
  close(): Promise<void>
}

/**
 * The tests that every implementation of `Peers` must pass on a network without faults. Call it inside `describe`. One
 * difference is intended: the simulator passes an unexpected error on to the caller, so that it fails the run.
 */
export function peersContract(start: () => Promise<PeerRig>): void {
  let h: PeerRig
  let peers: Peers
  beforeEach(async () => {
    h = await start()
    peers = h.connect()
  })
  afterEach(async () => {
    await peers.close()
    await h.close()
  })

  describe('frames', () => {
    const received = () => h.peerService.received.flatMap(each => each.messages)

    it('include the frames of read rounds', async () => {
      const frame = { kind: 'request', epoch: 7, number: 1, cells: [1, 2, 3] } as const
      peers.sendRound('n1', frame)
      await until('it arrives', () => h.peerService.rounds.length > 0)
      assert.deepEqual(h.peerService.rounds, [{ from: 'n2', frame }])
    })

    it('arrive in order, attributed to the sender in the handshake', async () => {
      for (let term = 1; term <= 100; term++)
        peers.send('n1', 'control', [heartbeat(term), heartbeat(term, 2)])
      await until('all arrive', () => received().length === 200)
      assert.deepEqual(
        received().map(({ group, message }) => [group, message.term]),
        Array.from({ length: 200 }, (_, i) => [(i % 2) + 1, Math.floor(i / 2) + 1]),
      )
      assert.deepEqual([...new Set(h.peerService.received.map(each => each.from))], ['n2'])
      assert.deepEqual(h.peerService.admitted.at(-1), me)
    })

    it('are not delivered from a node that is not admitted', async () => {
      let rejections = 0
      h.peerService.onAdmit = ({ nodeId }) => {
        rejections++
        throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
      }
      peers.send('n1', 'control', [heartbeat(1)])
      await until('it is rejected', () => rejections > 0)
      assert.deepEqual(received(), [])
    })

    it('are not sent after the transport is closed', async () => {
      const other = h.connect()
      await other.close()
      other.send('n1', 'control', [heartbeat(1)])
      other.sendRound('n1', { kind: 'request', epoch: 7, number: 1, cells: [1, 2, 3] })
      peers.send('n1', 'control', [heartbeat(2)])
      await until('the later one arrives', () => received().some(({ message }) => message.term === 2))
      assert.deepEqual([received().length, h.peerService.rounds], [1, []])
    })
  })

  it('reports a process that has exited, and calls to it are definitely not executed', async () => {
    const refused: string[] = []
    peers.onRefused(node => refused.push(node))
    await executeAt(peers, h.address, call())
    await h.stop()
    await until('it is refused', () => {
      peers.send('n1', 'control', [heartbeat(1)])
      return refused.length > 0
    })
    assert.deepEqual([...new Set(refused)], ['n1'])
    assert.equal((await failing(executeAt(peers, h.address, call()))).code, 'UNREACHABLE')
  })

  describe('a peer that receives a request', () => {
    it('learns who the caller is and responds', async () => {
      h.peerService.onRequest = async (from, method, body) =>
        JSON.stringify({ from, method, body: JSON.parse(body) })
      const response = await peers.request(h.address, 'join', '{"a":"ü"}', 2000)
      assert.deepEqual(JSON.parse(response), { from: me, method: 'join', body: { a: 'ü' } })
    })

    it('rejects it with its own code, text and leader', async () => {
      const rejection = new RoundhouseError('NOT_LEADER', { shard: 0, leader: 'n3', address: '10.0.0.3:1' })
      h.peerService.onRequest = () => Promise.reject(rejection)
      const error = await failing(peers.request(h.address, 'join', '{}', 2000))
      assert.ok(error instanceof RemoteError)
      assert.deepEqual(
        [error.code, error.message, error.leaderAddress],
        ['NOT_LEADER', rejection.message, '10.0.0.3:1'],
      )
    })

    it('is UNREACHABLE if nothing is listening', async () => {
      const error = await failing(peers.request(h.vacantAddress, 'join', '{}', 2000))
      assert.equal(error.code, 'UNREACHABLE')
    })

    it('causes DEADLINE if it does not respond in time', async () => {
      h.peerService.onRequest = () => new Promise(() => {})
      assert.equal((await failing(peers.request(h.address, 'join', '{}', 50))).code, 'DEADLINE')
    })
  })

  it('exchanges views', async () => {
    const record: MemberRecord = {
      nodeId: 'n2',
      storeId: 's2',
      peerAddress: '10.0.0.2:8080',
      clientAddress: 'two.example:8080',
      zone: '',
      incarnation: 1,
      heartbeat: 9,
      state: 'alive',
      load: { replicas: 1, leaders: 1, storedBytes: 0, freeBytes: 1, operationsPerSecond: 0 },
      leads: [{ shard: 5, term: 6 }],
    }
    const theirs: MemberRecord = { ...record, nodeId: 'n1', storeId: 's1', state: 'leaving' }
    h.service.view = [theirs, record]
    const response = await peers.heartbeat(
      h.address,
      { clusterId: 'c1', view: [record, theirs], wallMs: 77, clusterMs: 78 },
      2000,
    )
    assert.deepEqual(h.service.heartbeats.at(-1), {
      clusterId: 'c1',
      view: [record, theirs],
      wallMs: 77,
      clusterMs: 78,
    })
    assert.deepEqual(response, {
      clusterId: 'c1',
      view: [theirs, record],
      wallMs: 1_700_000_000_000,
      clusterMs: 1_700_000_000_005,
    })
  })

  describe('a peer that receives a forwarded call', () => {
    it('gets all of its fields', async () => {
      const session = { id: new Uint8Array(16).fill(3), sequence: 7, ackedBelow: 5 }
      const sent = call({
        args: [Uint8Array.of(0xff, 0), fromUtf8('')],
        session,
        read: 'stale',
        forward: false,
        shard: 3,
      })
      await executeAt(peers, h.address, sent)
      const got = h.service.calls.at(-1)!
      assert.deepEqual(
        got.args.map(each => [...each]),
        [[0xff, 0], []],
      )
      assert.deepEqual([...got.session!.id], [...session.id])
      assert.deepEqual([got.session!.sequence, got.session!.ackedBelow], [7, 5])
      assert.deepEqual(
        [got.command, got.read, got.forward, got.hops, got.shard],
        ['SET', 'stale', false, 1, 3],
      )
      assert.ok(got.timeoutMs > 0 && got.timeoutMs <= 2001)
      assertTimely(got.timeoutMs > 1000, `${got.timeoutMs} ms of the timeout are left`)
    })

    it('gets the arguments of a keyless command, including an empty one or none', async () => {
      for (const args of [[], [''], ['', 'b'], ['a', 'b']]) {
        await executeAt(peers, h.address, call({ command: 'PING', args: args.map(fromUtf8) }))
        assert.deepEqual(h.service.calls.at(-1)!.args.map(toUtf8), args)
      }
    })

    const list: CallResult['reply'] = {
      kind: 'list',
      items: [
        { key: fromUtf8('a'), value: fromUtf8('1') },
        { key: Uint8Array.of(0xff) },
        { key: fromUtf8('') },
        { value: fromUtf8('') },
        {},
      ],
    }
    for (const reply of [
      { kind: 'nil' },
      { kind: 'value', value: Uint8Array.of(0, 255) },
      { kind: 'value', value: fromUtf8('') },
      { kind: 'success', success: false },
      { kind: 'success', success: true, integer: 0 },
      { kind: 'count', count: -3 },
      { kind: 'count', count: 2n ** 62n + 1n },
      list,
      { ...list, cursor: fromUtf8('') },
      { kind: 'list', items: [], cursor: fromUtf8('c') },
    ] as const satisfies CallResult['reply'][]) {
      const name = JSON.stringify(reply, (_key, each) => (typeof each === 'bigint' ? `${each}` : each))
      it(`returns the reply ${name.slice(0, 60)} unchanged`, async () => {
        h.service.onExecute = async () => ({ reply, revision: 2 ** 45, lagMs: 3 })
        assert.deepEqual(
          plainBytes(await executeAt(peers, h.address, call())),
          plainBytes({ reply, revision: 2 ** 45, lagMs: 3 }),
        )
      })
    }

    it('returns its error unchanged', async () => {
      const rejection = new RoundhouseError('WRONG_TYPE', { actual: 'hash', wanted: 'string' })
      h.service.onExecute = () => Promise.reject(rejection)
      const error = await failing(executeAt(peers, h.address, call()))
      assert.ok(error instanceof RemoteError)
      assert.deepEqual(
        [error.code, error.kind, error.message],
        ['WRONG_TYPE', 'precondition', rejection.message],
      )
    })

    it('leaves the outcome unknown if it does not respond in time', async () => {
      h.service.onExecute = () => new Promise(() => {})
      const error = await failing(executeAt(peers, h.address, call({ timeoutMs: 200 }), 50))
      assert.deepEqual([error.code, h.service.calls.length], ['DEADLINE', 1])
    })
  })

  describe('a peer that holds a snapshot', () => {
    const transfer = { shard: 3, snapshot: 's1', part: 'rows', position: 0, length: 1000 }
    const data = Buffer.from(Array.from({ length: 5000 }, (_, i) => i % 251))

    it('serves many chunks concurrently', async () => {
      h.service.onReadChunk = async ({ position, length }) => data.subarray(position, position + length)
      const chunks = await Promise.all(
        [0, 1000, 2000, 3000, 4000].map(position =>
          peers.fetchChunk(h.address, { ...transfer, position }, 2000),
        ),
      )
      assert.deepEqual(Buffer.concat(chunks), data)
    })

    it('reports a missing snapshot, and the stream stays open', async () => {
      h.service.onReadChunk = async ({ snapshot, position, length }) => {
        if (snapshot !== 's1') throw new RoundhouseError('NO_SUCH_TRANSFER', { id: snapshot })
        return data.subarray(position, position + length)
      }
      const [gone, here] = await Promise.allSettled([
        peers.fetchChunk(h.address, { ...transfer, snapshot: 'gone' }, 2000),
        peers.fetchChunk(h.address, transfer, 2000),
      ])
      assert.equal(gone.status === 'rejected' && gone.reason.code, 'NO_SUCH_TRANSFER')
      assert.equal(here.status === 'fulfilled' && here.value.length, 1000)
    })

    it('is abandoned if it is late, and can be called again', async () => {
      h.service.onReadChunk = () => new Promise(() => {})
      assert.equal((await failing(peers.fetchChunk(h.address, transfer, 50))).code, 'DEADLINE')
      h.service.onReadChunk = async () => data.subarray(0, 10)
      assert.equal((await peers.fetchChunk(h.address, transfer, 2000)).length, 10)
    })

    it('is UNREACHABLE if nothing is listening', async () => {
      const error = await failing(peers.fetchChunk(h.vacantAddress, transfer, 2000))
      assert.equal(error.code, 'UNREACHABLE')
    })

    it('is rejected if it sends more than was requested', async () => {
      h.service.onReadChunk = async () => data
      assert.equal((await failing(peers.fetchChunk(h.address, transfer, 2000))).code, 'CORRUPT')
    })
  })
}

function plainBytes(each: unknown): unknown {
  if (each instanceof Uint8Array) return [...each]
  if (Array.isArray(each)) return each.map(plainBytes)
  if (typeof each !== 'object' || each === null) return each
  return Object.fromEntries(Object.entries(each).map(([key, part]) => [key, plainBytes(part)]))
}
