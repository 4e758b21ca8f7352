/** Limits, teardown, start and stop are the same for every protocol on every port. */

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { describe, it } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { callBytes } from '../../../src/wire/shared/connections.ts'
import { openStartupPort } from '../../../src/wire/shared/startup.ts'
import { freePort } from '../../support/cluster-node.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { startServer, until } from '../grpc/harness.ts'
import { assertOutcome, endpoints, openSocket } from './endpoints.ts'
import { resultOf, startNode, type TestNode } from './node.ts'

const mebibyte = 1024 * 1024

/** Whether Linux runs a keep-alive timer on the server's side of this connection. */
function hasKeepAlive({ localPort, remotePort }: Socket): boolean {
  const hex = (port: number | undefined) => `:${port!.toString(16).toUpperCase().padStart(4, '0')}`
  return readFileSync('/proc/net/tcp', 'latin1')
    .split('\n')
    .map(line => line.trim().split(/\s+/))
    .some(
      ([, own, other, , , timer]) =>
        own?.endsWith(hex(remotePort)) && other?.endsWith(hex(localPort)) && timer?.startsWith('02'),
    )
}

/** Resolves when the node has started requests and two round trips pass without another one. */
async function settled({ service, counters }: TestNode): Promise<number> {
  await until('no further request starts', async () => {
    const before = service.calls.length
    await counters()
    await counters()
    return before > 0 && service.calls.length === before
  })
  return service.calls.length
}

it('the conformance suite has an endpoint for every protocol', async () => {
  const harness = await startServer()
  await harness.close()
  const covered = endpoints.map(({ port, alpn, protocol }) => (alpn === 'h2' ? 'http2' : (protocol ?? port)))
  assert.deepEqual(
    harness.server.protocols.filter(name => !covered.includes(name)),
    // The suite sends commands on keys, which this port lacks. test/wire/resp/sentinel checks its access control.
    ['redis-sentinel'],
  )
})

