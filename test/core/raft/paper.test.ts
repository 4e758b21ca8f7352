/**
 * One test for each requirement of the Raft paper, paraphrased and with its section. § refers to "In Search of an
 * Understandable Consensus Algorithm" (extended version, 2014), and "thesis §" to "Consensus: Bridging Theory and
 * Practice" (2014). Where this implementation deliberately differs (a configuration takes effect when it is applied, as
 * in etcd), the title says what it does. Properties of whole histories are in group.test.ts.
 */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { emptyBytes, fromLatin1, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Config } from '../../../src/core/raft/raft.ts'
import {
  type ConfChange,
  type ConfState,
  draft,
  type Entry,
  emptyConfState,
  type Message,
  type MessageKind,
  type Snapshot,
} from '../../../src/core/raft/types.ts'
import { elect, settle, sync, type TestNode, take, testNode, voteFor } from './test-node.ts'

const electionTick = 10
const three = [1, 2, 3]

/** Raft as in section 5 of the paper, without the extensions of the thesis. */
const plain: Partial<Config> = { checkQuorum: false, preVote: false }

/** Returns entries with these terms, starting after index `after`. */
const entriesOf = (terms: readonly number[], after = 0): Entry[] =>
  terms.map((term, i) => ({ term, index: after + 1 + i, kind: 'normal', data: emptyBytes }))

const from = (sender: number, kind: MessageKind, fields: Partial<Message> = {}): Message => ({
  ...draft(kind, 1, sender, 1),
  ...fields,
})

/** Returns a leaderless follower in `term` or the last of these terms, with this log on disk and nothing committed. */
function withLog(
  terms: readonly number[],
  {
    term = terms.at(-1) ?? 1,
    voters = three,
    ...config
  }: { term?: number; voters?: number[] } & Partial<Config> = {},
): TestNode {
  const node = testNode({ voters }, { ...plain, ...config })
  const leader = voters.find(id => id !== node.raft.id) ?? 9
  const append = { ...draft('MsgApp', node.raft.id, leader, term), entries: entriesOf(terms) }
  assert.equal(node.raft.step(append), 'ok')
  settle(node)
  node.raft.forgetLeader()
  return node
}

const termsOf = ({ raft: { raft } }: TestNode): number[] =>
  Array.from({ length: raft.log.lastIndex() }, (_, i) => raft.log.term(i + 1) ?? 0)

/** Campaigns, syncs its own disk and receives these votes. Returns the messages that it sends as the leader. */
function win(node: TestNode, voters: readonly number[]): Message[] {
  node.raft.campaign()
  settle(node)
  for (const id of voters)
    node.raft.step({ ...draft('MsgVoteResp', node.raft.id, id, node.raft.term), ...voteFor(node) })
  assert.equal(node.raft.isLeader, true)
  return settle(node)
}

/** Ticks until the node campaigns, and returns the number of ticks. */
function ticksToCampaign({ raft }: TestNode): number {
  const { term } = raft
  for (let ticks = 1; ; ticks++) {
    assert.ok(ticks <= 10 * electionTick, 'it never campaigns')
    raft.tick()
    if (raft.term > term) return ticks
  }
}

const tick = ({ raft }: TestNode, ticks: number): void => {
  for (let i = 0; i < ticks; i++) raft.tick()
}

const kindsOf = (messages: readonly Message[]): string[] => messages.map(({ kind, to }) => `${kind} to ${to}`)
const roleOf = ({ raft }: TestNode) => raft.basicStatus().role
const commitOf = ({ raft }: TestNode) => raft.basicStatus().commit

function snapshotAt(
  index: number,
  term: number,
  confState: Partial<ConfState> = { voters: three },
): Snapshot {
  return { meta: { index, term, confState: { ...emptyConfState, ...confState } }, data: emptyBytes }
}

/** A few replicas on a network that drops the messages that the test selects. */
class Cluster {
  private readonly nodes: ReadonlyMap<number, TestNode>
  isLost: (message: Message) => boolean = () => false

  constructor(confState: Partial<ConfState>, config: Partial<Config> = plain) {
    const { voters, votersOutgoing, learners } = { ...emptyConfState, ...confState }
    const ids = [...new Set([...voters, ...votersOutgoing, ...learners])]
    this.nodes = new Map(
      ids.map(id => [id, testNode(confState, { ...config, id, random: new Prng(id) })] as const),
    )
  }

  at(id: number): TestNode {
    return this.nodes.get(id)!
  }

  /** From now on messages pass only between those in `side`. */
  only(...side: readonly number[]): void {
    this.isLost = ({ from: sender, to }) => !side.includes(sender) || !side.includes(to)
  }

  heal(): void {
    this.isLost = () => false
  }

  /** Writes, applies and delivers everything that is not dropped, until there are no more messages. */
  settle(): void {
    for (;;) {
      const sent = [...this.nodes.values()].flatMap(settle)
      if (sent.length === 0) return
      for (const message of sent) if (!this.isLost(message)) this.nodes.get(message.to)?.raft.step(message)
    }
  }

  campaign(id: number): void {
    this.at(id).raft.campaign()
    this.settle()
  }

  propose(id: number, data = 'x'): void {
    assert.equal(this.at(id).raft.propose(fromUtf8(data)), 'ok')
    this.settle()
  }

  heartbeat(id: number): void {
    this.at(id).raft.tick()
    this.settle()
  }
}

const roles: readonly { role: string; create: () => TestNode }[] = [
  { role: 'follower', create: () => withLog([1]) },
  {
    role: 'candidate',
    create: () => {
      const node = withLog([1])
      node.raft.campaign()
      settle(node)
      return node
    },
  },
  {
    role: 'leader',
    create: () => {
      const node = withLog([1])
      win(node, [2])
      return node
    },
  },
]

