import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { ClusterEvent } from '../../src/base/api/event-log/cluster-event.ts'
import { repeatedEvent } from './event-log.ts'

/** Returns the position of the first repeated event among events of one millisecond, or null. */
function repeatedAmong(...kinds: readonly ClusterEvent['kind'][]): number | null {
  const events = kinds.map((kind, id) => ({ id, kind, atMs: 1, message: kind, cause: 'a test' }))
  return repeatedEvent(events)?.id ?? null
}

describe('the check for repeated events', () => {
  it('accepts a gap that opens and closes twice', () => {
    assert.equal(repeatedAmong('archive_gap', 'archive', 'archive_gap', 'archive'), null)
  })

  it('finds a gap that opens or closes twice in a row', () => {
    assert.equal(repeatedAmong('archive_gap', 'election', 'archive_gap'), 2)
    assert.equal(repeatedAmong('archive_gap', 'archive', 'election', 'archive'), 3)
  })

  it('finds other events at any distance', () => {
    assert.equal(repeatedAmong('election', 'archive_gap', 'archive', 'election'), 3)
  })
})
