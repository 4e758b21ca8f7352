import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { type Envelope, encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { StateMachine, sweepEnvelope } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import type { Cursor } from '../../../src/core/keyspace/rows/cursor.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { prefixes } from '../../../src/core/keyspace/rows/rows.ts'

/** Counts the deleted garbage rows that ranges pass over, as they do in a memtable. */
class CountingRows extends MemoryRows {
  passed = 0
  private readonly tombstones: string[] = []

  override delete(key: string): void {
    if (key.startsWith(prefixes.garbage)) this.tombstones.push(key)
    super.delete(key)
  }

  override range(from: string, to: string): Cursor {
    this.passed += this.tombstones.filter(key => key >= from && key < to).length
    return super.range(from, to)
  }
}

describe('sweeping the rows of deleted collections', () => {
  it('passes over each tombstone about once, however many sweeps it takes', () => {
    const count = 300
    const rows = new CountingRows()
    const machine = new StateMachine(rows, commands)
    let index = 0
    const apply = (envelope: Envelope) => machine.apply(++index, encodeEnvelope(envelope))
    const run = (command: string, ...args: string[]) =>
      apply({ timestampMs: 1, session: null, operations: [{ command, args: args.map(fromUtf8) }] })
    for (let i = 0; i < count; i++) {
      run('RPUSH', 'list', 'element')
      run('DEL', 'list')
    }
    let sweeps = 0
    for (; machine.nextExpiry() !== null; sweeps++) apply(sweepEnvelope(1, 8, supportedLevel))
    assert.ok(sweeps > 50)
    assert.ok(rows.passed <= 2 * count, `${rows.passed} tombstones were passed over`)
  })
})
