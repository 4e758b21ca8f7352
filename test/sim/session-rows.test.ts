import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { MemoryRows } from '../../src/core/keyspace/rows/memory-rows.ts'
import { SessionTable } from '../../src/core/keyspace/sessions.ts'
import { watchSessions } from './session-rows.ts'

/** The simulator's verdict on these `[sequence, ackedBelow]` writes, bypassing the session's own check. */
function violationOf(...writes: readonly (readonly [number, number])[]): string[] {
  const wrong: string[] = []
  const table = new SessionTable(new MemoryRows())
  watchSessions(table, text => wrong.push(text))
  for (const [sequence, ackedBelow] of writes)
    table.keep({ id: new Uint8Array(16), sequence, ackedBelow }, 1_000, 3, new Uint8Array(3))
  return wrong
}

describe('session rows in a simulation', () => {
  it('are valid if writes overtake each other', () => {
    assert.deepEqual(violationOf([2, 1], [1, 1], [4, 3], [3, 1]), [])
  })

  it('are invalid if a write is applied twice', () => {
    assert.deepEqual(violationOf([1, 1], [2, 1], [1, 1]), ['a write of a session is applied again'])
  })
})
