import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { encodeResult, isPlainSuccess } from '../../../src/core/commands/shared/entry-result.ts'
import { done } from '../../../src/core/commands/shared/replies.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { Overlay } from '../../../src/core/keyspace/rows/overlay.ts'
import { dueRange, parseDueKey } from '../../../src/core/keyspace/rows/rows.ts'
import { replyBytes, unwrittenBytesMax } from '../../../src/core/keyspace/session-store.ts'
import { SessionTable } from '../../../src/core/keyspace/sessions.ts'
import { sessionId } from '../commands/shard.ts'

const start = 1_700_000_000_000

/** A session table on an overlay, as in a state machine. */
class Table {
  readonly rows = new MemoryRows()
  readonly overlay = new Overlay(this.rows)
  readonly sessions = new SessionTable(this.overlay)
  nowMs = start
  private applied = 0

  write(tail: number, sequence: number, ackedBelow: number, padding = ''): string {
    const use = { id: sessionId(start, tail), sequence, ackedBelow }
    const check = this.sessions.check(use, this.nowMs, 4)
    if (check.kind === 'rejected') return check.error.code
    if (check.kind === 'repeated') return toLatin1(check.result)
    this.sessions.keep(use, this.nowMs, 4, fromLatin1(`${++this.applied}${padding}`))
    this.overlay.commit()
    return 'new'
  }

  sweep(rowsMax: number, isRolledBack: boolean): void {
    for (const [row] of [...this.overlay.range(...dueRange(this.nowMs))]) {
      const { name, dueMs } = parseDueKey(row)
      this.sessions.sweep(name, dueMs, this.nowMs, rowsMax)
    }
    if (isRolledBack) this.overlay.discard()
    else this.overlay.commit()
  }

  flushed(): unknown {
    this.sessions.store.flush()
    return [...this.rows.range('', '\xff')].map(([key, value]) => [key, toLatin1(value)])
  }
}

describe('the cache of sessions', () => {
  it('writes no row for the writes of a known session', () => {
    const table = new Table()
    table.write(1, 2, 2)
    const before = table.flushed()
    for (let sequence = 3; sequence < 5_000; sequence++) table.write(1, sequence, sequence)
    assert.deepEqual(
      [...table.rows.range('', '\xff')].map(([key, value]) => [key, toLatin1(value)]),
      before,
    )
    assert.equal(table.write(1, 4_999, 0), '4998')
  })

  it('encodes a plain success from its revision like any other result', () => {
    for (const revision of [1, 300, 2 ** 40]) {
      const result = { kind: 'replies', replies: [done], revision } as const
      assert.ok(isPlainSuccess(result))
      assert.deepEqual(replyBytes(revision), encodeResult(result))
    }
  })

  it('stays within its limit, and still has every reply', () => {
    const table = new Table()
    const padding = ' '.repeat(4_000)
    for (let tail = 1; tail <= 200; tail++) {
      table.write(tail, 2, 2, padding)
      assert.ok(table.sessions.store.unwrittenBytes <= unwrittenBytesMax)
    }
    for (let tail = 1; tail <= 200; tail++) assert.equal(table.write(tail, 2, 2), tail + padding)
  })

  it('gives the same results and rows whenever it is flushed', () => {
    const write = fc.record({ tail: fc.nat(1), sequence: fc.integer({ min: 1, max: 6 }), acked: fc.nat(5) })
    const step = fc.oneof(
      { weight: 8, arbitrary: write },
      { weight: 2, arbitrary: fc.record({ goMs: fc.constantFrom(1_800_000, 3_599_999) }) },
      {
        weight: 2,
        arbitrary: fc.record({ rowsMax: fc.integer({ min: 1, max: 5 }), isRolledBack: fc.boolean() }),
      },
      { weight: 1, arbitrary: fc.constant({ flush: true }) },
    )
    fc.assert(
      fc.property(fc.array(step, { maxLength: 40, size: 'max' }), steps => {
        const [eager, lazy] = [new Table(), new Table()]
        for (const taken of steps) {
          const [a, b] = [eager, lazy].map(table => {
            if ('tail' in taken) return table.write(taken.tail, taken.sequence, taken.acked)
            if ('goMs' in taken) table.nowMs += taken.goMs
            else if ('rowsMax' in taken) table.sweep(taken.rowsMax, taken.isRolledBack)
            else table.sessions.store.flush()
            return null
          })
          assert.equal(b, a)
          eager.sessions.store.flush()
        }
        assert.deepEqual(lazy.flushed(), eager.flushed())
      }),
      { numRuns: 500 },
    )
  })
})
