import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Fifo } from '../../../src/base/lib/fifo.ts'
import { turnBudgetOf, turnLimits } from '../../../src/base/lib/turn-budget.ts'
import { FairShares, type Flow, shareLimits } from '../../../src/wire/shared/fair-shares.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { WorkClock } from '../../support/work-clock.ts'

interface Sender {
  readonly client: string
  readonly connections?: number
  /** The most requests that each connection would have in flight. */
  readonly depth: number
  readonly costMs: number
  /** The time from a response to the next request. */
  readonly pauseMs?: number
}

interface Connection {
  readonly sender: Sender
  readonly flow: Flow
  running: number
  dueMs: number
}

/** One thread serves requests in order of arrival, after each has waited `waitMs` for the network. Measures the last of five seconds. */
async function serve(senders: readonly Sender[], waitMs = 0, hasQuietPeers = false) {
  const clock = new WorkClock()
  const shares = new FairShares(clock, {
    waitMs: () => waitMs / 2,
    hasQuietPeers: () => hasQuietPeers,
  })
  const queue = new Fifo<{ readonly connection: Connection; readonly startMs: number }>()
  const results = new Map(senders.map(sender => [sender, { share: 0, worstMs: 0 }]))
  const connections = senders.flatMap(sender =>
    Array.from({ length: sender.connections ?? 1 }, () => {
      const flow = shares.open(
        () => sender.client,
        () => send(connection),
      )
      const connection: Connection = { sender, flow, running: 0, dueMs: 0 }
      return connection
    }),
  )
  const send = (connection: Connection) => {
    const { sender, flow } = connection
    const { depth, costMs } = sender
    for (; clock.now() >= connection.dueMs && connection.running < depth; connection.running++) {
      if (flow.isFull(costMs, (depth - connection.running - 1) * costMs)) return
      flow.started(costMs)
      queue.push({ connection, startMs: clock.now() })
    }
  }
  const pausing = connections.filter(({ sender }) => sender.pauseMs !== undefined)
  for (const connection of connections) send(connection)
  for (let turnMs = 0; clock.now() < 5_000; ) {
    if (clock.now() - turnMs >= 2) {
      turnMs = clock.now()
      await clock.runTurns()
    }
    for (const connection of pausing) send(connection)
    if (queue.first === undefined || queue.first.startMs + waitMs > clock.now()) {
      clock.idle(0.1)
      continue
    }
    const { connection, startMs } = queue.shift()!
    const { costMs, pauseMs = 0 } = connection.sender
    clock.work(costMs)
    connection.flow.ended(costMs)
    connection.running--
    connection.dueMs = clock.now() + pauseMs
    send(connection)
    if (clock.now() < 4_000) continue
    const result = results.get(connection.sender)!
    result.share += costMs / 1_000
    result.worstMs = Math.max(result.worstMs, clock.now() - startMs)
  }
  return senders.map(sender => results.get(sender)!)
}

const deep: Sender = { client: 'loader', depth: 1_024, costMs: 0.1 }
const small: Sender = { client: 'shop', depth: 1, costMs: 0.1, pauseMs: 5, connections: 3 }

const pool: Sender = { client: 'pool', connections: 50, depth: 100, costMs: 0.1 }

const open = (shares: FairShares, client: string, onTurn = () => {}) => shares.open(() => client, onTurn)

/** Starts as much of a long pipeline as the flow admits, and returns the number of requests. */
function fill(flow: Flow): number {
  let count = 0
  for (; !flow.isFull(0.1, 100); count++) flow.started(0.1)
  return count
}

