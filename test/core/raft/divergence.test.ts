import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { emptyBytes, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { fingerprintOf } from '../../../src/core/raft/fingerprint.ts'
import { draft, type Entry, emptyConfState, type Message } from '../../../src/core/raft/types.ts'
import { settle, type TestNode, testNode, voteFor } from './test-node.ts'

const entry = (index: number, term: number, text = `${term}/${index}`): Entry => ({
  index,
  term,
  kind: 'normal',
  data: fromUtf8(text),
})
const append = (term: number, fields: Partial<Message>): Message => ({
  ...draft('MsgApp', 1, 2, term),
  ...fields,
})
const fingerprint = (text: string) => fingerprintOf(fromUtf8(text))

/** A follower with entries of terms 1, 2, 2, 2. The first three are committed. */
function follower(): TestNode {
  const node = testNode({ voters: [1, 2, 3] }, { comparesHistory: true })
  node.raft.step(append(2, { entries: [entry(1, 1), entry(2, 2), entry(3, 2), entry(4, 2)], commit: 3 }))
  settle(node)
  return node
}

describe('a follower whose log the leader contradicts', () => {
  const contradictions: Record<string, Partial<Message>> = {
    'another term in a committed entry': { index: 1, logTerm: 1, entries: [entry(2, 3)] },
    'another term in the previous entry': { index: 3, logTerm: 3 },
    'an earlier term after the commit index': { index: 4, logTerm: 1 },
    'other data in the same term': { index: 1, logTerm: 1, entries: [entry(2, 2), entry(3, 2, 'other')] },
    'another fingerprint of the previous entry': { index: 4, logTerm: 2, rejectHint: fingerprint('other') },
  }
  for (const [description, fields] of Object.entries(contradictions)) {
    it(`reports ${description}`, () => {
      const node = follower()
      assert.equal(node.raft.step(append(3, { ...fields, commit: 4 })), 'diverged')
      assert.deepEqual(settle(node), [])
      assert.deepEqual([node.raft.lastIndex, node.storage.term(2)], [4, 2])
    })

    it(`neither reports nor acknowledges ${description} before the leader has committed it`, () => {
      const node = follower()
      assert.equal(node.raft.step(append(3, { ...fields, commit: 1 })), 'ok')
      assert.ok(settle(node).every(({ reject }) => reject))
    })
  }

  it('reports a later term in the compacted part, and accepts an earlier one', () => {
    const node = follower()
    node.storage.compact(3)
    assert.equal(node.raft.step(append(3, { index: 1, logTerm: 1, entries: [entry(2, 2)], commit: 3 })), 'ok')
    assert.equal(
      node.raft.step(append(3, { index: 1, logTerm: 1, entries: [entry(2, 3)], commit: 3 })),
      'diverged',
    )
  })

  it('reports a snapshot that ends in another committed entry', () => {
    const confState = { ...emptyConfState, voters: [1, 2, 3] }
    const snapshot = (term: number) => ({ meta: { index: 2, term, confState }, data: emptyBytes })
    assert.equal(follower().raft.step({ ...draft('MsgSnap', 1, 2, 3), snapshot: snapshot(2) }), 'ok')
    assert.equal(follower().raft.step({ ...draft('MsgSnap', 1, 2, 3), snapshot: snapshot(3) }), 'diverged')
  })
})

describe('a follower whose log agrees', () => {
  it('acknowledges a repeated append, with or without a fingerprint', () => {
    for (const rejectHint of [0, fingerprint('1/1')]) {
      const node = follower()
      node.raft.step(append(3, { index: 1, logTerm: 1, rejectHint, entries: [entry(2, 2)], commit: 3 }))
      assert.deepEqual(
        settle(node).map(({ index, reject }) => [index, reject]),
        [[3, false]],
      )
    }
  })

  it('replaces an uncommitted entry', () => {
    const node = follower()
    assert.equal(node.raft.step(append(3, { index: 3, logTerm: 2, entries: [entry(4, 3)], commit: 4 })), 'ok')
    settle(node)
    assert.equal(node.storage.term(4), 3)
  })
})

describe('two leaders of one term', () => {
  const peers = { voters: [1, 2, 3] }
  const config = { comparesHistory: true }

  /** Replica 2 leads term 1, and replica 1 holds `texts` from an earlier leader of that term. */
  function meet(texts: readonly string[], commit: number) {
    const holder = testNode(peers, config)
    const entries = ['', ...texts].map((text, i) => entry(i + 1, 1, text))
    holder.raft.step({ ...draft('MsgApp', 1, 3, 1), entries, commit })
    settle(holder)
    const leader = testNode(peers, { ...config, id: 2, maxSizePerMsg: 1 })
    leader.raft.campaign()
    settle(leader)
    leader.raft.step({ ...draft('MsgVoteResp', 2, 3, 1), ...voteFor(leader) })
    let isDiverged = false
    /** Delivers the leader's pending messages, and returns the holder's responses. */
    const send = () => {
      for (const message of settle(leader))
        if (message.to === 1 && holder.raft.step(message) === 'diverged') isDiverged = true
      return settle(holder)
    }
    const exchange = (responses = send()) => {
      for (let pending = responses; pending.length > 0; pending = send())
        for (const response of pending) leader.raft.step(response)
    }
    /** Replica 3 acknowledges the writes. */
    const write = (written: readonly string[]) => {
      for (const text of written) leader.raft.propose(fromUtf8(text))
      leader.raft.step({ ...draft('MsgAppResp', 2, 3, 1), index: leader.raft.lastIndex })
    }
    const heartbeat = () => {
      leader.raft.step(draft('MsgHeartbeatResp', 2, 1, 1))
      exchange()
    }
    const outcome = () => ({ isDiverged, match: leader.raft.progressOf(1)!.match })
    return { leader, send, exchange, write, heartbeat, outcome }
  }

  for (const commit of [1, 2, 3])
    for (const isLate of [false, true]) {
      const when = `a commit index of ${commit} and ${isLate ? 'a late' : 'a prompt'} response to the first probe`
      const run = (written: readonly string[]) => {
        const group = meet(['a', 'b'], commit)
        const responses = group.send()
        if (!isLate) group.exchange(responses)
        group.write(written)
        group.exchange(responses)
        for (let i = 0; i < 2; i++) group.heartbeat()
        return group
      }

      it(`are told apart with ${when}`, () => {
        assert.deepEqual(run(['x', 'y', 'z']).outcome(), { isDiverged: true, match: 1 })
        assert.deepEqual(run(['a', 'y', 'z']).outcome(), { isDiverged: true, match: 2 })
      })

      it(`are not suspected if the entries agree, with ${when}`, () => {
        const { leader, outcome } = run(['a', 'b', 'c'])
        assert.deepEqual(outcome(), { isDiverged: false, match: 4 })
        assert.equal(leader.raft.progressOf(1)!.state, 'replicate')
      })
    }

  describe('that have both written an empty entry', () => {
    const logWith = (text: string) => [entry(1, 1, 'a'), entry(2, 1, text), entry(3, 2, '')]
    const nodeWith = (id: number, text: string) => {
      const node = testNode(peers, { ...config, id })
      node.raft.step({ ...draft('MsgApp', id, 3, 2), entries: logWith(text), commit: 2 })
      settle(node)
      return node
    }

    it('are told apart by the first probe of a later leader', () => {
      const leader = nodeWith(2, 'b')
      leader.raft.campaign()
      settle(leader)
      leader.raft.step({ ...draft('MsgVoteResp', 2, 3, 3), ...voteFor(leader) })
      const probe = settle(leader).find(({ kind, to }) => kind === 'MsgApp' && to === 1)!
      assert.equal(nodeWith(1, 'other').raft.step(probe), 'diverged')
      assert.equal(nodeWith(1, 'b').raft.step(probe), 'ok')
    })

    it('are told apart by an append that ends in it', () => {
      const message = append(3, { entries: logWith('b'), commit: 3 })
      assert.equal(nodeWith(1, 'other').raft.step(message), 'diverged')
      assert.equal(nodeWith(1, 'b').raft.step(message), 'ok')
    })
  })

  it('are not taken to agree beyond a snapshot', () => {
    const node = follower()
    const confState = { ...emptyConfState, voters: [1, 2, 3] }
    const snapshot = { meta: { index: 2, term: 2, confState }, data: emptyBytes }
    node.raft.step({ ...draft('MsgSnap', 1, 2, 2), snapshot })
    assert.deepEqual(
      settle(node).map(({ index, rejectHint }) => [index, rejectHint]),
      [[2, 2]],
    )
  })
})

describe('a candidate', () => {
  function wins(fields: Partial<Message>): boolean {
    const node = follower()
    node.raft.campaign()
    settle(node)
    node.raft.step({ ...draft('MsgVoteResp', 1, 2, 3), ...voteFor(node), ...fields })
    return node.raft.isLeader
  }

  it('counts a vote only if it has the entry that the voter has committed', () => {
    assert.ok(wins({ commit: 3, logTerm: 2, rejectHint: fingerprint('2/3') }))
    assert.ok(!wins({ commit: 3, logTerm: 1 }))
    assert.ok(!wins({ commit: 3, logTerm: 2, rejectHint: fingerprint('other') }))
    assert.ok(!wins({ commit: 5, logTerm: 1 }))
  })

  it('counts the vote of an earlier release, which names no entry', () => assert.ok(wins({})))
})

it('fingerprints are the same in every release', () => assert.equal(fingerprint('roundhouse'), 520932752))
