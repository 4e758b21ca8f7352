import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Pausable } from '../../../src/base/lib/pausable.ts'
import { TurnBudget, turnLimits } from '../../../src/base/lib/turn-budget.ts'
import { WorkClock } from '../../support/work-clock.ts'

function* work(clock: WorkClock, increments: number): Pausable<number> {
  for (let done = 1; ; done++) {
    clock.work(1)
    if (done === increments) return done
    yield
  }
}

function setUp() {
  const clock = new WorkClock()
  return { clock, budget: new TurnBudget(clock) }
}

describe('the budget of a turn', () => {
  it('runs short work at once, without a promise', () => {
    const { clock, budget } = setUp()
    assert.equal(budget.run('a reply', work(clock, 3)), 3)
  })

  it('gives any number of long tasks one quota together', async () => {
    const { clock, budget } = setUp()
    const results = Array.from({ length: 5 }, () => budget.run('a reply', work(clock, 100)))
    const turns = await clock.runTurns()
    assert.deepEqual(await Promise.all(results), [100, 100, 100, 100, 100])
    assert.equal(Math.max(...turns), turnLimits.ms)
  })

  it('lets a short task pass long ones', async () => {
    const { clock, budget } = setUp()
    for (let i = 0; i < 3; i++) void budget.run('a long reply', work(clock, 1_000))
    const startMs = clock.now()
    const tookMs = Promise.resolve(budget.run('a reply', work(clock, 3))).then(() => clock.now() - startMs)
    await clock.runTurns()
    assert.ok((await tookMs) <= 12)
  })

  it('counts the code that follows a pause', async () => {
    const { clock, budget } = setUp()
    const running = (async () => {
      for (let i = 0; i < 3 * turnLimits.ms + 1; i++) {
        await budget.pause('a transaction')
        clock.work(1)
      }
    })()
    assert.deepEqual(await clock.runTurns(), [turnLimits.ms, turnLimits.ms, turnLimits.ms, 1])
    await running
  })

  it('shares a turn by weight among the kinds of work that wait', async () => {
    const { clock, budget } = setUp()
    void budget.run('a reply', work(clock, 500))
    const sharesMs: number[] = []
    const shards = () => {
      sharesMs.push(budget.take('shards') - clock.now())
      clock.work(sharesMs.at(-1)!)
      budget.setWaiting('shards', sharesMs.length < 6)
      if (sharesMs.length < 6) clock.immediately(shards)
    }
    clock.immediately(shards)
    const turns = await clock.runTurns()
    // The first two turns start before both kinds are known to wait.
    assert.deepEqual(sharesMs.slice(3), Array(3).fill(turnLimits.ms / 2))
    assert.equal(Math.round(Math.max(...turns.slice(3))), turnLimits.ms)
  })

  it('gives the shards as much time as input takes in overlong turns, but not after a single pause', () => {
    const { clock, budget } = setUp()
    const sharesMs = [1, 100, 1, 24, 24, 24, 100, 100, 1].map(inputMs => {
      clock.work(inputMs)
      const shareMs = budget.take('shards') - clock.now()
      clock.work(shareMs)
      budget.setWaiting('shards', true)
      return Math.round(shareMs)
    })
    const { ms, owedMsMax } = turnLimits
    assert.deepEqual(sharesMs, [ms, ms, ms, ms, 24, 24, 24, ms + owedMsMax, ms])
  })

  it('starts a new turn when the thread has been idle', () => {
    const { clock, budget } = setUp()
    assert.equal(budget.isSpent, false)
    clock.work(turnLimits.ms)
    assert.equal(budget.isSpent, true)
    clock.idle(0.1)
    assert.equal(budget.isSpent, false)
  })

  it('rejects with the error of work that has paused, and continues the other tasks', async () => {
    const { clock, budget } = setUp()
    const failing = (function* (): Pausable<void> {
      yield* work(clock, 50)
      throw new Error('failed')
    })()
    const rejected = assert.rejects(Promise.resolve(budget.run('a reply', failing)), /failed/)
    const other = budget.run('a reply', work(clock, 100))
    await clock.runTurns()
    await rejected
    assert.equal(await other, 100)
  })

  for (const [isRelaxed, inputMs, quotaMs] of [
    [false, 30, turnLimits.ms],
    [true, 30, turnLimits.relaxedMs],
  ] as const)
    it(`is ${quotaMs} ms after ${inputMs} ms of other work, ${isRelaxed ? 'without' : 'with'} quiet clients`, () => {
      const { clock, budget } = setUp()
      if (isRelaxed) budget.relaxedUntilMs = Number.POSITIVE_INFINITY
      clock.work(budget.take('tasks') - clock.now() + inputMs)
      assert.equal(budget.take('tasks') - clock.now(), quotaMs)
    })

  it('reports the short turns of long work', async () => {
    const reportsOf = async (increments: number, isRelaxed: boolean) => {
      const { clock, budget } = setUp()
      let reports = 0
      budget.onLongWork = () => void reports++
      if (isRelaxed) budget.relaxedUntilMs = Number.POSITIVE_INFINITY
      void budget.run('a reply', work(clock, increments))
      await clock.runTurns()
      return reports
    }
    assert.ok((await reportsOf(100, false)) >= 100 / turnLimits.ms - 2)
    assert.deepEqual([await reportsOf(3, false), await reportsOf(100, true)], [0, 0])
  })

  it('names the work that caused a stall', async () => {
    const { clock, budget } = setUp()
    budget.later('SORT', () => clock.work(1_500))
    budget.later('a reply', () => clock.work(200))
    await clock.runTurns()
    assert.equal(budget.longestSince(0)?.name, 'SORT')
    clock.idle(60_000)
    const sinceMs = clock.now()
    assert.equal(budget.longestSince(sinceMs), null)
    budget.later('MSET', () => clock.work(1_100))
    await clock.runTurns()
    assert.equal(budget.longestSince(sinceMs)?.name, 'MSET')
  })
})
