import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { emptyBytes, fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import {
  blankConfiguration,
  type ChangeContext,
  type Configuration,
  decodeChange,
  decodeConfiguration,
  encodeChange,
  encodeConfiguration,
  initialConfiguration,
  initialPosition,
  isJoint,
  nextConfiguration,
  noConfState,
  nodesOf,
} from '../../../../src/cluster/shard/replica/configuration.ts'

const corrupt = { name: 'RoundhouseError', code: 'CORRUPT' }
const json = (value: unknown) => fromUtf8(JSON.stringify(value))

const current: Configuration = {
  group: 3,
  index: 10,
  operation: 4,
  members: [
    { replica: 1, node: 'a' },
    { replica: 2, node: 'b' },
  ],
  confState: { ...noConfState, voters: [1], learners: [2] },
}

const id = fc.nat(Number.MAX_SAFE_INTEGER)
const plain = { noNullPrototype: true } as const
const member = fc.record({ replica: id, node: fc.string() }, plain)
const ids = fc.array(id, { maxLength: 5 })
const confState = fc.record(
  {
    voters: ids,
    votersOutgoing: ids,
    learners: ids,
    learnersNext: ids,
    autoLeave: fc.boolean(),
  },
  plain,
)
const configuration = fc.record(
  {
    group: id,
    index: id,
    operation: id,
    members: fc.array(member),
    confState,
    quarantined: fc.string(),
  },
  { ...plain, requiredKeys: ['group', 'index', 'operation', 'members', 'confState'] },
)

describe('an encoded configuration', () => {
  it('round-trips', () => {
    fc.assert(
      fc.property(configuration, each => {
        assert.deepEqual(decodeConfiguration(encodeConfiguration(each as Configuration)), each)
      }),
    )
  })

  it('is rejected if it is not JSON', () => {
    for (const bytes of [emptyBytes, fromUtf8('{'), Uint8Array.of(0xff, 0xfe)])
      assert.throws(() => decodeConfiguration(bytes), corrupt)
  })

  it('is rejected if a field is missing or has the wrong type', () => {
    const { confState: state } = current
    for (const value of [
      null,
      7,
      [],
      {},
      { ...current, group: '3' },
      { ...current, group: undefined },
      { ...current, index: 1.5 },
      { ...current, operation: null },
      { ...current, operation: 2 ** 60 },
      { ...current, members: undefined },
      { ...current, members: {} },
      { ...current, members: [null] },
      { ...current, members: [{ replica: 1 }] },
      { ...current, members: [{ replica: '1', node: 'a' }] },
      { ...current, confState: null },
      { ...current, confState: [] },
      { ...current, confState: { ...state, voters: undefined } },
      { ...current, confState: { ...state, votersOutgoing: 1 } },
      { ...current, confState: { ...state, learners: ['2'] } },
      { ...current, confState: { ...state, learnersNext: [0.5] } },
    ])
      assert.throws(() => decodeConfiguration(json(value)), corrupt, JSON.stringify(value))
  })
})

describe('an encoded change', () => {
  const change: ChangeContext = { operation: 5, expectedIndex: 10, added: [{ replica: 3, node: 'c' }] }

  it('round-trips', () => {
    assert.deepEqual(decodeChange(encodeChange(change)), change)
  })

  it('is empty when Raft leaves a joint configuration automatically', () => {
    assert.equal(decodeChange(emptyBytes), null)
  })

  it('is rejected if a field is missing or has the wrong type', () => {
    for (const value of [
      {},
      7,
      [],
      { ...change, operation: '5' },
      { ...change, expectedIndex: undefined },
      { ...change, added: undefined },
      { ...change, added: [{ replica: 3 }] },
    ])
      assert.throws(() => decodeChange(json(value)), corrupt, JSON.stringify(value))
    assert.throws(() => decodeChange(fromUtf8('{')), corrupt)
  })

  it('is rejected if it is null', () => {
    assert.throws(() => decodeChange(json(null)), corrupt)
  })
})

describe('the configuration after a change', () => {
  it('has the new index, the operation and the added node', () => {
    const next = { ...noConfState, voters: [1], learners: [2, 3] }
    const context = { operation: 5, expectedIndex: 10, added: [{ replica: 3, node: 'c' }] }
    assert.deepEqual(nextConfiguration(current, 12, next, context), {
      group: 3,
      index: 12,
      operation: 5,
      members: [...current.members, { replica: 3, node: 'c' }],
      confState: next,
    })
  })

  it('forgets the nodes of replicas that are no longer referenced', () => {
    const next = { ...noConfState, voters: [1] }
    const context = { operation: 5, expectedIndex: 10, added: [] }
    assert.deepEqual(nextConfiguration(current, 12, next, context).members, [{ replica: 1, node: 'a' }])
  })

  it('keeps the nodes of outgoing voters and of future learners', () => {
    const next = { ...noConfState, voters: [2], votersOutgoing: [1], learnersNext: [1] }
    const { members } = nextConfiguration(current, 12, next, { operation: 5, expectedIndex: 10, added: [] })
    assert.deepEqual(members, current.members)
  })

  it('keeps the highest operation when a joint configuration is left without a context', () => {
    assert.equal(nextConfiguration(current, 12, current.confState, null).operation, 4)
  })

  it('lists its members once each, in ID order', () => {
    const next = { ...noConfState, voters: [2, 9], votersOutgoing: [1, 2], learners: [5], learnersNext: [1] }
    const { members } = nextConfiguration(current, 12, next, null)
    assert.deepEqual(
      members.map(each => each.replica),
      [1, 2, 5, 9],
    )
  })

  it('does not carry a quarantine over', () => {
    const next = nextConfiguration({ ...current, quarantined: 'rot' }, 12, current.confState, null)
    assert.equal('quarantined' in next, false)
  })
})

describe('a configuration', () => {
  it('is joint while it has outgoing voters', () => {
    assert.equal(isJoint(current), false)
    assert.equal(
      isJoint({ ...current, confState: { ...noConfState, voters: [1], votersOutgoing: [2] } }),
      true,
    )
  })

  it('has no members in an uninitialized replica', () => {
    assert.deepEqual(blankConfiguration(7), {
      group: 7,
      index: 0,
      operation: 0,
      members: [],
      confState: noConfState,
    })
  })

  it('of a new group has the first replica as its only voter, at the index where the log starts', () => {
    const birth = initialConfiguration(7, { replica: 4, node: 'a' })
    assert.deepEqual(birth, {
      group: 7,
      index: 1,
      operation: 0,
      members: [{ replica: 4, node: 'a' }],
      confState: { ...noConfState, voters: [4] },
    })
    assert.deepEqual(initialPosition(birth), { index: 1, term: 1 })
  })

  it('of an uninitialized replica starts before the first entry', () => {
    assert.deepEqual(initialPosition(blankConfiguration(7)), { index: 0, term: 0 })
  })

  it('returns the node of each replica, and nothing for unknown replicas', () => {
    assert.deepEqual(nodesOf(current, [2, 1, 8]), ['b', 'a', ''])
  })
})
