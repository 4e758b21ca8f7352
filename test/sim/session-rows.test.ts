import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { MemoryRows } from '../../src/keyspace/rows/memory-rows.ts'
import { SessionTable } from '../../src/keyspace/sessions.ts'
import { wrongSessionRow } from './session-rows.ts'

/** The simulator's verdict on the rows of these `[sequence, ackedBelow]` writes, bypassing the session's own check. */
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

describe('session rows in a simulation', () => {
  it('are valid if writes overtake each other', () => {
    assert.deepEqual(judge([2, 1], [1, 1], [4, 3], [3, 1]), [])
  })

  it('are invalid if a write is applied twice', () => {
    assert.deepEqual(judge([1, 1], [2, 1], [1, 1]), ['a write of a session is applied again'])
  })
})
