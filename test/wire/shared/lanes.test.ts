/** The shares of unary gRPC calls and HTTP requests, which both start through `CallMemory.takeShare`. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { describe, it, type TestContext } from 'node:test'
import { prices, requestUs } from '../../../src/base/lib/prices.ts'
import { RejectionReporter } from '../../../src/base/net/rejections.ts'
import { type CallMemory, type Connection, Connections } from '../../../src/wire/shared/connections.ts'
import { shareLimits } from '../../../src/wire/shared/fair-shares.ts'
import { laneLimits } from '../../../src/wire/shared/lanes.ts'
import { Listener } from '../../../src/wire/shared/listener.ts'
import { connectionLimits } from '../../../src/wire/shared/options.ts'
import { ManualClock, settle } from '../../support/manual-clock.ts'
import { openCredentials } from '../unauthenticated.ts'

const timeoutMs = 5_000
const callMs = (prices.unaryCall + requestUs(0)) / 1_000
const windowCalls = Math.ceil(shareLimits.windowMsMin / callMs)

async function setUp(t: TestContext) {
  const clock = new ManualClock()
  const connections = new Connections(connectionLimits, clock, new RejectionReporter(clock, () => {}))
  const listener = new Listener(connections, () => openCredentials(), clock, null)
  let onOpen = (_: Connection) => {}
  const accept = (connection: Connection) => {
    onOpen(connection)
    return { drain() {}, forceClose: () => connection.socket.destroy() }
  }
  const port = await listener.listen('127.0.0.1', 0, [
    { name: 'test', alpn: [], recognizes: () => true, accept },
  ])
  t.after(() => listener.close())

  const open = async () => {
    const opened = new Promise<Connection>(resolve => {
      onOpen = resolve
    })
    const socket = connect(port, '127.0.0.1').on('error', () => {})
    t.after(() => socket.destroy())
    await once(socket, 'connect')
    socket.write('x')
    const connection = await opened
    const running: CallMemory[] = []
    const started: number[] = []
    const dropped: number[] = []
    const send = (count: number, kind = 'SET') =>
      Array.from({ length: count }, (_, number) => {
        const call = connection.startCall()
        const start = () => {
          running.push(call)
          started.push(number)
        }
        call.admit(
          timeoutMs,
          () => call.takeShare(kind, start, () => dropped.push(number)),
          error => assert.fail(error),
        )
        return call
      })
    /** Ends the running calls, each of which has taken the node this time. */
    const finish = async (us = 30) => {
      for (const call of running.splice(0)) {
        call.costs!.note(us)
        call.responded(10)
        call.close()
      }
      await clock.pass(1)
      await settle()
    }
    return { running, started, dropped, send, finish }
  }
  const [quiet, bulk] = [await open(), await open()]
  // The responses of a new connection are expected to be large, which would also limit its calls.
  for (const each of [bulk, quiet])
    for (let i = 0; i < 20; i++) {
      each.send(1)
      await each.finish()
    }
  bulk.started.length = 0
  connections.shares.noteQuietCalls(1_000, clock.now())
  return { clock, connections, quiet, bulk }
}

describe('concurrent unary calls', () => {
  it('start a window at a time and in order, while a single call starts at once', async t => {
    const { quiet, bulk } = await setUp(t)
    bulk.send(900)
    while (bulk.started.length < 900) {
      assert.ok(bulk.running.length <= windowCalls + 5)
      assert.ok(bulk.running.length > 0)
      quiet.send(1)
      assert.equal(quiet.running.length, 1)
      await quiet.finish()
      await bulk.finish()
    }
    assert.deepEqual(bulk.started, [...Array(900).keys()])
  })

  it('start a few at a time once they have turned out to be slow', async t => {
    const { bulk } = await setUp(t)
    bulk.send(1)
    await bulk.finish(5_000)
    bulk.send(100)
    assert.ok(bulk.running.length <= shareLimits.windowMsMin / 5 + 1, `${bulk.running.length} are running`)
  })

  it('do not wait long for earlier calls that wait for something else', async t => {
    const { clock, connections, bulk } = await setUp(t)
    bulk.send(900)
    assert.ok(bulk.started.length < 900)
    await clock.pass(connections.shares.stallMs + 2 * laneLimits.cohortMs)
    assert.equal(bulk.started.length, 900)
  })

  it('count no longer once their callers have left', async t => {
    const { bulk } = await setUp(t)
    for (const call of bulk.send(900).reverse()) call.close()
    const { length } = bulk.started
    assert.equal(length + bulk.dropped.length, 900)
    bulk.send(900)
    assert.equal(bulk.started.length, 2 * length)
  })

  it('each report their own wait', async t => {
    const { clock, connections, bulk } = await setUp(t)
    const calls = bulk.send(2 * windowCalls)
    const waiting = calls.length - bulk.started.length
    await clock.pass(5)
    await bulk.finish()
    assert.ok(calls.at(-1)!.costs!.takeShareWaitMs() >= 5)
    assert.ok(connections.shares.waitedMs >= 5 * waiting)
  })

  it('stay limited while they are slow because the thread is busy', async t => {
    const { clock, connections, bulk } = await setUp(t)
    Object.assign(clock, { idleMs: () => 0 })
    bulk.send(900)
    await clock.pass(connections.shares.stallMs + 2 * laneLimits.cohortMs)
    assert.ok(bulk.started.length < 600, `${bulk.started.length} have started`)
  })

  it('do not hold up a call of another kind on their connection', async t => {
    const { bulk } = await setUp(t)
    bulk.send(900)
    const { length } = bulk.running
    bulk.send(3, 'GET')
    assert.deepEqual([bulk.running.length - length, length < 900], [3, true])
  })

  it('cannot evade their share with many kinds', async t => {
    const { bulk } = await setUp(t)
    for (let i = 0; i < 900; i++) bulk.send(1, `kind ${i}`)
    assert.ok(bulk.running.length < 400, `${bulk.running.length} are running`)
  })
})
