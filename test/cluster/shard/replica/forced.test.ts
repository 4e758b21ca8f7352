import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Configuration, noConfState } from '../../../../src/cluster/shard/replica/configuration.ts'
import { forceConfiguration } from '../../../../src/cluster/shard/replica/forced.ts'

/** Replica i is on node n<i>. This directory belongs to n1. */
function configuration(voters: number[], more: Partial<Configuration['confState']> = {}): Configuration {
  const confState = { ...noConfState, voters, ...more }
  const ids = [...new Set([...voters, ...confState.votersOutgoing, ...confState.learners])]
  return {
    group: 3,
    index: 40,
    operation: 7,
    members: ids.map(replica => ({ replica, node: `n${replica}` })),
    confState,
  }
}

function verdict(of: Configuration, lost: readonly number[], wins = false) {
  const survivor = { replica: 1, configuration: of, applied: { index: 50, term: 2 }, lastIndex: 60 }
  return forceConfiguration(survivor, new Set(lost.map(id => `n${id}`)), wins, 99)
}

describe('a group that has permanently lost some nodes', () => {
  it('is unchanged while a majority of its voters survives', () => {
    assert.equal(verdict(configuration([1, 2, 3]), [3]).kind, 'healthy')
    assert.equal(verdict(configuration([2, 3, 4], { learners: [1] }), [4]).kind, 'healthy')
  })

  it('gets the surviving replica as its only voter, after all entries in its log', () => {
    const found = verdict(configuration([1, 2, 3]), [2, 3])
    assert.ok(found.kind === 'forced')
    assert.deepEqual(found.lost, ['n2', 'n3'])
    assert.deepEqual(found.configuration, {
      group: 3,
      index: 61,
      operation: 7,
      members: [{ replica: 1, node: 'n1' }],
      confState: { ...noConfState, voters: [1] },
      forced: { at: 99, applied: { index: 50, term: 2 } },
    })
  })

  it('may promote a learner if no voter survives', () => {
    assert.equal(verdict(configuration([2, 3, 4], { learners: [1] }), [2, 3, 4]).kind, 'forced')
  })

  it('is never recovered from a replica that has not joined it', () => {
    for (const wins of [false, true]) assert.equal(verdict(configuration([2]), [2], wins).kind, 'nonMember')
  })

  it('needs both halves of a joint configuration', () => {
    assert.equal(verdict(configuration([1, 2, 3], { votersOutgoing: [1, 4, 5] }), [4, 5]).kind, 'others')
    assert.equal(verdict(configuration([1, 2, 3], { votersOutgoing: [1, 2, 5] }), [5]).kind, 'healthy')
  })

  it('is not recovered here while voters survive elsewhere, unless this node is chosen to win', () => {
    const five = configuration([1, 2, 3, 4, 5])
    assert.deepEqual(verdict(five, [3, 4, 5]), { kind: 'others', nodes: ['n2'] })
    assert.equal(verdict(five, [3, 4, 5], true).kind, 'forced')
  })
})
