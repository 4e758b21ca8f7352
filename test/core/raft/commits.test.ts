import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { emptyBytes, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Config } from '../../../src/core/raft/raft.ts'
import { draft, type Entry, type Message } from '../../../src/core/raft/types.ts'
import { settle, type TestNode, take, testNode } from './test-node.ts'

const voters = [1, 2, 3]
const config: Partial<Config> = { checkQuorum: false, commitMessages: true }

const respond = (from: number, index: number): Message => ({ ...draft('MsgAppResp', 1, from, 1), index })
const commitsOf = (messages: readonly Message[]) =>
  messages.flatMap(({ kind, to, commit, leaderCommit }) =>
    kind === 'MsgCommit' ? [{ to, commit, leaderCommit }] : [],
  )

/** Returns the leader of term 1. Both followers have its first entry and know that it is committed. */
function leader(more: Partial<Config> = {}): TestNode {
  const node = testNode({ voters }, { ...config, ...more })
  node.raft.campaign()
  settle(node)
  node.raft.step({ ...draft('MsgVoteResp', 1, 2, 1), context: voteContext(node) })
  settle(node)
  for (const from of [2, 3]) node.raft.step(respond(from, 1))
  settle(node)
  assert.equal(node.raft.basicStatus().commit, 1)
  return node
}

/** A granted vote echoes the log position of the request. */
function voteContext(node: TestNode): Uint8Array {
  const probe = testNode({ voters }, { ...config, id: 2 })
  probe.raft.step({ ...draft('MsgVote', 2, 1, node.raft.term), index: 0, logTerm: 0 })
  return settle(probe).find(({ kind }) => kind === 'MsgVoteResp')!.context
}

describe('a commit', () => {
  it('is sent once to each follower that acknowledged it, at once to the first and later to the second', () => {
    const node = leader()
    assert.equal(node.raft.propose(fromUtf8('x')), 'ok')
    settle(node)
    node.raft.step(respond(2, 2))
    assert.deepEqual(commitsOf(take(node)), [{ to: 2, commit: 2, leaderCommit: 2 }])
    node.raft.step(respond(3, 2))
    assert.deepEqual(commitsOf(take(node)), [{ to: 3, commit: 2, leaderCommit: 2 }])
    for (const from of [2, 3, 2, 3]) node.raft.step(respond(from, 2))
    assert.deepEqual(take(node), [])
  })

  it('is piggybacked on entries if there are any to send', () => {
    const node = leader({ maxInflightMsgs: 1 })
    for (const data of ['x', 'y']) assert.equal(node.raft.propose(fromUtf8(data)), 'ok')
    settle(node)
    node.raft.step(respond(2, 2))
    const sent = settle(node).filter(({ to }) => to === 2)
    assert.deepEqual(
      sent.map(({ kind, entries, commit }) => [kind, entries.length, commit]),
      [['MsgApp', 1, 2]],
    )
  })

  it('is sent as an append that needs a response if the leader does not know how far the logs match', () => {
    const node = leader()
    node.raft.reportUnreachable(3)
    assert.equal(node.raft.propose(fromUtf8('x')), 'ok')
    settle(node)
    node.raft.step(respond(2, 2))
    assert.deepEqual(
      take(node).map(({ kind, to }) => `${kind} to ${to}`),
      ['MsgCommit to 2'],
    )
    node.raft.step({ ...draft('MsgHeartbeatResp', 1, 3, 1) })
    assert.deepEqual(
      take(node).map(({ kind, to }) => `${kind} to ${to}`),
      ['MsgApp to 3'],
    )
  })

  const respondLate = (from: number, index: number): Message => ({ ...respond(from, index), rejectHint: 1 })

  it('waits for the next append or announcement if the follower accepts that', () => {
    const node = leader()
    node.raft.propose(fromUtf8('x'))
    settle(node)
    node.raft.step(respondLate(2, 2))
    node.raft.step(respond(3, 2))
    assert.deepEqual(commitsOf(take(node)), [{ to: 3, commit: 2, leaderCommit: 2 }])
    assert.equal(node.raft.raft.hasUnannouncedCommit, true)
    node.raft.propose(fromUtf8('y'))
    assert.deepEqual(
      settle(node).map(({ kind, to, commit }) => [kind, to, commit]),
      [2, 3].map(to => ['MsgApp', to, 2]),
    )
    node.raft.step(respondLate(2, 3))
    assert.deepEqual(commitsOf(take(node)), [])
    node.raft.raft.announceCommits()
    assert.deepEqual(commitsOf(take(node)), [{ to: 2, commit: 3, leaderCommit: 3 }])
    assert.equal(node.raft.raft.hasUnannouncedCommit, false)
  })

  it('of a configuration change never waits', () => {
    const node = leader()
    const changes = [{ kind: 'removeNode', replica: 1 }] as const
    assert.equal(node.raft.proposeConfChange({ transition: 'auto', changes, context: emptyBytes }), 'ok')
    settle(node)
    node.raft.step(respondLate(2, 2))
    assert.deepEqual(commitsOf(take(node)), [{ to: 2, commit: 2, leaderCommit: 2 }])
  })

  const follower = (): TestNode => {
    const node = testNode({ voters }, config)
    const entries: Entry[] = [1, 2, 3].map(index => ({ term: 1, index, kind: 'normal', data: emptyBytes }))
    node.raft.step({ ...draft('MsgApp', 1, 2, 1), entries })
    settle(node)
    return node
  }

  it('is learned from a position only if the log has that entry', () => {
    const { raft } = follower()
    for (const position of [
      { index: 2, term: 2 },
      { index: 4, term: 1 },
    ])
      raft.raft.commitPosition(position)
    assert.equal(raft.basicStatus().commit, 0)
    raft.raft.commitPosition({ index: 2, term: 1 })
    assert.equal(raft.basicStatus().commit, 2)
  })

  it('is accepted without a response and never reverted', () => {
    const node = follower()
    assert.equal(node.raft.step({ ...draft('MsgCommit', 1, 2, 1), commit: 2 }), 'ok')
    assert.equal(node.raft.basicStatus().commit, 2)
    assert.equal(node.raft.step({ ...draft('MsgCommit', 1, 2, 1), commit: 1 }), 'ok')
    assert.equal(node.raft.basicStatus().commit, 2)
    assert.deepEqual(take(node), [])
  })

  it('of entries that a replica lacks proves that it has lost them', () => {
    for (const term of [1, 2]) {
      const node = follower()
      assert.equal(node.raft.step({ ...draft('MsgCommit', 1, 2, term), commit: 4 }), 'lostEntries')
      assert.equal(node.raft.term, 1)
    }
  })

  it('is ignored from an earlier term, and makes a candidate a follower from the same or a later term', () => {
    const node = follower()
    node.raft.forgetLeader()
    node.raft.campaign()
    settle(node)
    assert.equal(node.raft.term, 2)
    node.raft.step({ ...draft('MsgCommit', 1, 2, 1), commit: 2 })
    assert.equal(node.raft.basicStatus().commit, 0)
    node.raft.step({ ...draft('MsgCommit', 1, 3, 2), commit: 2 })
    assert.deepEqual([node.raft.lead, node.raft.basicStatus().commit], [3, 2])
  })
})