describe('terms', () => {
  for (const { role, create } of roles)
    it(`a ${role} that sees a higher term adopts it and becomes a follower (§5.1)`, () => {
      const node = create()
      assert.equal(roleOf(node), role)
      node.raft.step(from(2, 'MsgApp', { term: 7, index: 1, logTerm: 1 }))
      assert.deepEqual([roleOf(node), node.raft.term, node.raft.lead], ['follower', 7, 2])
    })

  it('a request with an older term changes nothing (§5.1)', () => {
    const node = withLog([1, 1], { term: 4 })
    const before = { ...node.raft.status(), log: termsOf(node) }
    node.raft.step(from(3, 'MsgVote', { term: 3, index: 9, logTerm: 3 }))
    node.raft.step(
      from(3, 'MsgApp', { term: 3, index: 1, logTerm: 1, entries: entriesOf([3], 1), commit: 2 }),
    )
    node.raft.step(from(3, 'MsgSnap', { term: 3, snapshot: snapshotAt(9, 3) }))
    assert.deepEqual(
      settle(node).filter(({ reject }) => !reject),
      [],
    )
    assert.deepEqual({ ...node.raft.status(), log: termsOf(node) }, before)
  })

  it('a leader of an older term is sent the newer term so that it steps down (§5.1)', () => {
    const node = withLog([1], { term: 4, checkQuorum: true })
    node.raft.step(from(3, 'MsgHeartbeat', { term: 2 }))
    const [response] = settle(node)
    assert.deepEqual([response?.to, response?.term], [3, 4])
    const old = withLog([1])
    win(old, [2])
    old.raft.step({ ...response!, to: 1, from: 2 })
    assert.deepEqual([roleOf(old), old.raft.term], ['follower', 4])
  })

  it('term and vote are durable before a response that depends on them is sent (§5.1, figure 2)', () => {
    const node = withLog([1])
    node.raft.step(from(2, 'MsgVote', { term: 5, index: 1, logTerm: 1 }))
    assert.deepEqual(kindsOf(take(node)), [])
    const { term, vote } = node.appends[0]!
    assert.deepEqual({ term, vote }, { term: 5, vote: 2 })
    assert.deepEqual(kindsOf(sync(node)), ['MsgVoteResp to 2'])
  })
})

describe('elections', () => {
  it('a server starts as a follower and remains one while a leader contacts it (§5.2)', () => {
    const node = testNode({ voters: three }, plain)
    assert.equal(roleOf(node), 'follower')
    for (let i = 0; i < 20; i++) {
      node.raft.step(from(2, 'MsgHeartbeat'))
      tick(node, electionTick - 1)
    }
    assert.deepEqual([roleOf(node), node.raft.term], ['follower', 1])
  })

  it('granting a vote resets the election timer (§5.2)', () => {
    const node = withLog([1])
    node.raft.raft.setElectionTimeout(electionTick)
    tick(node, electionTick - 1)
    node.raft.step(from(2, 'MsgVote', { index: 1, logTerm: 1 }))
    tick(node, electionTick - 1)
    assert.equal(roleOf(node), 'follower')
  })

  it('rejecting a vote does not reset the election timer (§5.2)', () => {
    const node = withLog([1, 2])
    node.raft.raft.setElectionTimeout(electionTick)
    tick(node, electionTick - 1)
    node.raft.step(from(2, 'MsgVote', { term: 2, index: 1, logTerm: 1 }))
    tick(node, 1)
    assert.equal(roleOf(node), 'candidate')
  })

  it('a follower that times out increments its term, votes for itself and requests votes in parallel (§5.2)', () => {
    const node = testNode({ voters: [1, 2, 3, 4, 5] }, plain)
    ticksToCampaign(node)
    const { role, term, vote } = node.raft.basicStatus()
    assert.deepEqual({ role, term, vote }, { role: 'candidate', term: 1, vote: 1 })
    const requests = take(node)
    assert.deepEqual(kindsOf(requests), ['MsgVote to 2', 'MsgVote to 3', 'MsgVote to 4', 'MsgVote to 5'])
    assert.ok(requests.every(each => each.term === 1))
  })

  it('a candidate needs a majority of all voters, not just of those that respond (§5.2)', () => {
    const outcomes = [
      { size: 1, granted: 0, rejected: 0, role: 'leader' },
      { size: 2, granted: 0, rejected: 0, role: 'candidate' },
      { size: 2, granted: 1, rejected: 0, role: 'leader' },
      { size: 3, granted: 1, rejected: 0, role: 'leader' },
      { size: 3, granted: 0, rejected: 1, role: 'candidate' },
      { size: 3, granted: 1, rejected: 1, role: 'leader' },
      { size: 3, granted: 0, rejected: 2, role: 'follower' },
      { size: 4, granted: 1, rejected: 0, role: 'candidate' },
      { size: 4, granted: 2, rejected: 0, role: 'leader' },
      { size: 5, granted: 1, rejected: 1, role: 'candidate' },
      { size: 5, granted: 2, rejected: 2, role: 'leader' },
      { size: 5, granted: 1, rejected: 3, role: 'follower' },
    ]
    for (const { size, granted, rejected, role } of outcomes) {
      const node = testNode({ voters: Array.from({ length: size }, (_, i) => i + 1) }, plain)
      node.raft.campaign()
      settle(node)
      for (let i = 0; i < granted; i++) node.raft.step(from(2 + i, 'MsgVoteResp', voteFor(node)))
      for (let i = 0; i < rejected; i++)
        node.raft.step(from(2 + granted + i, 'MsgVoteResp', { reject: true }))
      assert.equal(roleOf(node), role, JSON.stringify({ size, granted, rejected }))
    }
  })

  it('a duplicate vote counts only once (§5.2)', () => {
    const node = testNode({ voters: [1, 2, 3, 4, 5] }, plain)
    node.raft.campaign()
    settle(node)
    for (let i = 0; i < 3; i++) node.raft.step(from(2, 'MsgVoteResp', voteFor(node)))
    assert.equal(roleOf(node), 'candidate')
  })

  it('a server votes for only the first candidate of a term, and grants its repeated request (§5.2)', () => {
    const node = withLog([1])
    for (const candidate of [2, 3, 2])
      node.raft.step(from(candidate, 'MsgVote', { term: 2, index: 1, logTerm: 1 }))
    const responses = settle(node).map(({ to, reject }) => [to, reject])
    assert.deepEqual(responses, [
      [2, false],
      [3, true],
      [2, false],
    ])
  })

  it('a server remembers its vote across a restart (§5.2, figure 2)', () => {
    const node = testNode({ voters: three }, { ...plain, hardState: { term: 2, vote: 2, commit: 0 } })
    for (const candidate of [3, 2]) node.raft.step(from(candidate, 'MsgVote', { term: 2 }))
    const responses = settle(node).map(({ to, reject }) => [to, reject])
    assert.deepEqual(responses, [
      [3, true],
      [2, false],
    ])
  })

  it('a new leader contacts all servers immediately (§5.2)', () => {
    const node = withLog([1])
    assert.deepEqual(kindsOf(win(node, [2])), ['MsgApp to 2', 'MsgApp to 3'])
  })

  it('a candidate follows a leader of the same or a later term, but not of an older term (§5.2)', () => {
    for (const [term, role] of [
      [1, 'candidate'],
      [2, 'follower'],
      [3, 'follower'],
    ] as const) {
      const node = withLog([1])
      node.raft.campaign()
      node.raft.step(from(2, 'MsgApp', { term, index: 1, logTerm: 1 }))
      assert.deepEqual([roleOf(node), node.raft.lead], [role, role === 'follower' ? 2 : 0])
    }
  })

  it('a split vote elects no leader, and each candidate times out and starts a new term (§5.2)', () => {
    const cluster = new Cluster({ voters: [1, 2, 3, 4] })
    cluster.at(1).raft.campaign()
    cluster.at(2).raft.campaign()
    // 3 receives the request of 1 first, and 4 that of 2.
    cluster.isLost = ({ from: sender, to, kind }) =>
      kind === 'MsgVote' && ((sender === 1 && to === 4) || (sender === 2 && to === 3))
    cluster.settle()
    assert.deepEqual(
      [1, 2].map(id => roleOf(cluster.at(id))),
      ['candidate', 'candidate'],
    )
    cluster.heal()
    ticksToCampaign(cluster.at(1))
    cluster.settle()
    assert.deepEqual([roleOf(cluster.at(1)), cluster.at(1).raft.term], ['leader', 2])
  })

  it('each election timeout is drawn uniformly from T to 2T - 1 (§5.2)', () => {
    const node = testNode({ voters: three }, plain)
    const drawn = Array.from({ length: 1_000 }, () => ticksToCampaign(node))
    const counts = new Map<number, number>()
    for (const ticks of drawn) counts.set(ticks, (counts.get(ticks) ?? 0) + 1)
    assert.deepEqual(
      [...counts.keys()].sort((a, b) => a - b),
      Array.from({ length: electionTick }, (_, i) => electionTick + i),
    )
    for (const [ticks, count] of counts) assert.ok(count > 60 && count < 140, `${ticks} ticks ${count} times`)
  })

  it('usually a single server times out first, so split votes are rare (§5.2)', () => {
    const nodes = [1, 2, 3, 4, 5].map(seed =>
      testNode({ voters: three }, { ...plain, random: new Prng(seed) }),
    )
    let ties = 0
    for (let round = 0; round < 1_000; round++) {
      const timeouts = nodes.map(ticksToCampaign)
      const first = Math.min(...timeouts)
      if (timeouts.filter(ticks => ticks === first).length > 1) ties++
    }
    // With five draws from ten values, the lowest is tied 23% of the time.
    assert.ok(ties < 300, `${ties} of 1,000`)
  })

  it('a leader keeps sending heartbeats to all followers (§5.2)', () => {
    const node = testNode({ voters: three }, { ...plain, heartbeatTick: 3 })
    elect(node)
    for (let round = 0; round < 5; round++) {
      tick(node, 2)
      assert.deepEqual(kindsOf(settle(node)), [])
      tick(node, 1)
      assert.deepEqual(kindsOf(settle(node)), ['MsgHeartbeat to 2', 'MsgHeartbeat to 3'])
    }
  })
})

