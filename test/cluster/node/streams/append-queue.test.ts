import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { isError, RoundhouseError } from '../../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { pack, unpack } from '../../../../src/base/lib/packed.ts'
import { AppendQueue, appendLimits } from '../../../../src/cluster/node/streams/append-queue.ts'
import type { PartitionLocation } from '../../../../src/core/metadata/partition-slots.ts'

const locationOf = (partition: number): PartitionLocation => ({
  stream: 's',
  id: 1,
  partition,
  shard: 0,
  key: fromUtf8(`s/${partition}`),
})
const one = (...texts: string[]) => pack(texts.map(fromUtf8))

/** Partition logs that respond when the test tells them to. */
class Bench {
  nowMs = 0
  private readonly later: (() => void)[] = []
  /** What was sent, entry by entry, as `partition: records`. */
  readonly sent: string[] = []
  readonly timeouts: number[] = []
  private readonly ends = new Map<number, number>()
  private readonly inFlight: { end(error: Error | null): void }[] = []
  readonly queue: AppendQueue

  constructor() {
    const clock = {
      now: () => this.nowMs,
      wall: () => this.nowMs,
      after: (_: number, run: () => void) => {
        this.later.push(run)
        return () => {}
      },
    } satisfies Clock
    this.queue = new AppendQueue({
      timeoutMsMax: 5_000,
      clock,
      append: (location, batches, timeoutMs) => {
        const records = batches.flatMap(({ bytes }) => unpack(bytes))
        this.sent.push(`${location.partition}: ${records.map(toUtf8).join(' ')}`)
        this.timeouts.push(timeoutMs)
        return new Promise((resolve, reject) => {
          const end = (error: Error | null) => {
            if (error !== null) return reject(error)
            const first = this.ends.get(location.partition) ?? 0
            this.ends.set(location.partition, first + records.length)
            resolve(first)
          }
          this.inFlight.push({ end })
        })
      },
    })
  }

  /** Completes or fails the oldest entry, notifies its callers, and advances the time. */
  async respond(error: Error | null = null): Promise<void> {
    this.inFlight.shift()!.end(error)
    await new Promise(resolve => setImmediate(resolve))
    for (const run of this.later.splice(0)) run()
    await new Promise(resolve => setImmediate(resolve))
  }
}

describe('appends to a partition', () => {
  it('are sent at once if none is in flight and batched otherwise, each with its own offset', async () => {
    const { queue, sent, ...bench } = withBench()
    const first = queue.append(locationOf(0), one('a'), 1_000)
    const others = ['b', 'c'].map(text => queue.append(locationOf(0), one(text), 1_000))
    const pair = queue.append(locationOf(0), one('d', 'e'), 1_000)
    const last = queue.append(locationOf(0), one('f'), 1_000)
    assert.deepEqual(sent, ['0: a'])
    assert.equal(queue.size, 4)
    await bench.respond()
    assert.equal(await first, 0)
    assert.deepEqual(sent, ['0: a', '0: b c d e f'])
    assert.equal(queue.size, 0)
    await bench.respond()
    assert.deepEqual(await Promise.all([...others, pair, last]), [1, 2, 3, 5])
    void queue.append(locationOf(0), one('g'), 1_000)
    assert.deepEqual(sent.slice(2), ['0: g'])
  })

  it('do not wait for appends to another partition', () => {
    const { queue, sent } = withBench()
    for (const partition of [0, 1, 2]) void queue.append(locationOf(partition), one('x'), 1_000)
    assert.deepEqual(sent, ['0: x', '1: x', '2: x'])
  })

  it('share the error of their entry, and later ones proceed unless they were canceled', async () => {
    const { queue, sent, ...bench } = withBench()
    const rejection = new RoundhouseError('NO_SUCH_STREAM', { stream: 's' })
    let isOver = false
    const received: unknown[] = []
    const first = queue.append(locationOf(0), one('a'), 1_000).catch(error => {
      isOver = true
      received.push(error)
    })
    const behind = queue
      .append(locationOf(0), one('b'), 1_000, () => isOver)
      .catch(error => received.push(error))
    const other = queue.append(locationOf(0), one('c'), 1_000)
    await bench.respond(rejection)
    await Promise.all([first, behind])
    assert.equal(received[0], rejection)
    assert.ok(isError(received[1], 'NOT_READY'))
    assert.deepEqual(sent, ['0: a', '0: c'])
    await bench.respond()
    assert.equal(await other, 0)
  })

  it('are dropped if they time out while queued, and an entry uses the longest timeout among them', async () => {
    const bench = new Bench()
    const { queue, sent } = bench
    void queue.append(locationOf(0), one('a'), 1_000)
    const late = queue.append(locationOf(0), one('b'), 100)
    const waiting = [500, 900].map(timeoutMs => queue.append(locationOf(0), one('c'), timeoutMs))
    bench.nowMs = 400
    const reported = assert.rejects(late, (error: Error) => isError(error, 'NOT_READY'))
    await bench.respond()
    await reported
    assert.deepEqual(sent, ['0: a', '0: c c'])
    assert.deepEqual(bench.timeouts, [1_000, 500])
    await bench.respond()
    assert.deepEqual(await Promise.all(waiting), [1, 2])
  })

  it('are batched up to record and byte limits, and a larger one is sent alone', async () => {
    const { queue, sent, ...bench } = withBench()
    const { recordsMax, bytesMax } = appendLimits
    const many = one(...Array.from({ length: recordsMax - 1 }, () => 'r'))
    const large = one('x'.repeat(bytesMax))
    const appends = [one('a'), many, one('b'), one('c'), large, one('d')]
    const all = appends.map(records => queue.append(locationOf(0), records, 1_000))
    for (let i = 0; i < 5; i++) await bench.respond()
    const counts = sent.map(line => line.split(' ').length - 1)
    assert.deepEqual(counts, [1, recordsMax, 1, 1, 1])
    assert.deepEqual(await Promise.all(all), [
      0,
      1,
      recordsMax,
      recordsMax + 1,
      recordsMax + 2,
      recordsMax + 3,
    ])
  })

  it('have a shared limit on the total that is queued', async () => {
    const { queue } = withBench()
    void queue.append(locationOf(0), one('a'), 1_000)
    for (let i = 0; i < appendLimits.waitingMax; i++) void queue.append(locationOf(0), one('b'), 1_000)
    const rejected = queue.append(locationOf(1), one('c'), 1_000)
    await assert.rejects(rejected, (error: Error) => isError(error, 'OVERLOADED'))
  })
})

function withBench() {
  const bench = new Bench()
  return { queue: bench.queue, sent: bench.sent, respond: (error?: Error) => bench.respond(error ?? null) }
}

it('an append that has waited behind successful ones is sent with its whole timeout', async () => {
  const bench = new Bench()
  const appended = ['a', 'b'].map(text => bench.queue.append(locationOf(0), one(text), 5_000))
  bench.nowMs = 20_000
  await bench.respond()
  await bench.respond()
  assert.deepEqual(await Promise.all(appended), [0, 1])
  assert.deepEqual(bench.timeouts, [5_000, 5_000])
})