describe('fair shares', () => {
  it('let a bulk client that is alone send large batches', async () => {
    const [bulk] = await serve([deep])
    assert.ok(bulk!.share > 0.99 && bulk!.worstMs > 0.9 * shareLimits.windowMsMax)
  })

  for (const client of ['shop', 'loader'])
    it(`keep the wait of a quiet connection of the ${client} short`, async () => {
      const [bulk, quiet] = await serve([deep, { ...small, client }])
      assert.ok(quiet!.worstMs < 1.2 * shareLimits.windowMsMin, `it waited ${quiet!.worstMs} ms`)
      assert.ok(bulk!.share > 0.95)
    })

  it('keep little in flight for the quiet clients of another node', async () => {
    const [bulk] = await serve([deep], 0, true)
    assert.ok(bulk!.share > 0.95 && bulk!.worstMs < 1.2 * shareLimits.windowMsMin)
  })

  for (const hasQuietPeers of [true, false])
    it(`make turns ${hasQuietPeers ? 'short beside quiet clients' : 'long for a bulk client that is alone'}`, () => {
      const clock = new WorkClock()
      fill(open(new FairShares(clock, { waitMs: () => 0, hasQuietPeers: () => hasQuietPeers }), 'loader'))
      const quotaMs = () => Math.round(turnBudgetOf(clock).take('shards') - clock.now())
      assert.equal(quotaMs(), hasQuietPeers ? turnLimits.ms : turnLimits.relaxedMs)
      clock.idle(shareLimits.periodMs)
      assert.equal(quotaMs(), turnLimits.ms)
    })

  for (const [pauseMs, windowMs] of [
    [1_000, 85],
    [100, 30],
    [10, 11],
  ] as const)
    it(`leave about ${windowMs} ms to a bulk client beside a call every ${pauseMs} ms`, async () => {
      const [bulk] = await serve([deep, { client: 'shop', depth: 1, costMs: 0.1, pauseMs }])
      assert.ok(Math.abs(bulk!.worstMs / windowMs - 1) < 0.2, `it had ${bulk!.worstMs} ms in flight`)
    })

  it('stay small for a client that waits for each reply, although its calls are delayed', async () => {
    const clock = new ManualClock()
    const shares = new FairShares(clock)
    const flow = open(shares, 'shop')
    for (let i = 0; i < 20; i++) {
      flow.started(0.1)
      await clock.pass(150)
      flow.ended(0.1)
      await clock.pass(5)
    }
    assert.ok(0.1 * fill(open(shares, 'loader')) < 2 * shareLimits.windowMsMin)
  })

  it('report how long a request was next in line, and add up those waits', async () => {
    const clock = new ManualClock()
    const shares = new FairShares(clock)
    const flow = open(shares, 'loader')
    const count = fill(flow)
    await clock.pass(40)
    flow.forget(0.1 * count, count)
    assert.equal(flow.isFull(0.1, 100), false)
    await clock.pass(500)
    assert.deepEqual([flow.started(0.1), flow.started(0.1), shares.waitedMs], [40, 0, 40])
  })

  it('give a pool of connections, a deep pipeline and costly requests the same time', async () => {
    for (const { share } of await serve([pool, deep, { client: 'sorter', depth: 300, costMs: 2 }]))
      assert.ok(share > 0.3, `a client got ${share} of the time`)
  })

  it('give a deep pipeline as much time as a pool, also beside a quiet connection', async () => {
    const [wide, single] = await serve([pool, deep, small])
    assert.ok(Math.min(wide!.share, single!.share) > 0.4, `they got ${wide!.share} and ${single!.share}`)
  })

  for (const isShared of [true, false])
    it(`admit one window from a pool that starts ${isShared ? 'beside quiet clients' : 'alone'}`, () => {
      const shares = new FairShares(new WorkClock(), {
        waitMs: () => 0,
        hasQuietPeers: () => isShared,
      })
      let runningMs = 0
      for (let i = 0; i < 50; i++) runningMs += 0.1 * fill(open(shares, 'pool'))
      const windowMs = isShared ? shareLimits.windowMsMin : shareLimits.windowMsMax
      assert.ok(runningMs < windowMs + 1, `${runningMs} ms are in flight`)
    })

  for (const client of ['shop', 'pool'])
    it(`keep the wait of a quiet connection of the ${client} as short beside a pool`, async () => {
      const [bulk, quiet] = await serve([pool, { ...small, client }])
      assert.ok(quiet!.worstMs < 1.2 * shareLimits.windowMsMin, `it waited ${quiet!.worstMs} ms`)
      assert.ok(bulk!.share > 0.95)
    })

  it('give the connections of one client equal time', async () => {
    const [single, others] = await serve([{ ...deep, client: 'pool' }, { ...pool, connections: 3 }, small])
    assert.ok(single!.share > 0.2 && others!.share > 0.7, `they got ${single!.share} and ${others!.share}`)
  })

  for (const client of ['shop', 'sorter'])
    it(`keep the wait of a quiet connection of the ${client} short beside many heavy single calls`, async () => {
      const sorter = { client: 'sorter', connections: 50, depth: 1, costMs: 2 }
      const [heavy, quiet] = await serve([sorter, { ...small, client }])
      assert.ok(quiet!.worstMs < 2 * shareLimits.windowMsMin, `it waited ${quiet!.worstMs} ms`)
      assert.ok(heavy!.share > 0.95)
    })

  it('let an occasional heavy call pass the heavy calls of its own client', async () => {
    const sorter = { client: 'shop', connections: 50, depth: 1, costMs: 2 }
    const [, occasional] = await serve([sorter, { ...sorter, connections: 1, pauseMs: 200 }, small])
    // A turn after each of the other connections would leave it a third less.
    assert.ok(occasional!.share > 0.0075, `it got ${occasional!.share} of the time`)
  })

  it('keep taking turns while a call that exceeds the window runs for long', async () => {
    const clock = new ManualClock()
    const shares = new FairShares(clock)
    const [first, second] = [open(shares, 'uploader'), open(shares, 'uploader')]
    const costMs = 2 * shareLimits.windowMsMax
    assert.equal(first.isFull(costMs), false)
    first.started(costMs)
    assert.ok(second.isFull(costMs))
    await clock.pass(4 * costMs)
    assert.ok(second.isFull(costMs))
    await clock.pass(3 * shareLimits.heavyStallMsMax)
    assert.equal(second.isFull(costMs), false)
  })

  it('start the first heavy call of a connection at once beside the pipelines of its client', () => {
    const shares = new FairShares(new ManualClock())
    for (let i = 0; i < 3; i++) fill(open(shares, 'proxy'))
    assert.equal(open(shares, 'proxy').isFull(2), false)
  })

  it('count connections that each make one heavy call as quiet', () => {
    const shares = new FairShares(new ManualClock())
    for (let i = 0; i < shareLimits.gossipedRate; i++) {
      const flow = open(shares, 'shop')
      assert.equal(flow.isFull(2), false)
      flow.started(2)
      flow.ended(2)
    }
    assert.ok(shares.hasQuietClients)
  })

  for (const isPause of [true, false])
    it(`count heavy calls as ${isPause ? 'quiet if their client pauses' : 'busy if the node takes long to reach each'}`, async () => {
      const clock = new ManualClock()
      const shares = new FairShares(clock)
      const flow = open(shares, 'shop')
      for (let i = 0; i < 100; i++) {
        if (!isPause) flow.noteInput()
        await clock.pass(10)
        if (isPause) flow.noteInput()
        assert.equal(flow.isFull(2), false)
        flow.started(2)
        await clock.pass(5)
        flow.ended(2)
      }
      assert.equal(shares.hasQuietClients, isPause)
    })

  it('do not take a pipeline for a quiet connection after a slow round', async () => {
    const clock = new ManualClock()
    const shares = new FairShares(clock)
    const flow = open(shares, 'loader')
    assert.equal(flow.isFull(1, shareLimits.longMs), false)
    flow.started(1)
    await clock.pass(4 * shareLimits.periodMs)
    flow.ended(1)
    for (let i = 0; i < 2 * shareLimits.gossipedRate; i++) flow.noteQuiet()
    assert.equal(shares.hasQuietClients, false)
  })

  it('let a short pipeline pass the busy connections of its own client', async () => {
    const [, occasional] = await serve([
      pool,
      { client: 'pool', depth: 10, costMs: 0.1, pauseMs: 100 },
      small,
    ])
    // A turn after each of the other connections would leave it about a third of this.
    assert.ok(occasional!.share > 0.007, `it got ${occasional!.share} of the time`)
  })

  it('serve waiting connections in order of arrival, however many new ones follow', async () => {
    const clock = new ManualClock()
    const shares = new FairShares(clock)
    let holder = open(shares, 'shop')
    let count = fill(holder)
    const served: number[] = []
    const arrive = (number: number) => {
      const flow: Flow = open(shares, 'shop', () => {
        served.push(number)
        holder = flow
        count = fill(flow)
      })
      assert.equal(fill(flow), 0)
    }
    for (let i = 0; i < 10; i += 2) {
      arrive(i)
      arrive(i + 1)
      for (; count > 0; count--) holder.ended(0.1)
      await clock.pass(1)
    }
    // A connection that has had its turn queues again, behind those that have arrived by then.
    assert.deepEqual(served, [0, 1, 0, 2, 3])
  })

  it('hold up no connection behind requests of its client that never end, and take turns again after them', async () => {
    const clock = new ManualClock()
    const shares = new FairShares(clock)
    const stuck = open(shares, 'shop')
    const admitted = fill(stuck)
    const counts = Array.from({ length: 50 }, () => 0)
    for (const i of counts.keys()) {
      const flow: Flow = open(shares, 'shop', () => {
        counts[i]! += fill(flow)
      })
      assert.equal(fill(flow), 0)
    }
    await clock.pass(2 * shares.stallMs + 1)
    assert.ok(
      counts.every(count => count > 0 && count <= admitted / counts.length + 1),
      `${counts}`,
    )
    for (let i = 0; i < admitted; i++) stuck.ended(0.1)
    assert.ok(fill(stuck) >= admitted - 1)
    assert.equal(fill(open(shares, 'shop')), 0)
  })

  it('keep the thread busy behind a link with delay', async () => {
    const [bulk, quiet] = await serve([deep, { ...small, connections: 15 }], 60)
    assert.ok(bulk!.share > 0.95)
    assert.ok(quiet!.worstMs < 60 + 2 * shareLimits.windowMsMin)
  })
})
