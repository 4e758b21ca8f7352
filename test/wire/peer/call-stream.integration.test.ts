import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { describe, it, type TestContext } from 'node:test'
import { Server, ServerCredentials } from '@grpc/grpc-js'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { Packed } from '../../../src/base/gen/roundhouse/v1/peer.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { type Call, type CallResult, executeAt, plainCall } from '../../../src/cluster/node/ports.ts'
import { inFlightCallsMax, PackedWriter } from '../../../src/wire/peer/call-messages.ts'
import { CallStream, callStreamLimits } from '../../../src/wire/peer/call-stream.ts'
import { connectionLimits } from '../../../src/wire/peer/connection.ts'
import { GrpcPeers } from '../../../src/wire/peer/transport.ts'
import type { ConnectionLimits } from '../../../src/wire/shared/options.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { startServer, until } from '../grpc/harness.ts'

const resultOf = (text: string): CallResult => ({
  reply: { kind: 'value', value: fromUtf8(text) },
  revision: 1,
  lagMs: 0,
})

/** `call` returns the reply text or the error code. */
function dialed(t: TestContext, address: string) {
  const clock = new ManualClock()
  const identity = () => ({ clusterId: '', nodeId: 'n2', storeId: 's2' })
  const peers = new GrpcPeers({ identity, addressOf: () => null, clock, random: new Prng(1) })
  const added = t.mock.method(CallStream.prototype, 'add')
  t.after(() => peers.close())
  const send = (call: Call) => executeAt(peers, address, call)
  const call = (text: string, timeoutMs = 5_000) =>
    send(plainCall('ECHO', [fromUtf8(text)], timeoutMs)).then(
      ({ reply }) => (reply.kind === 'value' ? toUtf8(reply.value) : reply.kind),
      (error: RoundhouseError) => error.code,
    )
  const streams = () => new Set(added.mock.calls.map(each => each.this)).size
  return { clock, send, call, streams }
}

/** Opens a stream to a node that echoes calls and delays `slow` until `release`. */
async function opened(t: TestContext, limits: Partial<ConnectionLimits> = {}) {
  const node = await startServer(60_000, limits)
  const released = deferred<void>()
  let slow = 0
  node.service.onExecute = async ({ args }) => {
    const text = toUtf8(args[0]!)
    if (text === 'slow' && ++slow > 0) await released.promise
    return resultOf(text)
  }
  const created = dialed(t, node.address)
  t.after(() => node.close())
  assert.equal(await created.call('first'), 'first', 'a call waits for the stream to open')
  const held = (count: number) => until('slow calls have come', () => slow === count)
  return { ...created, node, held, release: () => released.resolve() }
}

