import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { connectionLimits } from '../../../src/wire/shared/options.ts'
import { budgetLimits, RequestBudget, RequestSource, Share } from '../../../src/wire/shared/request-budget.ts'
import { ManualClock, settle } from '../../support/manual-clock.ts'

const mebibyte = 1024 * 1024
const bytesMax = 4 * mebibyte
const { reviewMs, smallBytes } = budgetLimits

function setUp() {
  const clock = new ManualClock()
  const budget = new RequestBudget({ ...connectionLimits, requestBytesMax: bytesMax }, clock, () => 1)
  const ready: string[] = []
  const closed: string[] = []
  const sourceOf = (name: string, share = new Share(() => closed.push(name))) => {
    const source = new RequestSource(budget, share)
    source.onReady = () => ready.push(name)
    return source
  }
  /** Returns a source whose request of this size is running. */
  const running = (bytes: number) => {
    const source = sourceOf('running')
    source.addRunning(bytes)
    return source
  }
  return { clock, ready, closed, sourceOf, running }
}

describe('the request budget', () => {
  it('is divided among the nodes of a cluster', () => {
    const of = (nodes: number) => new RequestBudget(connectionLimits, new ManualClock(), () => nodes).bytesMax
    assert.deepEqual([of(1), of(8), of(100)], [of(3), 16 * mebibyte, budgetLimits.nodeBytesMin])
  })

  it('serves connections in turn, and lets no request pass a larger one', async () => {
    const { ready, sourceOf, running } = setUp()
    const first = running(bytesMax)
    const share = new Share(assert.fail)
    for (const name of ['a1', 'a2']) assert.equal(sourceOf(name, share).mayRead(0, mebibyte), false)
    sourceOf('b').mayRead(0, 2 * mebibyte)
    sourceOf('c').mayRead(0, mebibyte / 16)
    first.addRunning(-2 * mebibyte)
    await settle()
    assert.deepEqual(ready, ['a1'])
    first.close()
    await settle()
    assert.deepEqual(ready, ['a1', 'b', 'c'])
  })

  it('reads requests that exceed it one at a time', async () => {
    const { ready, sourceOf } = setUp()
    const [a, b] = [sourceOf('a'), sourceOf('b')]
    assert.deepEqual([a.mayRead(0, 9 * mebibyte), b.mayRead(0, 9 * mebibyte)], [true, false])
    a.endRequest()
    a.addRunning(9 * mebibyte)
    await settle()
    assert.deepEqual(ready, [])
    a.close()
    await settle()
    assert.deepEqual(ready, ['b'])
  })

  it('does not count small requests, however many wait for something', () => {
    const { sourceOf, running } = setUp()
    for (let i = 0; i < 1_000; i++) running(smallBytes)
    assert.ok(sourceOf('a').mayRead(0, mebibyte))
  })

  it('admits a request that the running ones may be waiting for', async () => {
    const { clock, ready, sourceOf, running } = setUp()
    running(bytesMax)
    sourceOf('a').mayRead(0, mebibyte)
    await clock.pass(reviewMs)
    assert.deepEqual(ready, ['a'])
  })

  it('gives the reservation of a slow sender to the next, and serves it first when it resumes', async () => {
    const { clock, ready, closed, sourceOf } = setUp()
    const [slow, b, c] = [sourceOf('slow'), sourceOf('b'), sourceOf('c')]
    for (const source of [slow, b, c]) source.mayRead(0, bytesMax)
    assert.ok(slow.mayRead(1, bytesMax))
    await clock.pass(reviewMs)
    assert.deepEqual(ready, ['b'])
    assert.equal(slow.mayRead(mebibyte, bytesMax), false)
    b.close()
    await settle()
    assert.deepEqual([ready, closed], [['b', 'slow'], []])
  })

  it('lets a stopped request delay the others of its connection only briefly', async () => {
    const { clock, ready, sourceOf } = setUp()
    const share = new Share(assert.fail)
    for (const name of ['stopped', 'next']) sourceOf(name, share).mayRead(0, bytesMax / 2)
    await clock.pass(budgetLimits.shareKeptMs - reviewMs)
    assert.deepEqual(ready, [])
    await clock.pass(reviewMs)
    assert.deepEqual(ready, ['next'])
  })

  it('disconnects senders that have stopped only if they fill it and another waits', async () => {
    const { clock, ready, closed, sourceOf } = setUp()
    const stopped = sourceOf('stopped')
    stopped.mayRead(0, 2 * bytesMax)
    stopped.mayRead(bytesMax, 2 * bytesMax)
    await clock.pass(connectionLimits.stalledMsMax / 2)
    sourceOf('next').mayRead(0, mebibyte)
    await clock.pass(connectionLimits.stalledMsMax / 2 - reviewMs)
    assert.deepEqual([ready, closed], [[], []])
    await clock.pass(reviewMs)
    assert.deepEqual(closed, ['stopped'])
    stopped.close()
    await settle()
    assert.deepEqual(ready, ['next'])
  })

  it('completes every request within a bound, although their sizes are underestimated', async () => {
    const { clock, closed, sourceOf } = setUp()
    const random = new Prng(1)
    const sizeMax = 6 * mebibyte
    const senders = Array.from({ length: 40 }, (_, i) => ({
      source: sourceOf(String(i)),
      size: 1 + random.below(sizeMax),
      held: 0,
      isDone: false,
    }))
    let peak = 0
    for (let round = 0; senders.some(({ isDone }) => !isDone); round++) {
      assert.ok(round < 2_000, 'no deadlock')
      for (const each of senders) {
        const { source, size, held } = each
        if (each.isDone) continue
        if (held === size) {
          each.isDone = random.below(4) === 0
          if (each.isDone) source.close()
        } else if (source.mayRead(held, size / 4)) {
          each.held = Math.min(size, held + mebibyte / 4)
          if (each.held < size) continue
          source.endRequest()
          source.addRunning(size)
        }
      }
      peak = Math.max(
        peak,
        senders.reduce((sum, { held, isDone }) => sum + (isDone ? 0 : held), 0),
      )
      await clock.pass(10)
    }
    assert.deepEqual(closed, [])
    assert.ok(peak <= 3 * bytesMax + sizeMax, `${peak} bytes were held`)
  })
})
