import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { hasCode, RoundhouseError } from '../../../../src/base/errors.ts'
import { ByteReader } from '../../../../src/base/lib/byte-reader.ts'
import { ByteWriter } from '../../../../src/base/lib/byte-writer.ts'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { durationUsOf, segmentsOf, spansOfReport } from '../../../../src/cluster/node/slow-log/timeline.ts'
import { spansMax, Trace } from '../../../../src/cluster/node/slow-log/trace.ts'
import { causes, Delays, type Span, spanOf } from '../../../../src/cluster/shard/loop/delays.ts'
import { EntryTimes } from '../../../../src/cluster/shard/writes/entry-times.ts'
import {
  readOutcome,
  reportIn,
  withReport,
  writeOutcome,
} from '../../../../src/core/commands/machine/call-codec.ts'

const textOf = (own: readonly Span[], shared: readonly Span[] = []) =>
  segmentsOf({ fromMs: 0, toMs: 100, own, shared })
    .map(({ cause, us }) => `${cause} ${us / 1_000}`)
    .join(', ')

describe('the timeline of a call', () => {
  it('adds up to the duration, however its spans overlap', () => {
    const random = new Prng(1)
    const spans = () =>
      Array.from({ length: random.below(20) }, () => {
        const fromMs = 300 * random.next() - 100
        return spanOf(causes[random.below(causes.length)]!, 0, fromMs, fromMs + 100 * random.next())
      })
    for (let i = 0; i < 500; i++) {
      const [fromMs, toMs] = [random.next(), 1 + 100 * random.next()]
      const segments = segmentsOf({ fromMs, toMs, own: spans(), shared: spans() })
      assert.ok(segments.every(({ us }) => Number.isInteger(us) && us > 0))
      assert.equal(
        segments.reduce((sum, { us }) => sum + us, 0),
        durationUsOf(fromMs, toMs),
      )
    }
  })

  it('follows the parallel wait that ended last', () => {
    assert.equal(
      textOf([spanOf('journal_sync', 0, 0, 80), spanOf('lock', 1, 10, 100)]),
      'journal_sync 10, lock 90',
    )
  })

  it('uses the spans of the shard only where the call has none', () => {
    const shared = [spanOf('long_write', 0, 20, Number.POSITIVE_INFINITY)]
    assert.equal(textOf([spanOf('lock', 0, 50, 100)], shared), 'earlier_calls 20, long_write 30, lock 50')
  })

  it('leaves to the network what a leader has not reported, and accepts the causes of a later release', () => {
    const trip = spanOf('network', 0, 0, 100, 'node2')
    const report = spansOfReport([causes.indexOf('lock'), 70_000, 99, 10_000], trip)
    assert.equal(textOf([trip, ...report]), 'network 10, lock 70, earlier_calls 10, network 10')
  })

  it('does not blame the disk for the time in which a busy node had not noticed the sync', () => {
    const time = { nowMs: 0, idleMs: 0 }
    const delays = new Delays({ now: () => time.nowMs, idleMs: () => time.idleMs } as Clock)
    const times = new EntryTimes(0)
    Object.assign(time, { nowMs: 95, idleMs: 10 })
    delays.startTurn()
    times.durable(delays)
    times.committed(delays)
    assert.equal(textOf(times.spans(0, 100)), 'journal_sync 10, busy_node 85, execution 5')
  })
})

describe('the memory of the slow log', () => {
  it('keeps the longest spans of a call', () => {
    const trace = new Trace()
    for (let i = 0; i < 1_000; i++) trace.add(spanOf('lock', 0, 0, i === 5 ? 500 : 1))
    assert.equal(trace.spans.length, spansMax)
    assert.ok(trace.spans.some(({ toMs }) => toMs === 500))
  })

  it('has the stages of each entry once, whether they arrive before or after it is read', () => {
    const [first, second, third] = [0, 1, 2].map(i => ({ spans: [spanOf('replicas', 0, i, i + 1)] }))
    const trace = new Trace()
    for (const stages of [first!, first!, second!, first!]) trace.addStages(stages)
    const { spans } = trace
    trace.addStages(third!)
    assert.deepEqual(spans, [...first!.spans, ...second!.spans, ...third!.spans])
  })

  it('creates the spans of the latest entries only, and only when they are read', () => {
    const delays = new Delays({ now: () => 0 } as Clock)
    let created = 0
    for (let i = 0; i < 1_000; i++)
      delays.shareStages(0, {
        get spans() {
          created++
          return [spanOf('execution', 0, i, i + 1)]
        },
      })
    assert.equal(created, 0)
    const found = delays.since(0, 0)
    assert.ok(created >= 32 && created < 64, `${created} entries`)
    assert.deepEqual(found, [spanOf('long_write', 0, 1_000 - created, 1_000)])
    assert.deepEqual(delays.since(0, 0), found)
  })

  it('keeps the latest spans of a shard, and one that has not ended', () => {
    const delays = new Delays({ now: () => 0 } as Clock)
    delays.start('long_write', 0)
    for (let i = 0; i < 1_000; i++) {
      delays.share(spanOf('replicas', 0, 2 * i, 2 * i + 1))
      const [open, ...ended] = delays.since(0, 0)
      assert.equal(open!.cause, 'long_write')
      assert.ok(ended.length >= Math.min(i + 1, 31) && ended.length < 63, `${ended.length} spans`)
      assert.deepEqual(
        ended.map(({ toMs }) => toMs),
        ended.map((_, j) => 2 * (i + 1 - ended.length + j) + 1),
      )
    }
  })
})

describe('the report of a leader', () => {
  it('travels with a result or an error, without changing the one that other calls share', () => {
    const error = new RoundhouseError('OUTCOME_UNKNOWN', { why: 'it is late' })
    for (const outcome of [{ reply: { kind: 'nil' }, revision: 7, lagMs: 0 } as const, error]) {
      const writer = new ByteWriter()
      writeOutcome(writer, withReport(outcome, [6, 300_000]))
      const received = readOutcome(new ByteReader(writer.finish()))
      assert.deepEqual([reportIn(received), reportIn(outcome)], [[6, 300_000], undefined])
      if (received instanceof Error)
        assert.ok(hasCode(received, error.code) && received.message === error.message)
      else assert.equal(received.revision, 7)
    }
  })
})