describe('the stream of forwarded calls', () => {
  it('uses the messages of its contract', () => {
    const message = new PackedWriter()
    message.outcome(1, resultOf('x'.repeat(200)))
    const { bytes } = message
    assert.equal(Packed.decode(message.finish()).packed.length, bytes)
  })

  it('marks a call as forwarded, and returns an error with its code and leader', async t => {
    const { node, send } = await opened(t)
    const session = { id: new Uint8Array(16).fill(3), sequence: 2 ** 40, ackedBelow: 5 }
    const call = { ...plainCall('SET', [Uint8Array.of(255), new Uint8Array()], 700), session, shard: 9 }
    const error = new RoundhouseError('NOT_LEADER', { shard: 9, leader: 'n3', address: 'n3:1' })
    node.service.onExecute = () => Promise.reject(error)
    await assert.rejects(send(call), {
      code: 'NOT_LEADER',
      message: error.message,
      leaderAddress: 'n3:1',
    })
    const { trace: _, ...sent } = call
    assert.deepEqual(node.service.calls.at(-1), { ...sent, hops: 1, forward: false })
  })

  it('carries the calls of one turn in one message, whatever their shards', async t => {
    const { node, send } = await opened(t)
    const messages = t.mock.method(PackedWriter.prototype, 'finish')
    const shards = Array.from({ length: 16 }, (_, shard) => shard)
    await Promise.all(shards.map(shard => send({ ...plainCall('ECHO', [fromUtf8('a')], 5_000), shard })))
    assert.deepEqual(
      node.service.calls.slice(1).map(({ shard }) => shard),
      shards,
    )
    assert.equal(messages.mock.callCount(), 2, 'one request and one response')
  })

  it('runs no call at a node of another cluster', async t => {
    const { node } = await opened(t)
    const forwardFrom = (clusterId: string) => {
      const identity = () => ({ clusterId, nodeId: 'n2', storeId: 's2' })
      const peers = new GrpcPeers({
        identity,
        addressOf: () => null,
        clock: new ManualClock(),
        random: new Prng(1),
      })
      const call = plainCall('GET', [fromUtf8('k')], 60_000)
      return executeAt(peers, node.address, call).finally(() => peers.close())
    }
    const before = node.service.calls.length
    await assert.rejects(forwardFrom('another'), { code: 'UNREACHABLE', message: /wrong cluster/ })
    assert.equal(node.service.calls.length, before)
    await forwardFrom(node.service.status().clusterId)
    assert.equal(node.service.calls.length, before + 1)
  })

  it('reports an unknown outcome if the leader hits a bug, which the leader logs', async t => {
    const { node, call } = await opened(t)
    node.service.onExecute = () => Promise.reject(new TypeError('a bug'))
    assert.equal(await call('a'), 'OUTCOME_UNKNOWN')
    assert.equal(node.unexpected.length, 1)
  })

  it('completes thousands of concurrent calls and 8 MiB values past a slow call, and retains nothing', async t => {
    const { node, call, release } = await opened(t)
    const slow = call('slow')
    const texts = Array.from({ length: 2_500 }, (_, i) => (i < 3 ? `${i}`.repeat(8 * 2 ** 20) : `${i}`))
    const responses = await Promise.all(texts.map(text => call(text, 60_000)))
    assert.ok(responses.every((response, i) => response === texts[i]))
    release()
    assert.equal(await slow, 'slow')
    await until('all is let go', async () => (await node.counters()).calls_bytes! < 32 * 1024)
  })

  it('stays open beyond the limits of a client, and starts a call however many others wait', async t => {
    const { node, call, held, release } = await opened(t, {
      connectionBytesMax: 2 ** 20,
      allBytesMax: 2 ** 20,
    })
    const slow = Array.from({ length: 200 }, () => call('slow'))
    await held(slow.length)
    const large = 'x'.repeat(2 ** 19)
    const responses = await Promise.all(Array.from({ length: 3 }, () => call('small')))
    assert.deepEqual([...new Set(responses), await call(large)], ['small', large])
    release()
    assert.deepEqual(new Set(await Promise.all(slow)), new Set(['slow']))
    assert.deepEqual(node.rejections, [])
  })

  it('drops the large replies that exceed the hard limit of the node, and stays open', async t => {
    const mebibyte = 1024 * 1024
    const { node, call } = await opened(t, { allBytesMax: 4 * mebibyte, unreadBytesMax: mebibyte })
    const release = deferred<void>()
    const large = resultOf('x'.repeat(mebibyte))
    node.service.onExecute = ({ args }) =>
      release.promise.then(() => (args[0]!.length > 0 ? resultOf('small') : large))
    const outcomes = ['', '', '', '', '', 'small'].map(text => call(text))
    await until('all have started', () => node.service.calls.length > outcomes.length)
    release.resolve()
    assert.deepEqual(
      (await Promise.all(outcomes)).map(text => (text.length === mebibyte ? 'large' : text)),
      ['large', 'large', 'large', 'OUTCOME_UNKNOWN', 'OUTCOME_UNKNOWN', 'small'],
    )
    assert.equal((await call('')).length, mebibyte)
  })

  it('ends only the call whose deadline expires, and rejects one that was never sent', async t => {
    const { call, clock, held, release } = await opened(t)
    // Small responses let the node admit many calls at once.
    await Promise.all(Array.from({ length: 20 }, () => call('small')))
    const short = call('slow', 100)
    const long = Array.from({ length: inFlightCallsMax - 1 }, () => call('slow'))
    const unsent = call('slow', 100)
    await held(inFlightCallsMax)
    await clock.pass(200)
    assert.deepEqual([await short, await unsent], ['DEADLINE', 'NOT_READY'])
    release()
    assert.deepEqual(new Set(await Promise.all(long)), new Set(['slow']))
  })

  it('is replaced after a silence, but still waits for the calls that it has sent', async t => {
    const { call, clock, held, release, streams } = await opened(t)
    const slow = call('slow')
    await held(1)
    await clock.pass(connectionLimits.silentMsMax)
    assert.deepEqual([await call('next'), streams()], ['next', 2])
    release()
    assert.equal(await slow, 'slow')
  })

  it('passes the calls that it could not send to its successor', async t => {
    const { call, clock, held, release, streams } = await opened(t)
    await Promise.all(Array.from({ length: 20 }, () => call('small')))
    const slow = Array.from({ length: inFlightCallsMax }, () => call('slow'))
    const unsent = call('unsent')
    await held(inFlightCallsMax)
    await clock.pass(connectionLimits.silentMsMax)
    assert.deepEqual([await unsent, streams()], ['unsent', 2])
    release()
    assert.deepEqual(new Set(await Promise.all(slow)), new Set(['slow']))
  })

  it('lets a stopping node respond to the calls that it received, and then disconnects', async t => {
    const { node, call, clock, held, release } = await opened(t)
    const slow = call('slow')
    await held(1)
    const drained = node.server.drain(600_000)
    await until('calls are no longer sent', async () => (await call('next')) === 'UNREACHABLE')
    release()
    assert.equal(await slow, 'slow')
    await clock.pass(callStreamLimits.reviewMs)
    await drained
  })

  it('never resends a call when the connection breaks', async t => {
    const { node, call, held } = await opened(t)
    const slow = call('slow')
    await held(1)
    await node.server.close(0)
    assert.deepEqual([await slow, await call('next')], ['OUTCOME_UNKNOWN', 'UNREACHABLE'])
  })

  it('closes when it is idle and leaves no timer', async t => {
    const { clock, call, streams } = await opened(t)
    await clock.pass(callStreamLimits.idleMsMax)
    assert.equal(clock.pending, 1, 'only the sweep of the transport is left')
    assert.deepEqual([await call('later'), streams()], ['later', 2])
  })

  it('sends no call to a server that does not respond', async t => {
    const silent = createServer().listen(0, '127.0.0.1')
    t.after(() => void silent.close())
    await once(silent, 'listening')
    const { call, clock } = dialed(t, `127.0.0.1:${(silent.address() as AddressInfo).port}`)
    const [short, long] = [call('short', 100), call('long', 60_000)]
    await clock.pass(100)
    assert.equal(await short, 'UNREACHABLE')
    await clock.pass(connectionLimits.dialMsMax + connectionLimits.handshakeMsMax)
    assert.equal(await long, 'UNREACHABLE')
  })

  it('is dialed again only after a pause if the server has rejected it', async t => {
    const older = new Server()
    t.after(() => older.forceShutdown())
    const port = await new Promise(resolve =>
      older.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_, port) => resolve(port)),
    )
    const { call, clock, streams } = dialed(t, `127.0.0.1:${port}`)
    assert.deepEqual([await call('first'), await call('next'), streams()], ['UNREACHABLE', 'UNREACHABLE', 1])
    await clock.pass(connectionLimits.redialMs)
    assert.deepEqual([await call('later'), streams()], ['UNREACHABLE', 2])
  })
})