describe('log replication', () => {
  it('a leader appends a proposal and sends it to all followers in parallel (§5.3)', () => {
    const node = testNode({ voters: three }, plain)
    elect(node)
    node.raft.propose(fromUtf8('a'))
    const sent = take(node)
    assert.deepEqual(kindsOf(sent), ['MsgApp to 2', 'MsgApp to 3'])
    const entry: Entry = { term: 1, index: 2, kind: 'normal', data: fromUtf8('a') }
    assert.deepEqual(node.appends[0]?.entries, [entry])
    for (const { index, logTerm, entries } of sent)
      assert.deepEqual({ index, logTerm, entries }, { index: 1, logTerm: 1, entries: [entry] })
  })

  it('an entry commits once it is durable on a majority, with or without the leader (§5.3)', () => {
    const outcomes = [
      { size: 1, acks: [1], isCommitted: true },
      { size: 3, acks: [1], isCommitted: false },
      { size: 3, acks: [1, 2], isCommitted: true },
      { size: 3, acks: [2, 3], isCommitted: true },
      { size: 4, acks: [1, 2], isCommitted: false },
      { size: 4, acks: [1, 2, 4], isCommitted: true },
      { size: 5, acks: [1, 2], isCommitted: false },
      { size: 5, acks: [1, 3, 5], isCommitted: true },
    ]
    for (const { size, acks, isCommitted } of outcomes) {
      const node = testNode({ voters: Array.from({ length: size }, (_, i) => i + 1) }, plain)
      elect(node)
      node.raft.propose(fromUtf8('a'))
      take(node)
      for (const id of acks) {
        if (id === 1) sync(node)
        else node.raft.step(from(id, 'MsgAppResp', { index: 2 }))
      }
      assert.equal(commitOf(node) === 2, isCommitted, JSON.stringify({ size, acks }))
    }
  })

  it('committing an entry commits all earlier entries, including those of former leaders (§5.3)', () => {
    const node = withLog([1, 2, 2])
    win(node, [2])
    node.raft.step(from(2, 'MsgAppResp', { term: 3, index: 4 }))
    take(node)
    assert.deepEqual(
      node.applies.flatMap(({ entries }) => entries.map(({ term, index }) => [term, index])),
      [
        [1, 1],
        [2, 2],
        [2, 3],
        [3, 4],
      ],
    )
  })

  it('a follower applies committed entries in log order (§5.3)', () => {
    const node = testNode({ voters: three }, plain)
    node.raft.step(from(2, 'MsgApp', { entries: entriesOf([1, 1, 1]) }))
    settle(node)
    assert.equal(node.raft.basicStatus().applied, 0)
    node.raft.step(from(2, 'MsgApp', { index: 3, logTerm: 1, commit: 2 }))
    take(node)
    assert.deepEqual(
      node.applies.flatMap(({ entries }) => entries.map(({ index }) => index)),
      [1, 2],
    )
  })

  it('a follower does not commit beyond the entries that an append has matched (§5.3, figure 2)', () => {
    const node = withLog([1, 1, 1])
    node.raft.step(from(2, 'MsgApp', { term: 2, entries: entriesOf([1]), commit: 3 }))
    assert.equal(commitOf(node), 1)
  })

  it('a heartbeat carries no commit index beyond the follower’s match index (§5.3)', () => {
    const cluster = new Cluster({ voters: three })
    cluster.campaign(1)
    cluster.isLost = ({ to }) => to === 3
    cluster.propose(1)
    assert.equal(commitOf(cluster.at(1)), 2)
    tick(cluster.at(1), 1)
    const reported = take(cluster.at(1)).filter(({ kind }) => kind === 'MsgHeartbeat')
    assert.deepEqual(
      reported.map(({ to, commit }) => [to, commit]),
      [
        [2, 2],
        [3, 1],
      ],
    )
  })

  it('a follower rejects an append if it lacks the preceding entry (§5.3)', () => {
    for (const [index, logTerm, reject] of [
      [0, 0, false],
      [1, 1, false],
      [2, 2, false],
      [1, 2, true],
      [2, 1, true],
      [3, 3, true],
    ] as const) {
      const node = withLog([1, 2])
      node.raft.step(from(2, 'MsgApp', { term: 3, index, logTerm }))
      const [response] = settle(node)
      assert.deepEqual([response?.kind, response?.index, response?.reject], ['MsgAppResp', index, reject])
      assert.deepEqual(termsOf(node), [1, 2])
    }
  })

  it('a follower truncates its log at the first conflicting entry and keeps matching entries (§5.3)', () => {
    for (const [after, terms, log] of [
      [2, [3], [1, 2, 3]],
      [1, [3, 4], [1, 3, 4]],
      [0, [1], [1, 2]],
      [0, [3], [3]],
      [0, [1, 2, 4], [1, 2, 4]],
    ] as const) {
      const node = withLog([1, 2])
      const logTerm = [0, 1, 2][after]!
      node.raft.step(from(2, 'MsgApp', { term: 4, index: after, logTerm, entries: entriesOf(terms, after) }))
      settle(node)
      assert.deepEqual(termsOf(node), log)
      assert.equal(node.storage.term(log.length), log.at(-1), 'on disk as well')
    }
  })

  it('a duplicate append changes nothing and is acknowledged again (§5.5)', () => {
    const node = withLog([1])
    const append = from(2, 'MsgApp', { term: 2, index: 1, logTerm: 1, entries: entriesOf([2, 2], 1) })
    for (let i = 0; i < 2; i++) {
      node.raft.step(append)
      assert.deepEqual(
        settle(node).map(({ index, reject }) => [index, reject]),
        [[3, false]],
      )
      assert.deepEqual(termsOf(node), [1, 2, 2])
    }
  })

  // Figure 7: what a leader of term 8 may find.
  const leaderLog = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6]
  const figure7: readonly { name: string; terms: readonly number[] }[] = [
    { name: 'lacks an entry', terms: [1, 1, 1, 4, 4, 5, 5, 6, 6] },
    { name: 'lacks many entries', terms: [1, 1, 1, 4] },
    { name: 'has one extra entry', terms: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6] },
    { name: 'has extra entries of a later term', terms: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7] },
    { name: 'has conflicting entries at the end', terms: [1, 1, 1, 4, 4, 4, 4] },
    { name: 'has conflicting entries of two terms', terms: [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3] },
  ]
  for (const { name, terms } of figure7)
    it(`a leader repairs the log of a follower that ${name} (§5.3, figure 7)`, () => {
      const leader = withLog(leaderLog, { term: 7 })
      const follower = withLog(terms, { term: 7, id: 2 })
      let inFlight = win(leader, [3])
      let appends = 0
      while (inFlight.length > 0) {
        const forFollower = inFlight.filter(({ to }) => to === 2)
        appends += forFollower.length
        for (const message of forFollower) follower.raft.step(message)
        for (const response of settle(follower)) leader.raft.step(response)
        inFlight = settle(leader)
      }
      assert.deepEqual(termsOf(leader), [...leaderLog, 8], 'it never overwrites or deletes its own entries')
      assert.deepEqual(termsOf(follower), termsOf(leader))
      assert.equal(leader.raft.progressOf(2)?.match, 11)
      // A rejection names a term, not an entry. Finding the fork takes one round trip per term, and two more repair it.
      assert.ok(appends <= 4, `${appends} appends`)
    })

  it('a leader resends lost entries until the follower has them, even after replying to the client (§5.3)', () => {
    const cluster = new Cluster({ voters: three })
    cluster.campaign(1)
    cluster.isLost = ({ to }) => to === 3
    for (let i = 0; i < 5; i++) cluster.propose(1)
    assert.deepEqual([commitOf(cluster.at(1)), cluster.at(3).raft.lastIndex], [6, 1])
    cluster.heal()
    cluster.heartbeat(1)
    assert.deepEqual([cluster.at(3).raft.lastIndex, commitOf(cluster.at(3))], [6, 6])
  })

  it('one slow follower does not delay commits (§5.3, §2)', () => {
    const cluster = new Cluster({ voters: three })
    cluster.campaign(1)
    cluster.isLost = ({ to }) => to === 3
    for (let i = 0; i < 20; i++) cluster.propose(1)
    assert.deepEqual(
      [1, 2].map(id => commitOf(cluster.at(id))),
      [21, 21],
    )
  })
})

