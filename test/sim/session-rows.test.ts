import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { MemoryRows } from '../../src/keyspace/rows/memory-rows.ts'
import { SessionTable } from '../../src/keyspace/sessions.ts'
import { wrongSessionRow } from './session-rows.ts'

/** What the simulator says to the rows of these writes, each `[sequence, ackedBelow]`, whatever the session's check says. */
function judge(...writes: readonly (readonly [number, number])[]): string[] {
  const rows = new MemoryRows()
  const wrong: string[] = []
  const put = rows.put.bind(rows)
  rows.put = (key, value) => {
    const text = wrongSessionRow(key, value, () => rows.get(key))
    if (text !== null) wrong.push(text)
    put(key, value)
  }
  const table = new SessionTable(rows)
  for (const [sequence, ackedBelow] of writes)
    table.keep({ id: new Uint8Array(16), sequence, ackedBelow }, 1_000, 3, new Uint8Array(3))
  return wrong
}

describe('rows of sessions in a simulation', () => {
  it('are right where writes overtake each other', () => {
    assert.deepEqual(judge([2, 1], [1, 1], [4, 3], [3, 1]), [])
  })

  it('are wrong where a write is applied again', () => {
    assert.deepEqual(judge([1, 1], [2, 1], [1, 1]), ['a write of a session is applied again'])
  })
})
