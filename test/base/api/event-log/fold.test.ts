import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { foldEvents } from '../../../../src/base/api/event-log/fold.ts'

const event = (second: number, kind: string, cause = 'c') => ({
  id: second,
  time: new Date(1_000 * second).toISOString(),
  kind,
  severity: 'info',
  message: `${kind} ${second}`,
  cause,
  nodes: [`n${second % 2}`],
  shard: null,
  actor: null,
  restore_at: null,
})
const folded = (...events: ReturnType<typeof event>[]) => foldEvents(events).map(({ message }) => message)
const moves = (...seconds: number[]) => seconds.map(second => event(second, 'move'))

describe('foldEvents', () => {
  it('summarizes the moves that have one cause, also between snapshots and other moves', () => {
    assert.deepEqual(folded(...moves(1), event(2, 'snapshot'), event(3, 'move', 'other'), ...moves(4, 5)), [
      '3 moves within 4s, involving n0, n1',
      'snapshot 2',
      'move 3',
    ])
  })

  it('summarizes only a flood of flushes', () => {
    const flushes = (length: number) =>
      Array.from({ length }, (_, i) => ({ ...event(i, 'flush'), nodes: [] }))
    assert.equal(folded(...flushes(19)).length, 19)
    assert.deepEqual(folded(...flushes(20)), ['at least 20 flushes within 19s'])
  })

  it('never summarizes across another event or a long pause', () => {
    assert.equal(folded(...moves(1, 2), event(3, 'node_down'), ...moves(4, 5)).length, 5)
    assert.equal(folded(...moves(1, 2, 1_000, 1_001)).length, 4)
    assert.equal(folded(...[1, 2, 3].map(second => event(second, 'node_down'))).length, 3)
  })
})
