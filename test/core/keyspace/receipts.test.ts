import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import fc from 'fast-check'
import { originOf, Sessions, sessionId } from '../../../src/base/api/sessions.ts'
import { fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { SessionPressure } from '../../../src/cluster/node/session-pressure.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'

const minute = 60_000
const start = 1_700_000_000_000
const small = { receiptsMax: 4, sessionsMax: 3, sessionsPerOriginMax: 5, sessionsTotalMax: 12 }

const idempotencyKey = (atMs: number, n = 0) => sessionId(atMs, Uint8Array.of(0x70, 0, 0x80, n))
const untagged = (atMs: number, n = 0) => sessionId(atMs, Uint8Array.of(0, 0, 0, n))
const tagged = (program: string, n: number) => sessionId(start, Uint8Array.of(...originOf(program), n))

class Shard {
  readonly rows = new MemoryRows()
  readonly keyspace = new Keyspace(this.rows)
  nowMs = start
  private applied = 0

  /** Returns `applied N`, `repeated N` or an error code, where N numbers the applied writes. */
  write(id: Uint8Array, sequence = 1, ackedBelow = sequence, level = 4): string {
    const { sessions } = this.keyspace
    const use = { id, sequence, ackedBelow }
    const check = sessions.check(use, this.nowMs, level)
    if (check.kind === 'rejected') return check.error.code
    if (check.kind === 'repeated') return `repeated ${toLatin1(check.result)}`
    sessions.keep(use, this.nowMs, level, fromLatin1(`${++this.applied}`))
    return `applied ${this.applied}`
  }

  sweep(rowsMax = 1_000): void {
    this.keyspace.startEntry(1, this.nowMs)
    this.keyspace.sweep(rowsMax)
  }
}

const defaults = { ...limits }
beforeEach(() => void Object.assign(limits, small))
afterEach(() => void Object.assign(limits, defaults))

describe('idempotency keys', () => {
  it('take no row of the session table, also with one sequence per partition', () => {
    const shard = new Shard()
    const key = idempotencyKey(start)
    assert.deepEqual(
      [1, 9, 1, 9].map(sequence => shard.write(key, sequence, 1)),
      ['applied 1', 'applied 2', 'repeated 1', 'repeated 2'],
    )
    assert.equal(shard.keyspace.sessions.count, 0)
  })

  it('evict the oldest, whose retries are rejected, and block no client', () => {
    const shard = new Shard()
    const session = untagged(start)
    shard.write(session)
    for (let i = 1; i <= 50; i++) assert.match(shard.write(idempotencyKey(++shard.nowMs)), /applied/)
    assert.equal(shard.keyspace.sessions.receipts.count, small.receiptsMax)
    assert.equal(shard.write(idempotencyKey(start + 47)), 'repeated 48')
    assert.equal(shard.write(idempotencyKey(start + 46)), 'OUTCOME_UNKNOWN')
    assert.match(shard.write(session, 2, 1), /applied/)
    assert.equal(shard.write(session, 1), 'OUTCOME_UNKNOWN')
  })

  it('from a clock that is ahead cannot displace the keys of correct clocks', () => {
    const shard = new Shard()
    const ahead = [1, 2, 3, 4, 5].map(n => shard.write(idempotencyKey(start + minute, n)))
    assert.deepEqual(ahead.slice(1, 4), ['applied 2', 'SESSION_FULL', 'SESSION_FULL'])
    for (let i = 0; i < 9; i++) assert.match(shard.write(idempotencyKey(++shard.nowMs)), /applied/)
  })

  it('expire after an hour', () => {
    const shard = new Shard()
    shard.write(idempotencyKey(start))
    assert.equal(shard.keyspace.nextDueMs(), start + 60 * minute)
    shard.nowMs = start + 60 * minute - 1
    shard.sweep()
    assert.equal(shard.write(idempotencyKey(start)), 'repeated 1')
    shard.nowMs++
    shard.sweep()
    assert.equal(shard.write(idempotencyKey(start)), 'OUTCOME_UNKNOWN')
    assert.deepEqual([shard.keyspace.sessions.receipts.count, shard.keyspace.nextDueMs()], [0, null])
  })

  it('are recognized when the feature level differs between two attempts', () => {
    const shard = new Shard()
    const attempts = (n: number, levels: number[]) =>
      levels.map(level => shard.write(idempotencyKey(start, n), 1, 1, level))
    assert.deepEqual(attempts(1, [3, 4]), ['applied 1', 'repeated 1'])
    assert.deepEqual(attempts(2, [4, 3]), ['applied 2', 'repeated 2'])
  })
})

describe('a session whose ID looks like an idempotency key', () => {
  /** Fills its window with receipts, and then continues with two values of `ackedBelow`. */
  function continued(level: number): string[] {
    Object.assign(limits, { sessionSequencesMax: 3 })
    const shard = new Shard()
    const write = (sequence: number, ackedBelow: number) =>
      shard.write(idempotencyKey(start), sequence, ackedBelow, level)
    for (const sequence of [1, 2, 3, 4]) write(sequence, 1)
    return [write(5, 2), write(5, 3), write(4, 3)]
  }

  it('counts its receipts toward the limit of unacknowledged replies', () => {
    assert.deepEqual(continued(5), ['SESSION_FULL', 'applied 5', 'repeated 4'])
  })

  it('may exceed that limit in an entry of feature level 4', () => {
    assert.deepEqual(continued(4), ['applied 5', 'repeated 5', 'repeated 4'])
  })
})

describe('sessions at feature level 4', () => {
  it('are limited per origin, so a program that leaks them blocks only itself', () => {
    const shard = new Shard()
    const open = (id: Uint8Array) => shard.write(id, 2).split(' ')[0]
    const filled = [...Array(5).fill('applied'), 'SESSION_FULL']
    for (const idOf of [(n: number) => tagged('leaky', n), (n: number) => untagged(start, n)])
      assert.deepEqual([1, 2, 3, 4, 5, 6].map(idOf).map(open), filled)
    assert.equal(open(new Sessions(() => start).take()!.id), 'applied')
    assert.deepEqual([open(tagged('a', 1)), open(tagged('b', 1))], ['applied', 'SESSION_FULL'])
    shard.nowMs += 60 * minute
    shard.sweep()
    assert.deepEqual([...shard.rows.range('corigin', 'corigio')], [])
  })

  it('are reported once when a table is nearly full', () => {
    const shard = new Shard()
    const logged: unknown[] = []
    const pressure = new SessionPressure({
      leaders: () => [{ group: 7, sessionUsage: level => shard.keyspace.sessions.usage(level) }],
      level: () => 4,
      log: { ...silentLogger, warn: (_message, fields) => void logged.push(fields) },
    })
    for (let n = 1; n <= 5; n++) {
      shard.write(tagged('leaky', n), 2)
      pressure.check()
    }
    shard.write(idempotencyKey(start))
    pressure.check()
    assert.deepEqual(logged, [{ shard: 7, percent: 80 }])
    assert.deepEqual(pressure.usage, { sessions: 1, receipts: 0.25 })
  })

  it('apply no write twice and repeat its own reply, whatever is evicted, adopted or swept', () => {
    const ids = [-minute, -1, 0, 1].flatMap(ms => [idempotencyKey(start + ms), untagged(start + ms)])
    const write = fc.record({
      id: fc.nat(ids.length - 1),
      sequence: fc.integer({ min: 1, max: 3 }),
      ackedBelow: fc.constantFrom(0, 1, 1, 1, 2),
      level: fc.constantFrom(4, 4, 4, 3),
    })
    const pause = fc.record({ minutes: fc.constantFrom(0, 1, 27, 54), rowsMax: fc.nat(3) })
    const steps = fc.array(fc.oneof({ weight: 15, arbitrary: write }, pause), {
      minLength: 20,
      maxLength: 60,
    })
    fc.assert(
      fc.property(steps, history => {
        const shard = new Shard()
        const replies = new Map<string, string | undefined>()
        for (const step of history) {
          if ('minutes' in step) {
            shard.nowMs += step.minutes * minute
            shard.sweep(step.rowsMax + 1)
            continue
          }
          const name = `${step.id}/${step.sequence}`
          const [outcome, reply] = shard
            .write(ids[step.id]!, step.sequence, step.ackedBelow, step.level)
            .split(' ')
          if (outcome === 'repeated') assert.equal(reply, replies.get(name))
          if (outcome !== 'applied') continue
          assert.ok(!replies.has(name), `${name} was applied twice`)
          replies.set(name, reply)
          const { count } = shard.keyspace.sessions.receipts
          assert.equal([...shard.rows.range('r', 's')].length, count)
          assert.ok(count <= limits.receiptsMax)
        }
      }),
      { numRuns: 1_000 },
    )
  })
})
