import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Driven, type DriveOptions, drive, type StartOperation } from '../../../src/tools/bench/drive.ts'
import { Latencies } from '../../../src/tools/bench/latencies.ts'

function run(start: StartOperation, more: Partial<DriveOptions> = {}): Promise<Driven> {
  return drive({
    inFlight: 4,
    rate: null,
    warmUpMs: 20,
    durationMs: 300,
    signal: new AbortController().signal,
    start,
    onOpen: () => {},
    onClose: () => {},
    onTick: () => {},
    ...more,
  })
}

/** A server that responds after `ms`, but stalls between `from` and `to` after its start. */
function server(ms: number, from = 0, to = 0): StartOperation {
  const born = performance.now()
  return (_slot, done) => {
    const now = performance.now() - born
    const stall = now >= from && now < to ? to - now : 0
    setTimeout(() => done(null, 10), ms + stall)
  }
}

describe('a closed loop', () => {
  it('keeps the requested number of operations in flight, and never more', async () => {
    let running = 0
    let max = 0
    const { operations, bytes, durationMs } = await run((slot, done) => {
      assert.ok(slot >= 0 && slot < 4)
      running += 1
      max = Math.max(max, running)
      setTimeout(() => {
        running -= 1
        done(null, 10)
      }, 2)
    })
    assert.deepEqual([max, running], [4, 0])
    assert.ok(operations > 4)
    assert.equal(bytes, operations * 10)
    assert.ok(durationMs >= 295)
  })

  it('measures the operations started in the window, and waits for their responses', async () => {
    const { operations, latency } = await run(server(200), { warmUpMs: 0, durationMs: 100 })
    assert.equal(operations, 0)
    assert.ok(latency.p50 >= 190, `${latency.p50}`)
  })

  it('hides a stall from its percentiles', async () => {
    const { latency } = await run(server(2, 100, 300), { inFlight: 1, warmUpMs: 0, durationMs: 400 })
    assert.ok(latency.max >= 150, `max ${latency.max}`)
    assert.ok(latency.p50 < 100, `p50 ${latency.p50}`)
  })

  it('counts failures by kind, separately from operations, and backs off after them', async () => {
    let requested = 0
    const driven = await run(
      (_slot, done) => {
        requested += 1
        setImmediate(done, requested % 2 === 0 ? 'OVERLOADED' : 'NO_LEADER', 0)
      },
      { warmUpMs: 0, durationMs: 200 },
    )
    assert.equal(driven.operations, 0)
    assert.deepEqual(driven.failures.map(({ what }) => what).toSorted(), ['NO_LEADER', 'OVERLOADED'])
    assert.ok(requested <= 4 * 21, `${requested} in 200 ms`)
  })

  it('stops early on request and returns partial results', async () => {
    const controller = new AbortController()
    let responded = 0
    const driven = await run(
      (_slot, done) => {
        responded += 1
        if (responded === 20) controller.abort()
        setTimeout(done, 1, null, 10)
      },
      { durationMs: 60_000, warmUpMs: 0, signal: controller.signal },
    )
    assert.ok(driven.operations > 0 && driven.durationMs < 30_000)
  })
})

describe('a fixed rate', () => {
  it('starts the given number of operations per second', async () => {
    let started = 0
    const respond = server(1)
    const start: StartOperation = (slot, done) => {
      started += 1
      respond(slot, done)
    }
    const { durationMs } = await run(start, { rate: 200, warmUpMs: 0, durationMs: 500, inFlight: 32 })
    assert.ok(started >= 50 && started <= durationMs / 5 + 1, `${started} in ${durationMs} ms`)
  })

  it('counts the wait of every operation that was due during a stall', async () => {
    const stalled = { rate: 200, inFlight: 1, warmUpMs: 0, durationMs: 400 }
    const { latency } = await run(server(1, 100, 300), stalled)
    // The server stalled for half of the time, so a quarter of the scheduled operations waited more than 100 ms.
    assert.ok(latency.p90 >= 100, `p90 ${latency.p90}`)
  })

  it('records the time waited by operations that never started', async () => {
    const { operations, latency } = await run(server(300), {
      rate: 100,
      inFlight: 1,
      warmUpMs: 0,
      durationMs: 400,
    })
    assert.ok(operations <= 1)
    assert.ok(latency.p50 > 100 && latency.max >= 295, JSON.stringify(latency))
  })
})

describe('latencies', () => {
  it('are exact to three digits', () => {
    const latencies = new Latencies()
    for (let ms = 1; ms <= 1_000; ms++) latencies.add(ms)
    const { mean, p50, p99, p99_9, max } = latencies.summary()
    const near = (value: number, wanted: number) =>
      assert.ok(Math.abs(value - wanted) <= wanted / 1_000 + 0.001, `${value}`)
    near(mean, 500.5)
    near(p50, 500)
    near(p99, 990)
    near(p99_9, 999)
    near(max, 1_000)
  })

  it('are zero without samples, and are clamped to a range', () => {
    assert.equal(new Latencies().summary().max, 0)
    const latencies = new Latencies()
    latencies.add(0)
    latencies.add(1e9)
    assert.ok(latencies.summary().p50 > 0)
    assert.ok(Math.abs(latencies.summary().max - 120_000) < 120)
  })

  it('have no percentile above the maximum', () => {
    const latencies = new Latencies()
    latencies.add(18.169)
    const { p50, p99_9, max } = latencies.summary()
    assert.deepEqual([p50, p99_9], [max, max])
  })
})
