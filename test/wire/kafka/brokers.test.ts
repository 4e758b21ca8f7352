import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { splitAddress } from '../../../src/base/net/address.ts'
import type { ClusterStatus, NodeStatus } from '../../../src/cluster/node/control/ports.ts'
import { BrokerView, brokerIds } from '../../../src/wire/kafka/brokers.ts'
import { someLag, someStatus } from '../grpc/fake-service.ts'

describe('broker IDs', () => {
  it('depend only on the name of the node', () => {
    assert.deepEqual(Object.fromEntries(brokerIds(['node7', 'store-0'])), {
      node7: 7,
      'store-0': 2_117_655_757,
    })
    assert.equal(brokerIds(['a', 'node07', 'store-0', 'z']).get('store-0'), 2_117_655_757)
  })

  it('differ for names whose hashes collide', () => {
    const [first, second] = ['n12080', 'n29990'] as const
    assert.equal(brokerIds([first]).get(first), brokerIds([second]).get(second))
    assert.equal(new Set(brokerIds([second, first]).values()).size, 2)
    assert.deepEqual(brokerIds([second, first]), brokerIds([first, second]))
  })
})

describe('the brokers of a cluster', () => {
  const viewWith = (
    second: Partial<NodeStatus>,
    leader: string | null,
    lagging: ClusterStatus['lagging'] = [],
    isCutOff = false,
  ) => {
    const nodes = [1, 2, 3].map(number => ({
      ...someStatus.nodes[0]!,
      nodeId: `node${number}`,
      level: 5,
      ...(number === 2 ? second : {}),
    }))
    const shards = [{ ...someStatus.shards[0]!, leader, voters: ['node2', 'node3'] }]
    const status = { ...someStatus, nodes, shards, lagging }
    return new BrokerView(status, 'node1', node => splitAddress(node!.address), isCutOff)
  }

  it('name the real leader, or a live voter during an election', () => {
    assert.equal(viewWith({}, 'node3').leaderOf(0).nodeId, 3)
    assert.equal(viewWith({}, null).leaderOf(0).nodeId, 2)
  })

  it('leave out a node that is down or whose release lacks the protocol', () => {
    for (const change of [{ state: 'dead' }, { isUnreachable: true }] as const) {
      const view = viewWith(change, 'node2')
      assert.deepEqual(
        view.live.map(({ nodeId }) => nodeId),
        [1, 3],
      )
      assert.deepEqual(
        view.fenced.map(({ nodeId }) => nodeId),
        [2],
      )
      assert.equal(view.leaderOf(0).nodeId, 3)
      assert.deepEqual(view.replicasOf(0), { all: [2, 3], live: [3], inSync: [3] })
    }
  })

  it('divide the partitions while one node leads all shards and another is stopping or down', () => {
    const named = (
      leaders: readonly string[],
      state: NodeStatus['state'],
      stopping = '',
      first: Partial<NodeStatus> = {},
      lagging: ClusterStatus['lagging'] = [],
    ) => {
      const voters = ['node3', 'node2', 'node1']
      const nodes = voters.map(nodeId => ({
        ...someStatus.nodes[0]!,
        nodeId,
        state: nodeId === 'node2' ? state : ('alive' as const),
        ...(nodeId === 'node1' ? first : {}),
      }))
      const shards = leaders.map(leader => ({ ...someStatus.shards[0]!, leader, voters }))
      const status = { ...someStatus, nodes, shards, lagging }
      const view = new BrokerView(status, 'node1', node => splitAddress(node!.address))
      return leaders.map((_, shard) => view.partitionLeaderOf(shard, name => name === stopping).nodeId)
    }
    const gathered = ['node3', 'node3', 'node3', 'node3']
    assert.deepEqual(named(gathered, 'alive'), [3, 3, 3, 3])
    assert.deepEqual(named(gathered, 'alive', 'node2'), [1, 3, 1, 3])
    assert.deepEqual(named(gathered, 'dead'), [1, 3, 1, 3])
    assert.deepEqual(named(gathered, 'dead', '', { disk: 'hung' }), [3, 3, 3, 3])
    assert.deepEqual(named(gathered, 'dead', '', {}, [{ ...someLag, shard: 0, node: 'node1' }]), [3, 3, 1, 3])
    assert.deepEqual(named(['node3', 'node3', 'node1', 'node1'], 'dead'), [3, 3, 1, 1])
  })

  it('send clients beyond a partition if this node is cut off', () => {
    const idsOf = ({ listed }: BrokerView) => listed.map(({ nodeId }) => nodeId)
    const view = viewWith({ isUnreachable: true }, null, [], true)
    assert.deepEqual(idsOf(view), [1, 3, 2])
    assert.equal(view.leaderOf(0).nodeId, 2)
    assert.deepEqual(idsOf(viewWith({ isUnreachable: true }, null)), [1, 3])
  })

  it('share the clients that need a single leader, and move only those of a broker that is down', () => {
    const clients = Array.from({ length: 90 }, (_, i) => `10.0.0.${i} shop`)
    const chosenBy = (view: BrokerView) => clients.map(client => view.brokerOfClient(client).nodeId)
    const before = chosenBy(viewWith({}, 'node3'))
    for (const id of [1, 2, 3]) assert.ok(before.filter(each => each === id).length >= 20, `broker ${id}`)
    assert.deepEqual(chosenBy(viewWith({}, 'node2')), before)
    for (const [i, id] of chosenBy(viewWith({ state: 'dead' }, 'node3')).entries())
      assert.ok(before[i] === 2 ? id !== 2 : id === before[i])
    assert.deepEqual(new Set(chosenBy(viewWith({ isUnreachable: true }, null, [], true))), new Set([2]))
  })

  it('leave a live replica that is behind out of the in-sync replicas', () => {
    const view = viewWith({}, 'node3', [{ ...someLag, shard: 0, node: 'node2' }])
    assert.deepEqual(view.replicasOf(0), { all: [2, 3], live: [2, 3], inSync: [3] })
  })
})