describe('safety', () => {
  it('a vote request identifies the candidate’s last entry (§5.4.1)', () => {
    const node = withLog([1, 2, 2])
    node.raft.campaign()
    for (const { kind, term, index, logTerm } of take(node))
      assert.deepEqual({ kind, term, index, logTerm }, { kind: 'MsgVote', term: 3, index: 3, logTerm: 2 })
  })

  it('a voter denies its vote when its own log is more up to date: by last term, then by length (§5.4.1)', () => {
    for (const [own, index, logTerm, reject] of [
      [[1], 1, 1, false],
      [[1], 2, 1, false],
      [[1, 1], 1, 1, true],
      [[1], 1, 2, false],
      [[1], 2, 2, false],
      [[1, 1], 1, 2, false],
      [[2], 1, 1, true],
      [[2], 9, 1, true],
      [[1, 2], 1, 1, true],
    ] as const) {
      const node = withLog(own)
      node.raft.step(from(3, 'MsgVote', { term: 3, index, logTerm }))
      const [response] = settle(node)
      assert.equal(response?.reject, reject, JSON.stringify({ own, index, logTerm }))
    }
  })

  it('a candidate that lacks a committed entry is not elected (§5.4.1)', () => {
    const cluster = new Cluster({ voters: three })
    cluster.campaign(1)
    cluster.isLost = ({ to }) => to === 3
    cluster.propose(1)
    cluster.only(2, 3)
    cluster.campaign(3)
    assert.equal(cluster.at(3).raft.isLeader, false)
    cluster.campaign(2)
    assert.equal(cluster.at(2).raft.isLeader, true)
    assert.deepEqual(termsOf(cluster.at(3)).slice(0, 2), [1, 1])
  })

  it('entries of an earlier term are not committed by counting replicas (§5.4.2)', () => {
    for (const [acknowledged, commit] of [
      [1, 0],
      [2, 0],
      [3, 3],
    ] as const) {
      const node = withLog([1, 2])
      win(node, [2])
      node.raft.step(from(2, 'MsgAppResp', { term: 3, index: acknowledged }))
      assert.equal(commitOf(node), commit, `acknowledged to ${acknowledged}`)
    }
  })

  /**
   * Figure 8 up to (c). Replica 1 led term 1 and replicated entry 2 only to replica 2. Replica 5 led term 2 and did not
   * replicate its own entry 2. Now replica 1 leads term 3 and has replicated the old entry 2 to replicas 3 and 4, but
   * not yet its first entry of term 3.
   */
  function figure8(): Cluster {
    // One entry per message, so that the network can drop one and deliver the other.
    const cluster = new Cluster({ voters: [1, 2, 3, 4, 5] }, { ...plain, maxSizePerMsg: 1 })
    cluster.campaign(1)
    cluster.only(1, 2)
    cluster.propose(1)
    cluster.isLost = ({ kind, to }) => kind === 'MsgApp' || to === 1 || to === 2
    cluster.campaign(5)
    assert.equal(cluster.at(5).raft.isLeader, true)
    cluster.isLost = ({ from: sender, to, index, entries }) =>
      sender === 5 ||
      to === 5 ||
      (entries.some(({ term }) => term === 3) && cluster.at(to).raft.lastIndex === index)
    comesBack(cluster, 1)
    const logs = [1, 2, 3, 4, 5].map(id => termsOf(cluster.at(id)))
    assert.deepEqual(logs, [
      [1, 1, 3],
      [1, 1],
      [1, 1],
      [1, 1],
      [1, 2],
    ])
    return cluster
  }

  /**
   * A former leader returns and campaigns twice, because the others have already voted in the term of its first try.
   */
  function comesBack(cluster: Cluster, id: number): void {
    cluster.at(id).raft.stepDown()
    cluster.campaign(id)
    cluster.campaign(id)
  }

  /** Replica 1 is down. Replica 5 returns and campaigns until the others have seen its term. */
  function fifthCampaigns(cluster: Cluster): void {
    cluster.only(2, 3, 4, 5)
    comesBack(cluster, 5)
  }

  it('an uncommitted entry of an earlier term may be lost even if a majority has it (§5.4.2, figure 8 d)', () => {
    const cluster = figure8()
    assert.deepEqual(
      [3, 4].map(id => cluster.at(1).raft.progressOf(id)?.match),
      [2, 2],
    )
    assert.equal(commitOf(cluster.at(1)), 1)
    fifthCampaigns(cluster)
    assert.deepEqual(
      [2, 3, 4, 5].map(id => termsOf(cluster.at(id))),
      Array(4).fill([1, 2, 4]),
    )
  })

  it('an entry of an earlier term commits with a later entry of the leader’s term and cannot be lost (§5.4.2, figure 8 e)', () => {
    const cluster = figure8()
    cluster.only(1, 3, 4)
    cluster.heartbeat(1)
    assert.equal(commitOf(cluster.at(1)), 3)
    fifthCampaigns(cluster)
    assert.equal(cluster.at(5).raft.isLeader, false)
    cluster.campaign(3)
    assert.deepEqual(
      [2, 3, 4, 5].map(id => termsOf(cluster.at(id)).slice(0, 3)),
      Array(4).fill([1, 1, 3]),
    )
  })
})

