import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { planRebalance } from '../../../../src/cluster/node/control/rebalancer.ts'
import { metaGroup } from '../../../../src/core/metadata/metadata.ts'
import { hash64, joinRequest, MetaShard, settings } from '../meta-shard.ts'

/** Completes every planned operation until the plan is empty. */
function settle(meta: MetaShard, down: readonly string[] = []): void {
  const never = () => false
  const isDown = (node: string) => down.includes(node)
  for (let round = 0; ; round++) {
    assert.ok(round < 50, 'the plan does not converge')
    const { metadata } = meta
    const plan = planRebalance({ metadata, isDown, isLost: never, isFull: never, hash64, movesMax: 24 })
    if (plan.operations.length === 0) return
    for (const request of plan.operations) meta.open(request)
    for (const { group } of plan.operations) meta.close(group)
  }
}

function add(meta: MetaShard, nodeId: string): void {
  meta.join(nodeId, { zone: nodeId[0]! })
  meta.run('META.STATE', { nodeId, state: 'member' })
}

/** Adds the nodes one at a time. The first letter of a node's ID is its zone. */
function grow(nodes: string, replicationFactor = 3): MetaShard {
  const [first, ...others] = nodes.split(' ') as [string, ...string[]]
  const meta = new MetaShard().found({
    settings: { ...settings, replicationFactor },
    node: { ...joinRequest(first, { zone: first[0]! }), metaReplica: 1 },
  })
  for (const nodeId of others) {
    add(meta, nodeId)
    settle(meta)
  }
  return meta
}

function voterZones({ metadata }: MetaShard, group: number): string {
  const { voters } = metadata.shards.get(group)!
  return voters
    .map(({ node }) => node[0])
    .sort()
    .join('')
}

describe('with three or more zones', () => {
  it('no zone holds three of the five metadata votes', () => {
    assert.equal(voterZones(grow('a1 a2 a3 b1 b2 b3 c1 c2 c3'), metaGroup), 'aabbc')
  })

  it('the meta shard has three voters if five would give one zone a majority', () => {
    assert.equal(voterZones(grow('a1 a2 a3 b1 c1'), metaGroup), 'abc')
  })

  it('a node that is down is not promoted for the sake of its zone', () => {
    const meta = grow('a1 a2 a3 b1 b2')
    add(meta, 'c1')
    settle(meta, ['c1'])
    assert.equal(voterZones(meta, metaGroup), 'aaabb')
    settle(meta)
    assert.equal(voterZones(meta, metaGroup), 'aabbc')
  })

  for (const [factor, expected] of [
    [3, 'abc'],
    [4, 'abc'],
    [5, 'aabbc'],
  ] as const)
    it(`no zone holds a majority of a shard at replication factor ${factor}, despite unequal zones`, () => {
      const meta = grow('a1 a2 a3 a4 a5 b1 b2 c1', factor)
      for (let shard = 0; shard < settings.shardCount; shard++)
        assert.equal(voterZones(meta, shard), expected)
    })
})