for (const endpoint of endpoints)
  describe(endpoint.name, () => {
    it('keeps an idle connection, with TCP keep-alive', async t => {
      const node = await startNode(t, endpoint, { handshakeMsMax: 500 })
      const used = await node.connect()
      assert.equal(await used.request(), 'ok')
      const unused = await node.socket()
      // This connection came last, so when it is closed the deadlines of the others have passed too.
      const slow = await openSocket({}, node.port)
      slow.resume().write('P')
      await until('the slow connection is closed', () => slow.closed)
      assert.equal(await used.request(), 'ok')
      if (existsSync('/proc/net/tcp')) await until('keep-alive is on', () => hasKeepAlive(used.socket))
      // HTTP clients expect a server to close connections that they have not used.
      if (endpoint.port !== 'http') assert.equal(await endpoint.client(unused).request(), 'ok')
    })

    if (endpoint.port !== 'loggerhead-read' && !endpoint.name.startsWith('HTTP'))
      for (const close of ['destroy', 'resetAndDestroy'] as const)
        it(`runs the queued writes of a client that leaves by ${close}, and frees its memory`, async t => {
          const node = await startNode(t, endpoint)
          const release = deferred<void>()
          node.service.onExecute = call => release.promise.then(() => resultOf(call))
          const client = await node.connect()
          for (let i = 0; i < 300; i++) void client.write(100)
          await settled(node)
          // Node.js cannot reset a socket that HTTP/2 has taken over.
          client.socket[endpoint.alpn === 'h2' ? 'destroy' : close]()
          await node.counters()
          release.resolve()
          await until('the connection is closed', async () => (await node.counters()).connections === 1)
          assert.equal(node.service.calls.length, 300)
          await until('its memory is freed', async () => (await node.counters()).calls_bytes! < 2 * callBytes)
        })

    // A Loggerhead client may end its input and still expect its lines to run.
    if (endpoint.port?.startsWith('loggerhead') !== true)
      it('drops a request whose client has left while the node was paused, and serves one whose client waits', async t => {
        const held: (() => void)[] = []
        const pauses = { isWaking: false, hold: (resume: () => void) => void held.push(resume), extend() {} }
        const node = await startNode(t, endpoint, {}, { pauses })
        const [leaving, waiting] = [await node.connect(), await node.connect()]
        for (const client of [leaving, waiting]) assert.equal(await client.request(), 'ok')
        const before = node.service.calls.length
        pauses.isWaking = true
        void leaving.request()
        await until('the request is held', () => held.length > 0)
        const heldBefore = held.length
        await new Promise(resolve => leaving.socket.once('close', resolve).destroy())
        const outcome = waiting.request()
        await until('the other request is held', () => held.length > heldBefore)
        // The node has read the end of the first connection by the time that it has served a new one.
        pauses.isWaking = false
        await node.counters()
        for (const resume of held) resume()
        assert.equal(await outcome, 'ok')
        assert.equal(await settled(node), before + 1)
      })

    it('bounds the memory of a client that does not read, serves others, and sends every response once it reads', async t => {
      const node = await startNode(t, endpoint, { connectionBytesMax: 48 * mebibyte })
      const value = Buffer.alloc(mebibyte / 4)
      node.service.onExecute = async call => resultOf(call, value)
      const client = await node.connect()
      client.setReading(false)
      const outcomes = Array.from({ length: 300 }, () => client.request())
      await settled(node)
      assert.equal(await (await node.connect()).request(), 'ok')
      client.setReading(true)
      assert.deepEqual(new Set(await Promise.all(outcomes)), new Set(['ok']))
      assert.equal((await node.counters()).connections_overflowed, 0)
    })

    // Together they send more than the hard limit. A Loggerhead line has at most 64 KiB.
    const [writes, bytes] = endpoint.port?.startsWith('loggerhead') ? [25, 60_000] : [2, 700_000]
    // The other ports of a protocol run the same code.
    const loads =
      endpoint.port === undefined || endpoint.port === 'loggerhead-write'
        ? ([
            [1, 100, 60_000],
            [4, writes, bytes],
          ] as const)
        : []
    for (const [senders, writes, bytes] of loads)
      it(`stops reading from ${senders} fast senders of ${bytes} bytes, serves a small request, and loses nothing`, async t => {
        const limits = { requestBytesMax: 64 * 1024, allBytesMax: 5 * mebibyte }
        const node = await startNode(t, endpoint, limits)
        const release = deferred<void>()
        let isHolding = true
        node.service.onExecute = async call => {
          if (isHolding) await release.promise
          return resultOf(call)
        }
        const clients = await Promise.all(Array.from({ length: senders }, () => node.connect()))
        const outcomes = clients.flatMap(client => Array.from({ length: writes }, () => client.write(bytes)))
        await settled(node)
        await until('a sender waits', async () => (await node.counters()).requests_delayed! > 0)
        assert.ok(node.service.calls.length < outcomes.length / 2)
        isHolding = false
        assert.equal(await (await node.connect()).request(), 'ok')
        release.resolve()
        assert.deepEqual(new Set(await Promise.all(outcomes)), new Set(['ok']))
        assert.deepEqual(node.rejections, [])
      })

    for (const state of ['isShortOfMemory', 'isFull'])
      it(`slows a client down while the node reports ${state}, and rejects nothing`, async t => {
        const node = await startNode(t, endpoint, {}, { [state]: () => true, clock: new ManualClock() })
        const release = deferred<void>()
        node.service.onExecute = call => release.promise.then(() => resultOf(call))
        const client = await node.connect()
        const outcomes = [client.request()]
        await until('the first request has started', () => node.service.calls.length === 1)
        for (let i = 0; i < 50; i++) outcomes.push(client.request())
        assert.equal(await settled(node), 1)
        release.resolve()
        assert.deepEqual(new Set(await Promise.all(outcomes)), new Set(['ok']))
      })

    // What has arrived of the first request either leaves space for the second, which then needs no timer, or it does not.
    const stops = [
      [640 * 1024, 100_000, { clock: new ManualClock() }],
      [256 * 1024, 700_000, {}],
    ] as const
    for (const [requestBytesMax, bytes, options] of endpoint.port === undefined && endpoint.alpn !== 'h2'
      ? stops
      : [])
      it(`serves a request of ${bytes} bytes while another client has stopped in the middle of one, and then that one`, async t => {
        const node = await startNode(t, endpoint, { requestBytesMax }, options)
        const slow = await node.connect()
        const rest: Buffer[] = []
        const { socket } = slow
        const write = t.mock.method(
          socket,
          'write',
          (part: string | Buffer) => rest.push(Buffer.from(part)) > 0,
        )
        const outcome = slow.write(700_000)
        await until('the request is encoded', () => rest.length > 0)
        write.mock.restore()
        const request = Buffer.concat(rest)
        socket.write(request.subarray(0, 200_000))
        await until('its start has arrived', async () => (await node.counters()).calls_bytes! > 200_000)
        assert.equal(await (await node.connect()).write(bytes), 'ok')
        socket.write(request.subarray(200_000))
        assert.equal(await outcome, 'ok')
      })

    it('rejects an oversized request with an error and runs nothing of it', async t => {
      const node = await startNode(t, endpoint)
      assert.equal(await (await node.connect()).oversized(), 'too-large')
      assert.equal(node.service.calls.length, 0)
      assert.equal(await (await node.connect()).request(), 'ok')
    })

    it('rejects clients beyond the connection limit, and still serves probes, administration and nodes', async t => {
      const node = await startNode(t, endpoint, { connectionsMax: 32 })
      const first = await node.connect()
      assert.equal(await first.request(), 'ok')
      const leaked: Socket[] = []
      for (let i = 0; i < 50; i++) leaked.push(await node.socket())
      assertOutcome(endpoint, await (await node.connect()).request(), 'overloaded')
      assert.equal(
        (await fetch(`http://${node.address}/livez`, { headers: { connection: 'close' } })).status,
        200,
      )
      assert.ok((await node.counters()).connections_refused! > 0)
      const heartbeat = () =>
        new Promise(resolve =>
          node.client.heartbeat(
            { clusterId: '', self: undefined, peers: [], wallMs: 0n, clusterMs: 0n },
            error => resolve(error?.code),
          ),
        )
      assert.equal(await heartbeat(), undefined)
      assert.equal(await first.request(), 'ok')
      for (const socket of leaked) socket.destroy()
      await until('a client is served again', async () => (await (await node.connect()).request()) === 'ok')
    })

    // The other ports stay closed until the node has opened its data.
    if (endpoint.port === undefined)
      it('sends clients elsewhere while the node starts', async t => {
        const port = await freePort()
        const close = openStartupPort({
          host: '127.0.0.1',
          port,
          clock: systemClock,
          certificates: null,
          afterMs: 0,
        })
        t.after(close)
        let socket: Socket | null = null
        await until('the port is open', async () => {
          socket = await openSocket(endpoint, port).catch(() => null)
          return socket !== null
        })
        assertOutcome(endpoint, await endpoint.client(socket!).request(), 'unavailable')
      })

    it('finishes the request in flight when the node stops, then closes and accepts no connection', async t => {
      const node = await startNode(t, endpoint)
      const release = deferred<void>()
      node.service.onExecute = call => release.promise.then(() => resultOf(call))
      const client = await node.connect()
      const outcome = client.request()
      await until('the request has started', () => node.service.calls.length === 1)
      const drained = node.server.drain(30_000)
      await assert.rejects(node.socket(), { code: 'ECONNREFUSED' })
      release.resolve()
      assert.equal(await outcome, 'ok')
      await until('the connection is closed', () => client.socket.destroyed)
      await drained
    })
  })