describe('membership changes', () => {
  const change = (...changes: ConfChange['changes']): ConfChange => ({
    transition: 'auto',
    changes,
    context: emptyBytes,
  })
  const joint = { voters: [1, 4, 5], votersOutgoing: three }

  it('a joint election needs separate majorities of the old and the new voters (§6)', () => {
    for (const [granted, isElected] of [
      [[2, 3], false],
      [[4, 5], false],
      [[2, 4], true],
    ] as const) {
      const node = testNode(joint, plain)
      node.raft.campaign()
      settle(node)
      for (const id of granted) node.raft.step(from(id, 'MsgVoteResp', voteFor(node)))
      assert.equal(node.raft.isLeader, isElected, granted.join())
    }
  })

  it('a joint configuration replicates to both sets of voters and commits with a majority of each (§6)', () => {
    const node = testNode(joint, plain)
    elect(node)
    node.raft.propose(fromUtf8('a'))
    assert.deepEqual(
      settle(node).map(({ to }) => to),
      [2, 3, 4, 5],
    )
    node.raft.step(from(2, 'MsgAppResp', { index: 2 }))
    node.raft.step(from(3, 'MsgAppResp', { index: 2 }))
    assert.equal(commitOf(node), 1, 'all of the old have it')
    node.raft.step(from(4, 'MsgAppResp', { index: 2 }))
    assert.equal(commitOf(node), 2)
    node.raft.propose(fromUtf8('b'))
    settle(node)
    node.raft.step(from(4, 'MsgAppResp', { index: 3 }))
    node.raft.step(from(5, 'MsgAppResp', { index: 3 }))
    assert.equal(commitOf(node), 2, 'all of the new have it')
    node.raft.step(from(2, 'MsgAppResp', { index: 3 }))
    assert.equal(commitOf(node), 3)
  })

  it('a server that is only among the old voters may lead a joint configuration (§6)', () => {
    const node = testNode({ voters: [2, 3], votersOutgoing: [1, 2, 3] }, plain)
    elect(node)
    assert.equal(node.raft.isLeader, true)
  })

  it('a configuration takes effect when its entry is applied, at the same index on every server (§6, here as in etcd)', () => {
    const node = testNode({ voters: three }, plain)
    elect(node)
    node.raft.proposeConfChange(change({ kind: 'removeNode', replica: 3 }))
    settle(node)
    assert.deepEqual(node.raft.status().config.voters, three)
    node.raft.step(from(3, 'MsgAppResp', { index: 2 }))
    settle(node)
    assert.deepEqual(node.raft.status().config.voters, [1, 2])
  })

  it('a change is rejected until the previous change is applied (thesis §4.1)', () => {
    const node = testNode({ voters: three }, plain)
    elect(node)
    const add = (replica: number) => node.raft.proposeConfChange(change({ kind: 'addNode', replica }))
    assert.deepEqual([add(4), add(5)], ['ok', 'confChangePending'])
    settle(node)
    node.raft.step(from(2, 'MsgAppResp', { index: 2 }))
    settle(node)
    assert.equal(add(5), 'ok')
  })

  it('a new leader makes no change until it has applied all inherited entries (thesis §4.1)', () => {
    const node = withLog([1, 1])
    win(node, [2])
    const add = () => node.raft.proposeConfChange(change({ kind: 'addNode', replica: 4 }))
    assert.equal(add(), 'confChangePending')
    node.raft.step(from(2, 'MsgAppResp', { term: 2, index: 3 }))
    settle(node)
    assert.equal(add(), 'ok')
  })

  it('a removed leader steps down once the change is committed, not before (§6)', () => {
    const node = testNode({ voters: three }, plain)
    elect(node)
    node.raft.proposeConfChange(change({ kind: 'removeNode', replica: 1 }))
    settle(node)
    assert.equal(node.raft.isLeader, true)
    node.raft.step(from(2, 'MsgAppResp', { index: 2 }))
    settle(node)
    assert.equal(roleOf(node), 'follower')
    tick(node, 5 * electionTick)
    assert.equal(roleOf(node), 'follower')
  })

  it('a server with a live leader ignores the vote requests and terms of removed servers (§6)', () => {
    const node = testNode({ voters: three })
    node.raft.raft.setElectionTimeout(2 * electionTick)
    node.raft.step(from(2, 'MsgHeartbeat'))
    settle(node)
    tick(node, electionTick - 1)
    const request = from(9, 'MsgVote', { term: 7 })
    node.raft.step(request)
    assert.deepEqual([settle(node), node.raft.term], [[], 1])
    tick(node, 1)
    node.raft.step(request)
    assert.deepEqual(
      settle(node).map(({ kind, term, reject }) => [kind, term, reject]),
      [['MsgVoteResp', 7, false]],
    )
  })

  it('a learner receives entries but does not count toward a commit (thesis §4.2.1)', () => {
    const node = testNode({ voters: [1, 2], learners: [3] }, plain)
    elect(node)
    node.raft.step(from(3, 'MsgAppResp', { index: 1 }))
    settle(node)
    node.raft.propose(fromUtf8('a'))
    assert.deepEqual(kindsOf(settle(node)), ['MsgApp to 2', 'MsgApp to 3'])
    node.raft.step(from(3, 'MsgAppResp', { index: 2 }))
    assert.equal(commitOf(node), 1)
    node.raft.step(from(2, 'MsgAppResp', { index: 2 }))
    assert.equal(commitOf(node), 2)
  })

  it('a learner does not campaign (thesis §4.2.1)', () => {
    const node = testNode({ voters: [2, 3], learners: [1] }, plain)
    tick(node, 5 * electionTick)
    node.raft.campaign()
    assert.deepEqual([roleOf(node), settle(node)], ['follower', []])
  })

  it('a learner forgets a leader that has been silent for an election timeout', () => {
    const node = testNode({ voters: [2, 3], learners: [1] }, plain)
    node.raft.step(from(2, 'MsgHeartbeat', { term: 1 }))
    tick(node, electionTick - 1)
    assert.equal(node.raft.lead, 2)
    tick(node, electionTick)
    assert.deepEqual([node.raft.lead, roleOf(node)], [0, 'follower'])
    node.raft.step(from(3, 'MsgHeartbeat', { term: 2 }))
    assert.equal(node.raft.lead, 3)
  })

  it('a candidate does not request votes from learners (thesis §4.2.1)', () => {
    const node = testNode({ voters: [1, 2], learners: [3] }, plain)
    node.raft.campaign()
    assert.deepEqual(kindsOf(take(node)), ['MsgVote to 2'])
  })
})

