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
    first.addRunning(-mebibyte)
    await settle()
    assert.deepEqual(ready, ['a1'])
    first.close()
    await settle()
    assert.deepEqual(ready, ['a1', 'b', 'c', 'a2'])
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

  it('reads one upload to its end if incomplete ones fill it', async () => {
    const { ready, sourceOf } = setUp()
    const [a, b, c] = [sourceOf('a'), sourceOf('b'), sourceOf('c')]
    for (const source of [a, b]) assert.ok(source.mayRead(bytesMax / 2, 0))
    assert.ok(a.mayRead(bytesMax / 2, mebibyte))
    assert.deepEqual([c.mayRead(0, mebibyte), b.mayRead(bytesMax / 2, mebibyte)], [false, false])
    assert.ok(a.mayRead(3 * bytesMax, mebibyte))
    a.close()
    await settle()
    assert.deepEqual(ready, ['b', 'c'])
  })

  it('lets no number of slow senders delay a fast one, until they have sent as much as it holds', async () => {
    const { clock, sourceOf } = setUp()
    const slow = Array.from({ length: 20 }, (_, i) => sourceOf(String(i)))
    const large = sourceOf('large')
    for (let step = 1; step <= 20; step++) {
      for (const source of slow) assert.ok(source.mayRead(step * 10_000, 10_000))
      assert.ok(large.mayRead(step * step * 100_000, 10_000))
      const fast = sourceOf('fast')
      assert.ok(fast.mayRead(0, mebibyte))
      fast.close()
      await clock.pass(100)
    }
  })

  it('lets the largest of the slow uploads finish first if they fill their pool', async () => {
    const { clock, ready, sourceOf } = setUp()
    const [a, b] = [sourceOf('a'), sourceOf('b')]
    for (const source of [a, b]) source.mayRead(mebibyte, 0)
    await clock.pass(reviewMs)
    assert.ok(b.mayRead(mebibyte, 0))
    assert.deepEqual([a.mayRead(2 * bytesMax, 0), b.mayRead(bytesMax + 1, 0)], [true, false])
    assert.ok(sourceOf('fast').mayRead(0, mebibyte))
    assert.ok(a.mayRead(3 * bytesMax, 0))
    a.close()
    await settle()
    assert.deepEqual(ready, ['b'])
  })

  it('lets requests that do not fit together expand one after the other', async () => {
    const { running } = setUp()
    const sources = [running(mebibyte), running(mebibyte), running(mebibyte)]
    const expanded: number[] = []
    const all = sources.map((source, i) => source.expand(bytesMax).then(() => expanded.push(i)))
    for (const [i, source] of sources.entries()) {
      await settle()
      assert.equal(expanded.length, i + 1)
      source.close()
    }
    await Promise.all(all)
  })

  it('lets a stopped request delay the others of its connection only briefly', async () => {
    const { clock, ready, sourceOf } = setUp()
    const share = new Share(assert.fail)
    for (const name of ['stopped', 'next']) sourceOf(name, share).mayRead(0, bytesMax)
    await clock.pass(budgetLimits.shareKeptMs - reviewMs)
    assert.deepEqual(ready, [])
    await clock.pass(reviewMs)
    assert.deepEqual(ready, ['next'])
  })

  it('disconnects senders that have stopped only if they fill it and another waits', async () => {
    const { clock, ready, closed, sourceOf } = setUp()
    const [stopped, next] = [sourceOf('stopped'), sourceOf('next')]
    for (const source of [stopped, next]) source.mayRead(mebibyte, 0)
    stopped.mayRead(2 * bytesMax, 0)
    await clock.pass(connectionLimits.stalledMsMax / 2)
    stopped.mayRead(2 * bytesMax + 1, 0)
    next.mayRead(mebibyte, 0)
    assert.equal(next.mayRead(bytesMax + 1, 0), false)
    await clock.pass(connectionLimits.stalledMsMax / 2 - reviewMs)
    assert.deepEqual([ready, closed], [[], []])
    await clock.pass(reviewMs)
    assert.deepEqual(closed, ['stopped'])
    stopped.close()
    await settle()
    assert.deepEqual(ready, ['next'])
  })

  it('completes every request within a bound of memory, whatever the speeds of their senders', async () => {
    const { clock, closed, sourceOf } = setUp()
    const random = new Prng(1)
    const sizeMax = 6 * mebibyte
    const senders = Array.from({ length: 40 }, (_, i) => ({
      source: sourceOf(String(i)),
      size: 1 + random.below(sizeMax),
      step: mebibyte >> (2 + 2 * random.below(3)),
      held: 0,
      isDone: false,
    }))
    let peak = 0
    for (let round = 0; senders.some(({ isDone }) => !isDone); round++) {
      assert.ok(round < 10_000, 'no deadlock')
      for (const each of senders) {
        const { source, size, step, held } = each
        if (each.isDone) continue
        if (held === size) {
          each.isDone = random.below(4) === 0
          if (each.isDone) source.close()
        } else if (source.mayRead(held, step)) {
          each.held = Math.min(size, held + step)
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
