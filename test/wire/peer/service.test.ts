import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { describe, it } from 'node:test'
import { status } from '@grpc/grpc-js'
import { AskRequest } from '../../../src/base/gen/roundhouse/v1/peer.ts'
import type { Clock } from '../../../src/base/lib/clock.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import { type GrpcStatus, statusOf } from '../../../src/base/net/grpc/status.ts'
import { encodeHandshake } from '../../../src/wire/peer/frames.ts'
import { PeerHandlers, peerLimits } from '../../../src/wire/peer/service.ts'
import { FakePeerService } from '../grpc/fake-service.ts'

class Timers implements Clock {
  private nowMs = 0
  private timers: { readonly atMs: number; readonly run: () => void }[] = []
  now = () => this.nowMs
  wall = () => this.nowMs
  after = (ms: number, run: () => void) => {
    const timer = { atMs: this.nowMs + ms, run }
    this.timers.push(timer)
    return () => {
      this.timers = this.timers.filter(each => each !== timer)
    }
  }

  get size(): number {
    return this.timers.length
  }

  pass(ms: number): void {
    this.nowMs += ms
    const due = this.timers.filter(({ atMs }) => atMs <= this.nowMs)
    this.timers = this.timers.filter(({ atMs }) => atMs > this.nowMs)
    for (const { run } of due) run()
  }
}

/** A stream of frames. `end` is null while it is open, and then 'OK' or its error. */
class Stream extends EventEmitter {
  end: 'OK' | GrpcStatus | null = null
  sendHeaders(): void {}

  introduce(nodeId: string): this {
    this.emit('data', encodeHandshake({ clusterId: 'c1', nodeId, storeId: 's' }, 'control'))
    return this
  }
}

function setUp() {
  const clock = new Timers()
  const service = new FakePeerService()
  const weights: { handedOver: number; responded: number }[] = []
  const memoryOf = () => {
    const weight = { handedOver: 0, responded: 0 }
    weights.push(weight)
    return {
      handOver: () => void weight.handedOver++,
      responded: (bytes: number) => {
        weight.responded += bytes
      },
    }
  }
  const handlers = new PeerHandlers({ statusOf, clock }).handlers()
  const principal = { caller: null, peerService: service }
  type Frames = (stream: Stream, callback: (error: GrpcStatus | null) => void) => void
  type RequestHandler = (
    call: object,
    callback: (error: GrpcStatus | null, response?: Buffer) => void,
  ) => void
  const { frames, ask: call } = handlers as unknown as { frames: Frames; ask: RequestHandler }
  const open = (): Stream => {
    const stream = Object.assign(new Stream(), { principal, memory: memoryOf() })
    frames(stream, error => {
      assert.equal(stream.end, null)
      stream.end = error ?? 'OK'
    })
    return stream
  }
  const query = () => {
    const from = { clusterId: 'c1', nodeId: 'n2', storeId: 's', lane: '' }
    const request = encodeMessage(AskRequest, { from, method: 'x', body: '{}' })
    return new Promise<GrpcStatus | 'answered'>(resolve =>
      call({ request, principal, memory: memoryOf() }, error => resolve(error ?? 'answered')),
    )
  }
  return { clock, service, weights, open, query }
}

const codeOf = ({ end }: Stream) => (end === null || end === 'OK' ? end : end.code)

describe('frame streams', () => {
  it('are closed unless they identify themselves in time', () => {
    const { clock, open } = setUp()
    const [silent, node] = [open(), open().introduce('n2')]
    clock.pass(peerLimits.handshakeMsMax - 1)
    assert.equal(silent.end, null)
    clock.pass(1)
    assert.equal(codeOf(silent), status.INVALID_ARGUMENT)
    assert.equal(node.end, null)
    assert.equal(clock.size, 0)
  })

  it('are limited per node, and the oldest is evicted', () => {
    const { open } = setUp()
    const other = open().introduce('n3')
    const streams = Array.from({ length: peerLimits.streamsOfNodeMax }, () => open().introduce('n2'))
    streams[1]!.emit('end')
    streams.push(open().introduce('n2'))
    assert.deepEqual(streams.map(codeOf), [null, 'OK', ...streams.slice(2).map(() => null)])
    streams.push(open().introduce('n2'))
    assert.deepEqual(streams.map(codeOf).slice(0, 3), [status.RESOURCE_EXHAUSTED, 'OK', null])
    assert.equal(other.end, null)
  })

  it('are evicted if they are unidentified, and a new one is rejected if all are identified', () => {
    const { open } = setUp()
    const outsider = open()
    const nodes = Array.from({ length: peerLimits.streamsMax - 1 }, (_, i) => open().introduce(`n${i}`))
    const late = open().introduce('late')
    assert.deepEqual([codeOf(outsider), late.end], [status.RESOURCE_EXHAUSTED, null])
    assert.equal(codeOf(open()), status.RESOURCE_EXHAUSTED)
    nodes[0]!.emit('cancelled')
    assert.equal(open().introduce('again').end, null)
    assert.ok(nodes.every(({ end }) => end === null))
  })

  it('are charged for incomplete frames', () => {
    const { open, weights } = setUp()
    open().introduce('n2').emit('data', Buffer.alloc(0))
    assert.deepEqual(weights, [{ handedOver: 2, responded: 0 }])
  })
})

describe('peer requests', () => {
  it('are rejected when too many are pending', async () => {
    const { service, query } = setUp()
    const wait = deferred<string>()
    service.onRequest = () => wait.promise
    const requested = Array.from({ length: peerLimits.requestsMax }, query)
    const rejected = await query()
    assert.equal(rejected !== 'answered' && rejected.code, status.RESOURCE_EXHAUSTED)
    wait.resolve('{}')
    assert.ok((await Promise.all(requested)).every(each => each === 'answered'))
    assert.equal(await query(), 'answered')
  })

  it('are charged for their responses', async () => {
    const { service, query, weights } = setUp()
    service.onRequest = async () => 'x'.repeat(1_000)
    await query()
    assert.ok(weights[0]!.responded >= 1_000)
  })
})