describe('snapshots', () => {
  it('a leader sends a snapshot and then later entries if it has discarded a follower’s next entry (§7)', () => {
    const cluster = new Cluster({ voters: three })
    cluster.campaign(1)
    cluster.isLost = ({ to }) => to === 3
    for (let i = 0; i < 4; i++) cluster.propose(1)
    const { storage } = cluster.at(1)
    storage.saveSnapshot(snapshotAt(4, 1))
    storage.compact(4)
    cluster.heal()
    const sent: string[] = []
    cluster.isLost = ({ kind, to }) => {
      if (to === 3) sent.push(kind)
      return false
    }
    cluster.heartbeat(1)
    assert.equal(sent.filter(kind => kind === 'MsgSnap').length, 1)
    const { raft, storage: received } = cluster.at(3)
    assert.deepEqual([received.saved.meta.index, raft.firstIndex, raft.lastIndex], [4, 5, 5])
    assert.equal(commitOf(cluster.at(3)), 5)
  })

  it('a newer snapshot replaces the whole log and the configuration (§7)', () => {
    const node = withLog([1, 1, 2])
    const snapshot = snapshotAt(7, 3, { voters: [1, 2, 4] })
    node.raft.step(from(2, 'MsgSnap', { term: 3, snapshot }))
    assert.deepEqual(
      settle(node).map(({ kind, index, reject }) => [kind, index, reject]),
      [['MsgAppResp', 7, false]],
    )
    const { commit, applied, lastIndex, config } = node.raft.status()
    assert.deepEqual([commit, applied, lastIndex, config.voters], [7, 7, 7, [1, 2, 4]])
  })

  it('a snapshot is acknowledged only after it is durable (§7)', () => {
    const node = withLog([1])
    node.raft.step(from(2, 'MsgSnap', { term: 3, snapshot: snapshotAt(7, 3) }))
    assert.deepEqual(take(node), [])
    assert.deepEqual(kindsOf(sync(node)), ['MsgAppResp to 2'])
  })

  it('a snapshot of a prefix of the log preserves the later entries (§7)', () => {
    const node = withLog([1, 1, 2, 2])
    node.raft.step(from(2, 'MsgSnap', { term: 2, snapshot: snapshotAt(3, 2) }))
    settle(node)
    assert.deepEqual([node.raft.firstIndex, termsOf(node), commitOf(node)], [1, [1, 1, 2, 2], 3])
  })

  it('a snapshot older than the installed one changes nothing (§7)', () => {
    const node = withLog([1, 1, 2])
    node.raft.step(from(2, 'MsgSnap', { term: 3, snapshot: snapshotAt(7, 3) }))
    settle(node)
    node.raft.step(from(2, 'MsgSnap', { term: 3, snapshot: snapshotAt(5, 3) }))
    const [response] = settle(node)
    assert.deepEqual([response?.index, node.raft.lastIndex, commitOf(node)], [7, 7, 7])
  })

  it('a snapshot’s last index and term are used in the consistency check of the next entry (§7)', () => {
    for (const [logTerm, reject] of [
      [3, false],
      [2, true],
    ] as const) {
      const node = withLog([1])
      node.raft.step(from(2, 'MsgSnap', { term: 3, snapshot: snapshotAt(7, 3) }))
      settle(node)
      node.raft.step(from(2, 'MsgApp', { term: 4, index: 7, logTerm, entries: entriesOf([4], 7) }))
      assert.deepEqual(
        settle(node).map(each => each.reject),
        [reject],
      )
    }
  })
})

