import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { latestMoves, moveOf } from '../../../../src/base/api/event-log/moves.ts'
import { moveEvent } from '../../../../src/core/metadata/event-log/changes.ts'
import { metaGroup, type ShardRecord } from '../../../../src/core/metadata/metadata.ts'

/** Members are written as `a1 b2`: replica 1 on the node a, and replica 2 on the node b. */
function recorded(shard: number, before: string, after: string, openedMs: number, closedMs: number) {
  const members = (text: string) => ({
    voters: text.split(' ').map(each => ({ node: each[0]!, replica: Number(each[1]) })),
    learners: [],
  })
  const record: ShardRecord = {
    ...members(before),
    operation: { id: 1, ...members(after), cause: '', openedMs },
    birth: { node: 'a', replica: 1 },
    index: 1,
    former: [],
    unfit: [],
  }
  return { ...moveEvent(shard, record, members(after), closedMs), timeMs: BigInt(closedMs) }
}

const move = (shard: number, openedMs: number, closedMs: number) =>
  recorded(shard, 'a1', 'b2', openedMs, closedMs)
const other = (kind: string, atMs: number) => ({ kind, message: '', timeMs: BigInt(atMs) })
const shardsOf = (events: Parameters<typeof latestMoves>[0], sinceMs = Number.POSITIVE_INFINITY) =>
  latestMoves(events, sinceMs).map(({ shard }) => shard)

describe('the event of a move', () => {
  it('has the nodes that lost and received a replica', () => {
    for (const [before, after, from, to] of [
      ['a1 b2 c3', 'a1 b2 d4', ['c'], ['d']],
      ['a1 b2 c3', 'a1 d4 e5', ['b', 'c'], ['d', 'e']],
      ['a1', 'a1 b2 c3', [], ['b', 'c']],
      ['a1 b2 c3', 'a1', ['b', 'c'], []],
      ['a1 b2 c3', 'a1 b2 c4', ['c'], ['c']],
    ] as const)
      assert.deepEqual(moveOf(recorded(7, before, after, 100, 350)), {
        shard: 7,
        from,
        to,
        startedMs: 100,
        finishedMs: 350,
      })
  })

  it('has the duration in every unit', () => {
    for (const ms of [0, 999, 59_000, 125_000, 26 * 3_600_000 + 60_000])
      assert.equal(moveOf(move(0, 5, 5 + ms))?.startedMs, 5)
  })

  it('is not a move if only votes or the meta shard have changed', () => {
    assert.equal(moveOf(recorded(7, 'a1 b2', 'a1 b2', 0, 1)), null)
    assert.equal(moveOf(move(metaGroup, 0, 1)), null)
  })
})

describe('the latest rebalancing', () => {
  it('starts after a long time without a move in progress', () => {
    assert.deepEqual(shardsOf([move(1, 0, 100), move(2, 20_000, 20_100), move(3, 21_000, 70_000)]), [2, 3])
  })

  it('starts at a join or an administrative change, even if its rounded durations reach further back', () => {
    // The watch starts just before the change, or after the moves.
    for (const kind of ['node_joined', 'admin'])
      for (const sinceMs of [950, 5_000]) {
        const moves = latestMoves([move(1, 0, 900), other(kind, 1_000), move(2, 1_010, 2_100)], sinceMs)
        assert.deepEqual(moves, [{ shard: 2, from: ['a'], to: ['b'], startedMs: 1_000, finishedMs: 2_100 }])
      }
  })

  it('continues across a join during a move, and is not ended by a later change', () => {
    const events = [move(1, 0, 900), other('node_joined', 1_000), move(2, 800, 1_200), other('admin', 2_000)]
    assert.deepEqual(shardsOf(events), [1, 2])
  })

  it('includes every move that finished during the watch', () => {
    const events = [move(1, 0, 100), move(2, 20_000, 20_100), other('admin', 50_000), move(3, 60_000, 60_100)]
    assert.deepEqual(shardsOf(events, 20_050), [2, 3])
  })
})
