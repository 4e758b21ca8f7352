import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Fifo } from '../../../src/base/lib/fifo.ts'
import { FairShares, type Flow, shareLimits } from '../../../src/wire/shared/fair-shares.ts'
import { WorkClock } from '../../support/work-clock.ts'

interface Sender {
  readonly client: string
  readonly connections?: number
  /** The most requests that each connection would have in flight. */
  readonly depth: number
  readonly costMs: number
  /** The time that a request really takes. */
  readonly workMs?: number
  /** How often a request passes the queue, as a forwarded one does that waits for an earlier batch. */
  readonly passes?: number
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
function serve(senders: readonly Sender[], waitMs = 0, hasQuietPeers = false) {
  const clock = new WorkClock()
  const shares = new FairShares(clock, {
    waitMs: () => waitMs / 2,
    singleCallAtMs: () => Number.NEGATIVE_INFINITY,
    hasQuietPeers: () => hasQuietPeers,
  })
  const queue = new Fifo<{
    readonly connection: Connection
    readonly startMs: number
    readonly pass: number
  }>()
  const results = new Map(senders.map(sender => [sender, { share: 0, worstMs: 0 }]))
  const connections = senders.flatMap(sender =>
    Array.from(
      { length: sender.connections ?? 1 },
      (): Connection => ({ sender, flow: shares.open(() => sender.client), running: 0, dueMs: 0 }),
    ),
  )
  const send = (connection: Connection) => {
    const { sender, flow } = connection
    for (
      ;
      clock.now() >= connection.dueMs && connection.running < sender.depth && !flow.isFull;
      connection.running++
    ) {
      flow.started(sender.costMs)
      queue.push({ connection, startMs: clock.now(), pass: 1 })
    }
  }
  const pausing = connections.filter(({ sender }) => sender.pauseMs !== undefined)
  for (const connection of connections) send(connection)
  while (clock.now() < 5_000) {
    for (const connection of pausing) send(connection)
    if (queue.first === undefined || queue.first.startMs + waitMs > clock.now()) {
      clock.idle(0.1)
      continue
    }
    const { connection, startMs, pass } = queue.shift()!
    const { costMs, workMs = costMs, pauseMs = 0, passes = 1 } = connection.sender
    if (pass < passes) {
      queue.push({ connection, startMs, pass: pass + 1 })
      continue
    }
    clock.work(workMs)
    connection.flow.ended(costMs)
    connection.running--
    connection.dueMs = clock.now() + pauseMs
    send(connection)
    if (clock.now() < 4_000) continue
    const result = results.get(connection.sender)!
    result.share += workMs / 1_000
    result.worstMs = Math.max(result.worstMs, clock.now() - startMs)
  }
  return senders.map(sender => results.get(sender)!)
}

const deep: Sender = { client: 'loader', depth: 1_024, costMs: 0.1 }
const small: Sender = { client: 'shop', depth: 1, costMs: 0.1, pauseMs: 5 }

describe('fair shares', () => {
  it('let a bulk client that is alone send large batches', () => {
    const [bulk] = serve([deep])
    assert.ok(bulk!.share > 0.99 && bulk!.worstMs > 0.9 * shareLimits.aloneMs)
  })

  for (const client of ['shop', 'loader'])
    it(`keep the wait of a quiet connection of the ${client} short`, () => {
      const [bulk, quiet] = serve([deep, { ...small, client }])
      assert.ok(quiet!.worstMs < 1.2 * shareLimits.sharedMs, `it waited ${quiet!.worstMs} ms`)
      assert.ok(bulk!.share > 0.95)
    })

  it('keep little in flight for the quiet clients of another node', () => {
    const [bulk] = serve([deep], 0, true)
    assert.ok(bulk!.share > 0.95 && bulk!.worstMs < 1.2 * shareLimits.sharedMs)
  })

  it('correct an estimate that is too low', () => {
    const [, quiet] = serve([{ ...deep, workMs: 0.2 }, small])
    assert.ok(quiet!.worstMs < 1.2 * shareLimits.sharedMs, `it waited ${quiet!.worstMs} ms`)
  })

  it('give a pool of connections, a deep pipeline and costly requests the same time', () => {
    const pool = { client: 'pool', connections: 50, depth: 100, costMs: 0.1 }
    for (const { share } of serve([pool, deep, { client: 'sorter', depth: 300, costMs: 2 }]))
      assert.ok(share > 0.3, `a client got ${share} of the time`)
  })

  it('give a deep pipeline as much time as a pool, also beside a quiet connection', () => {
    const pool = { client: 'pool', connections: 50, depth: 100, costMs: 0.1 }
    const [wide, single] = serve([pool, deep, small])
    assert.ok(Math.min(wide!.share, single!.share) > 0.4, `they got ${wide!.share} and ${single!.share}`)
  })

  it('give as much time to a client whose requests stay in flight for longer', () => {
    const pool = { client: 'pool', connections: 50, depth: 100, costMs: 0.1 }
    const [wide, slow] = serve([pool, { ...deep, passes: 3 }, small])
    assert.ok(Math.min(wide!.share, slow!.share) > 0.4, `they got ${wide!.share} and ${slow!.share}`)
  })

  it('admit an occasional pipeline at once while the thread is idle', () => {
    const clock = new WorkClock()
    const shares = new FairShares(clock, {
      waitMs: () => 0,
      singleCallAtMs: () => clock.now(),
      hasQuietPeers: () => false,
    })
    const flow = shares.open(() => 'shop')
    for (let started = 0; started < 300; started++) {
      assert.equal(flow.isFull, false)
      flow.started(0.1)
    }
  })

  for (const isShared of [true, false])
    it(`admit little more than one window from a pool that starts ${isShared ? 'beside quiet clients' : 'alone'}`, () => {
      const shares = new FairShares(new WorkClock(), {
        waitMs: () => 0,
        singleCallAtMs: () => Number.NEGATIVE_INFINITY,
        hasQuietPeers: () => isShared,
      })
      // An earlier load was cheaper than its estimates.
      shares.scale = 0.4
      const connections = 50
      for (let i = 0; i < connections; i++)
        for (const flow = shares.open(() => 'pool'); !flow.isFull; ) flow.started(0.1)
      const { sharedMs, spareMs, aloneMs, quietMs } = shareLimits
      const windowMs = isShared ? sharedMs + spareMs : aloneMs
      assert.ok(
        shares.runningMs < windowMs + 2 * connections * quietMs,
        `${shares.runningMs} ms are in flight`,
      )
    })

  it('keep the thread busy behind a link with delay', () => {
    const [bulk, quiet] = serve([deep, small], 60)
    assert.ok(bulk!.share > 0.95)
    assert.ok(quiet!.worstMs < 60 + 2 * shareLimits.sharedMs)
  })
})