describe('clients', () => {
  it('a leader commits an empty entry at the start of its term to learn the commit index (§8)', () => {
    const node = withLog([1])
    win(node, [2])
    const { entries } = node.raft.raft.log.unstable
    assert.deepEqual(termsOf(node), [1, 2])
    assert.deepEqual([entries, node.storage.entries(2, 3, 1_000)], [[], [{ ...entriesOf([2], 1)[0] }]])
    assert.equal(commitOf(node), 0)
    node.raft.step(from(3, 'MsgAppResp', { term: 2, index: 2 }))
    assert.equal(commitOf(node), 2)
  })

  it('a server that is not the leader definitely rejects a proposal (§8)', () => {
    const node = withLog([1])
    assert.equal(node.raft.propose(fromUtf8('a')), 'noLeader')
    node.raft.step(from(2, 'MsgHeartbeat'))
    assert.equal(node.raft.propose(fromUtf8('a')), 'notLeader')
    assert.deepEqual(termsOf(node), [1])
  })

  /** Returns the read states of a leader of three after `responding` have acknowledged the heartbeat for the read. */
  function read(node: TestNode, responding: readonly number[]): readonly number[] {
    node.raft.readIndex(fromUtf8('r'))
    const heartbeats = node.raft.ready().messages.filter(({ kind }) => kind === 'MsgHeartbeat')
    for (const { to, context } of heartbeats)
      if (responding.includes(to))
        node.raft.step(from(to, 'MsgHeartbeatResp', { term: node.raft.term, context }))
    return node.raft.hasReady() ? node.raft.ready().readStates.map(({ index }) => index) : []
  }

  it('a read is served only after a majority has confirmed the leadership (§8, thesis §6.4)', () => {
    for (const [responding, responses] of [
      [[], []],
      [[3], [1]],
      [[2, 3], [1]],
    ] as const) {
      const node = testNode({ voters: three }, plain)
      elect(node)
      assert.deepEqual(read(node, responding), responses)
    }
  })

  it('a leader serves no read before its first commit, since its commit index may be stale (§8, thesis §6.4)', () => {
    const node = withLog([1, 1])
    win(node, [2])
    assert.deepEqual(read(node, [2, 3]), [])
    node.raft.step(from(2, 'MsgAppResp', { term: 2, index: 3 }))
    const heartbeat = take(node).find(({ kind }) => kind === 'MsgHeartbeat')!
    node.raft.step(from(2, 'MsgHeartbeatResp', { term: 2, context: heartbeat.context }))
    assert.deepEqual(
      node.raft.ready().readStates.map(({ index }) => index),
      [3],
    )
  })

  it('a follower’s read waits for a read index that the leader has confirmed (thesis §6.4)', () => {
    const follower = testNode({ voters: three }, plain)
    follower.raft.step(from(2, 'MsgHeartbeat'))
    follower.raft.readIndex(fromUtf8('r'))
    const requested = settle(follower).find(({ kind }) => kind === 'MsgReadIndex')!
    assert.equal(requested.to, 2)
    const leader = testNode({ voters: three }, plain)
    elect(leader)
    leader.raft.step({ ...requested, to: 1, from: 3 })
    const heartbeat = take(leader).find(({ to }) => to === 2)!
    leader.raft.step(from(2, 'MsgHeartbeatResp', { context: heartbeat.context }))
    const response = take(leader).find(({ kind }) => kind === 'MsgReadIndexResp')!
    assert.deepEqual([response.to, response.index], [3, 1])
    follower.raft.step({ ...response, to: 1, from: 2 })
    assert.deepEqual(follower.raft.ready().readStates, [{ index: 1, context: fromUtf8('r') }])
  })
})

describe('a leadership transfer', () => {
  it('goes to a server with the whole log, which campaigns immediately in a new term (thesis §3.10)', () => {
    const cluster = new Cluster({ voters: three })
    cluster.campaign(1)
    cluster.isLost = ({ to, kind }) => to === 3 && kind === 'MsgApp'
    cluster.propose(1)
    cluster.at(1).raft.transferLeader(3)
    cluster.settle()
    assert.equal(cluster.at(1).raft.isLeader, true, 'it waits for the entries')
    cluster.heal()
    cluster.heartbeat(1)
    assert.deepEqual(
      [roleOf(cluster.at(1)), roleOf(cluster.at(3)), cluster.at(3).raft.term],
      ['follower', 'leader', 2],
    )
  })

  it('blocks new proposals and is aborted after an election timeout (thesis §3.10)', () => {
    const node = testNode({ voters: three }, plain)
    elect(node)
    node.raft.transferLeader(2)
    assert.equal(node.raft.propose(fromUtf8('a')), 'transferring')
    tick(node, electionTick)
    assert.equal(node.raft.propose(fromUtf8('a')), 'ok')
  })

  it('wins votes even from servers that have a live leader (thesis §4.2.3)', () => {
    const node = testNode({ voters: three })
    node.raft.step(from(2, 'MsgHeartbeat'))
    node.raft.step(from(3, 'MsgVote', { term: 2, context: fromLatin1('CampaignTransfer') }))
    assert.deepEqual(
      settle(node)
        .filter(({ kind }) => kind === 'MsgVoteResp')
        .map(({ to, term, reject }) => [to, term, reject]),
      [[3, 2, false]],
    )
  })

  it('does not go to a learner (thesis §3.10, §4.2.1)', () => {
    const node = testNode({ voters: [1, 2], learners: [3] }, plain)
    elect(node)
    node.raft.step(from(3, 'MsgAppResp', { index: 1 }))
    settle(node)
    node.raft.transferLeader(3)
    assert.deepEqual(kindsOf(settle(node)), [])
    assert.equal(node.raft.propose(fromUtf8('a')), 'ok')
  })
})

describe('a partitioned leader', () => {
  it('steps down after an election timeout without a response from a majority (thesis §6.2)', () => {
    for (const [responding, isLeader] of [
      [[], false],
      [[2], false],
      [[2, 3], true],
    ] as const) {
      const node = testNode({ voters: [1, 2, 3, 4, 5] })
      elect(node)
      for (let i = 0; i < 3 * electionTick; i++) {
        tick(node, 1)
        for (const id of responding) node.raft.step(from(id, 'MsgHeartbeatResp'))
      }
      assert.equal(node.raft.isLeader, isLeader, `answered by ${responding.join()}`)
    }
  })
})

describe('a pre-vote', () => {
  const requesting = { preVote: true, checkQuorum: true }

  it('precedes a term increase, so only a server that could win changes other servers’ terms (thesis §9.6)', () => {
    const node = testNode({ voters: three }, requesting)
    node.raft.campaign()
    assert.deepEqual(
      take(node).map(({ kind, term }) => [kind, term]),
      [
        ['MsgPreVote', 1],
        ['MsgPreVote', 1],
      ],
    )
    settle(node)
    assert.deepEqual([roleOf(node), node.raft.term], ['preCandidate', 0])
    node.raft.step(from(2, 'MsgPreVoteResp', voteFor(node)))
    assert.deepEqual([roleOf(node), node.raft.term], ['candidate', 1])
    assert.deepEqual(kindsOf(take(node)), ['MsgVote to 2', 'MsgVote to 3'])
  })

  it('is retried only after another election timeout (§5.2, thesis §9.6)', () => {
    const node = testNode({ voters: three }, requesting)
    node.raft.campaign()
    settle(node)
    tick(node, electionTick - 1)
    assert.deepEqual(settle(node), [])
    tick(node, electionTick)
    assert.deepEqual(kindsOf(settle(node)), ['MsgPreVote to 2', 'MsgPreVote to 3'])
  })

  it('changes nothing if a majority rejects it (thesis §9.6)', () => {
    const node = testNode({ voters: three }, requesting)
    node.raft.campaign()
    settle(node)
    for (const id of [2, 3]) node.raft.step(from(id, 'MsgPreVoteResp', { reject: true }))
    assert.deepEqual([roleOf(node), node.raft.term], ['follower', 1])
  })

  it('is not binding: it can be granted to several candidates and changes neither term nor vote (thesis §9.6)', () => {
    const node = withLog([1], requesting)
    const before = node.raft.raft.hardState()
    for (const id of [2, 3]) node.raft.step(from(id, 'MsgPreVote', { term: 2, index: 1, logTerm: 1 }))
    assert.deepEqual(
      settle(node).map(({ to, term, reject }) => [to, term, reject]),
      [
        [2, 2, false],
        [3, 2, false],
      ],
    )
    assert.deepEqual(node.raft.raft.hardState(), before)
  })

  it('is denied if the candidate’s log is behind or the voter has a live leader (thesis §9.6)', () => {
    const behind = withLog([1, 1], requesting)
    behind.raft.step(from(3, 'MsgPreVote', { term: 2, index: 1, logTerm: 1 }))
    assert.deepEqual(
      settle(behind).map(({ reject }) => reject),
      [true],
    )
    const content = withLog([1], requesting)
    content.raft.step(from(2, 'MsgHeartbeat'))
    settle(content)
    content.raft.step(from(3, 'MsgPreVote', { term: 2, index: 1, logTerm: 1 }))
    assert.deepEqual(settle(content), [])
  })

  it('prevents a partitioned server from deposing the leader when it reconnects (thesis §9.6)', () => {
    const cluster = new Cluster({ voters: three }, requesting)
    cluster.campaign(1)
    cluster.only(1, 2)
    for (let i = 0; i < 5 * electionTick; i++) {
      cluster.heartbeat(1)
      tick(cluster.at(3), 1)
      cluster.settle()
    }
    assert.equal(cluster.at(3).raft.term, 1)
    cluster.heal()
    cluster.campaign(3)
    cluster.heartbeat(1)
    assert.deepEqual(
      [cluster.at(1).raft.isLeader, cluster.at(3).raft.lead, cluster.at(3).raft.term],
      [true, 1, 1],
    )
  })
})
