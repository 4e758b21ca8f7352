import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { planRebalance, type RebalancePlan } from '../../../../src/cluster/node/control/rebalancer.ts'
import {
  type ClusterMetadata,
  metaGroup,
  type Operation,
  type ShardRecord,
} from '../../../../src/core/metadata/metadata.ts'
import { bootstrapRequest, hash64, MetaShard, settings } from '../meta-shard.ts'
import { PlannedCluster } from './planned-cluster.ts'

interface Around {
  readonly down?: readonly string[]
  /** Nodes that have been down for so long that the cluster no longer waits for them. */
  readonly lost?: readonly string[]
  /** Nodes whose disk is full. */
  readonly full?: readonly string[]
  readonly movesMax?: number
}

function plan(
  metadata: ClusterMetadata,
  { down = [], lost = [], full = [], movesMax = 24 }: Around = {},
): RebalancePlan {
  const isLost = (node: string) => lost.includes(node)
  const isDown = (node: string) => down.includes(node) || isLost(node)
  return planRebalance({ metadata, isDown, isLost, isFull: node => full.includes(node), hash64, movesMax })
}

const shardsOf = ({ operations }: RebalancePlan) => operations.filter(({ group }) => group !== metaGroup)
const metaOf = ({ operations }: RebalancePlan) => operations.find(({ group }) => group === metaGroup)
const nodes = (members: readonly { readonly node: string }[]) => members.map(member => member.node).sort()
/** The members whose replicas the operation would create. */
const added = ({ voters, learners }: ReturnType<typeof shardsOf>[number]) =>
  [...voters, ...learners].filter(member => member.replica === null).map(member => member.node)

/** Opens and completes the planned operations until the plan is empty. */
function settle(meta: MetaShard, around: Around = {}): number {
  for (let rounds = 0; ; rounds++) {
    assert.ok(rounds < 50, 'it never comes to rest')
    const { operations } = plan(meta.metadata, around)
    if (operations.length === 0) return rounds
    for (const request of operations) assert.notEqual(meta.open(request), null)
    for (const { group } of operations) meta.close(group)
  }
}

function cluster(count: number, shardCount = settings.shardCount): MetaShard {
  const meta = new MetaShard().found({ settings: { ...settings, shardCount } })
  for (let i = 2; i <= count; i++) {
    meta.admit(`node${i}`)
    settle(meta)
  }
  return meta
}

/** The number of shard replicas on each node. */
function shares({ shards }: ClusterMetadata): Record<string, number> {
  const counted: Record<string, number> = {}
  for (const [group, { voters, learners }] of shards)
    if (group !== metaGroup)
      for (const { node } of [...voters, ...learners]) counted[node] = (counted[node] ?? 0) + 1
  return counted
}

/** `metadata` with some records changed, as another history would have left it. */
function changed(
  metadata: ClusterMetadata,
  records: ReadonlyMap<number, Partial<ShardRecord>>,
): ClusterMetadata {
  const shards = new Map(metadata.shards)
  for (const [group, record] of records) shards.set(group, { ...shards.get(group)!, ...record })
  return { ...metadata, shards }
}

describe('the plan of a cluster', () => {
  it('is empty for one node', () => {
    const { operations, moves, blockedBy } = plan(new MetaShard().found().metadata)
    assert.deepEqual({ operations, moves, blockedBy }, { operations: [], moves: [], blockedBy: null })
  })

  it('gives a second node a voter of every shard', () => {
    const result = plan(new MetaShard().found().admit('node2').metadata)
    assert.equal(shardsOf(result).length, settings.shardCount)
    for (const request of shardsOf(result)) {
      assert.deepEqual(nodes(request.voters), ['node1', 'node2'])
      assert.deepEqual([request.learners, added(request)], [[], ['node2']])
    }
    assert.equal(result.moves.length, settings.shardCount)
  })

  it('has three voters once a third node joins, and keeps the existing replicas', () => {
    const meta = cluster(2).admit('node3')
    for (const request of shardsOf(plan(meta.metadata))) {
      assert.deepEqual(nodes(request.voters), ['node1', 'node2', 'node3'])
      assert.deepEqual(request.learners, [])
      assert.deepEqual(added(request), ['node3'])
    }
  })

  it('moves a fourth node’s share to it and nothing else', () => {
    const meta = cluster(3).admit('node4')
    const operations = shardsOf(plan(meta.metadata))
    assert.ok(operations.every(request => added(request).join() === 'node4'))
    assert.equal(operations.length, (settings.shardCount * 3) / 4)
    settle(meta)
    assert.deepEqual(shares(meta.metadata), { node1: 6, node2: 6, node3: 6, node4: 6 })
  })

  it('is empty once it has been carried out', () => {
    for (const count of [1, 2, 3, 4, 5]) {
      const { operations, moves, blockedBy } = plan(cluster(count).metadata)
      assert.deepEqual([operations, moves.length, blockedBy], [[], 0, null], `${count} nodes`)
    }
  })

  it('is the same on every node with the same cluster metadata', () => {
    const create = () => plan(cluster(3).admit('node4', 'node5').metadata)
    assert.deepEqual(create(), create())
  })

  it('gives nothing to a node that is still joining', () => {
    const meta = cluster(3)
    meta.join('node4')
    assert.deepEqual(shardsOf(plan(meta.metadata)), [])
  })

  it('drains a leaving node to nodes that do not have the shard', () => {
    const meta = cluster(4)
    meta.run('META.STATE', { nodeId: 'node2', state: 'leaving' })
    const result = plan(meta.metadata)
    assert.equal(shardsOf(result).length, 6)
    for (const request of shardsOf(result)) {
      assert.deepEqual(nodes(request.voters), ['node1', 'node3', 'node4'])
      assert.equal(added(request).length, 1)
    }
    settle(meta)
    assert.equal(shares(meta.metadata).node2, undefined)
  })

  it('drains a leaving node that is down in the same way', () => {
    const meta = cluster(4)
    meta.run('META.STATE', { nodeId: 'node2', state: 'leaving' })
    const { operations, blockedBy } = plan(meta.metadata, { down: ['node2'] })
    assert.deepEqual(operations, plan(meta.metadata).operations)
    assert.equal(blockedBy, null)
    settle(meta, { down: ['node2'] })
    assert.equal(shares(meta.metadata).node2, undefined)
  })

  it('keeps two voters when the cluster shrinks to two nodes', () => {
    const meta = cluster(3)
    meta.run('META.STATE', { nodeId: 'node3', state: 'leaving' })
    settle(meta)
    for (const [group, { voters, learners }] of meta.metadata.shards)
      if (group !== metaGroup) assert.deepEqual([voters.length, learners.length], [2, 0])
  })

  it('moves nothing to or from a member that is down, because it may return', () => {
    assert.deepEqual(plan(cluster(4).metadata, { down: ['node2'] }).operations, [])
  })

  it('reports what blocks it when a shard must move to a node that is down', () => {
    const result = plan(cluster(3).admit('node4').metadata, { down: ['node4'] })
    assert.deepEqual(shardsOf(result), [])
    assert.equal(result.moves.length, 6)
    assert.match(result.blockedBy ?? '', /^shard \d+ must move to node4, which is down$/)
  })

  it('opens nothing while it is paused, but still reports the remaining work', () => {
    const meta = cluster(3).admit('node4')
    meta.run('META.PAUSE', { isPaused: true })
    const result = plan(meta.metadata)
    assert.deepEqual(shardsOf(result), [])
    assert.equal(result.moves.length, 6)
  })
})

describe('operations in progress', () => {
  it('never exceed the concurrency limit', () => {
    const meta = cluster(3).admit('node4')
    const first = plan(meta.metadata, { movesMax: 2 })
    assert.deepEqual([shardsOf(first).length, first.moves.length], [2, 6])
    for (const request of first.operations) meta.open(request)
    const second = plan(meta.metadata, { movesMax: 2 })
    assert.deepEqual([shardsOf(second).length, second.moves.length], [0, 6])
    meta.close(shardsOf(first)[0]!.group)
    const third = plan(meta.metadata, { movesMax: 2 })
    assert.deepEqual([shardsOf(third).length, third.moves.length], [1, 5])
  })

  it('add at most twelve replicas to one node at a time', () => {
    const meta = cluster(3, 64).admit('node4')
    const first = plan(meta.metadata, { movesMax: 100 })
    assert.deepEqual([shardsOf(first).length, first.moves.length], [12, 48])
    for (const request of first.operations) meta.open(request)
    assert.deepEqual(shardsOf(plan(meta.metadata, { movesMax: 100 })), [])
  })

  it('are not opened twice on one shard', () => {
    const meta = cluster(3).admit('node4')
    for (const request of plan(meta.metadata).operations) meta.open(request)
    const { operations, moves, blockedBy } = plan(meta.metadata)
    assert.deepEqual([operations, moves.length, blockedBy], [[], 6, null])
  })

  it('finish before a changed target is applied, as long as they can finish', () => {
    const meta = cluster(3).admit('node4')
    for (const request of plan(meta.metadata).operations) meta.open(request)
    meta.admit('node5')
    const open = new Set(
      [...meta.metadata.shards].filter(([, each]) => each.operation).map(([group]) => group),
    )
    assert.ok(shardsOf(plan(meta.metadata)).every(({ group }) => !open.has(group)))
  })

  it('report that they are waiting for a node that went down', () => {
    const meta = cluster(3).admit('node4')
    for (const request of plan(meta.metadata).operations) meta.open(request)
    const { blockedBy } = plan(meta.metadata, { down: ['node4'] })
    assert.match(blockedBy ?? '', /^shard \d+ is waiting for node4, which is down$/)
  })

  it('are replaced if they wait for a node that left, however many are open', () => {
    const meta = cluster(3).admit('node4')
    for (const request of plan(meta.metadata).operations) meta.open(request)
    meta.run('META.STATE', { nodeId: 'node4', state: 'leaving' })
    meta.admit('node5')
    const stuck = new Map([...meta.metadata.shards].map(([group, { operation }]) => [group, operation?.id]))
    const result = plan(meta.metadata, { down: ['node4'], movesMax: 6 })
    const replacing = shardsOf(result).filter(request => request.replaces !== 0)
    assert.ok(replacing.length > 0)
    for (const request of replacing) {
      assert.equal(request.replaces, stuck.get(request.group))
      assert.ok(!nodes([...request.voters, ...request.learners]).includes('node4'))
    }
    assert.equal(shardsOf(result).length, replacing.length, 'no more than the limit besides')
  })

  it('start with the shards that have lost a replica', () => {
    const { metadata } = cluster(3).admit('node4')
    const last = settings.shardCount - 1
    const unfit = [metadata.shards.get(last)!.voters[0]!.replica]
    const before = plan(metadata, { movesMax: 1 })
    const after = plan(changed(metadata, new Map([[last, { unfit }]])), { movesMax: 1 })
    assert.deepEqual([shardsOf(before)[0]!.group === last, before.isRebuilding], [false, false])
    assert.deepEqual([shardsOf(after).map(({ group }) => group), after.isRebuilding], [[last], true])
  })

  it('are a rebuild if a node is lost and another can take its replicas', () => {
    const isRebuilding = (count: number, around: Around) => plan(cluster(count).metadata, around).isRebuilding
    assert.equal(isRebuilding(4, { lost: ['node4'] }), true)
    assert.equal(isRebuilding(4, { down: ['node4'] }), false)
    assert.equal(isRebuilding(3, { lost: ['node3'] }), false)
    assert.equal(isRebuilding(4, { lost: ['node4'], full: ['node1', 'node2', 'node3'] }), false)
  })

  it('keep the replicas that they created when they are replaced', () => {
    const metadata = cluster(4).metadata
    const record = metadata.shards.get(0)!
    const spare = ['node1', 'node2', 'node3', 'node4'].find(node => !nodes(record.voters).includes(node))!
    const gone = record.voters[0]!
    const operation: Operation = {
      id: 900,
      voters: [record.voters[1]!, record.voters[2]!, { node: spare, replica: 901 }],
      learners: [{ node: 'node9', replica: 902 }],
    }
    const leaving = metadata.nodes.map(node =>
      node.nodeId === gone.node ? { ...node, state: 'leaving' as const } : node,
    )
    const { operations } = plan(
      { ...changed(metadata, new Map([[0, { operation }]])), nodes: leaving, nextReplica: 1_000 },
      { down: ['node9'] },
    )
    const request = operations.find(({ group }) => group === 0)!
    assert.equal(request.replaces, 900)
    assert.equal(request.voters.find(({ node }) => node === spare)?.replica, 901)
  })
})

describe('the meta shard', () => {
  it('adds a joining node as a learner at once, under its assigned ID', () => {
    const meta = cluster(1)
    const { metaReplica } = meta.join('node2')
    assert.deepEqual(metaOf(plan(meta.metadata)), {
      group: metaGroup,
      replaces: 0,
      voters: [{ node: 'node1', replica: 1 }],
      learners: [{ node: 'node2', replica: metaReplica }],
    })
  })

  it('adds a joining node even while rebalancing is paused', () => {
    const meta = cluster(1)
    meta.run('META.PAUSE', { isPaused: true })
    meta.join('node2')
    assert.notEqual(metaOf(plan(meta.metadata)), undefined)
  })

  it('has two voters or an odd number, five at most', () => {
    for (const [count, voterCount] of [
      [1, 1],
      [2, 2],
      [3, 3],
      [4, 3],
      [5, 5],
      [7, 5],
    ] as const) {
      const { voters, learners } = cluster(count).metadata.shards.get(metaGroup)!
      assert.deepEqual([voters.length, learners.length], [voterCount, count - voterCount], `${count} nodes`)
    }
  })

  it('gives no vote to a joining or leaving node', () => {
    const meta = cluster(3)
    meta.run('META.STATE', { nodeId: 'node1', state: 'leaving' })
    meta.join('node4')
    const request = metaOf(plan(meta.metadata))!
    assert.deepEqual(nodes(request.voters), ['node2', 'node3'])
    assert.deepEqual(nodes(request.learners), ['node1', 'node4'])
  })

  it('forgets a node that has left', () => {
    const meta = cluster(3)
    meta.run('META.STATE', { nodeId: 'node3', state: 'left' })
    const request = metaOf(plan(meta.metadata))!
    assert.ok(!nodes([...request.voters, ...request.learners]).includes('node3'))
  })

  it('keeps its voters: a running sixth node does not take the vote of one that is down', () => {
    const { metadata } = cluster(6)
    const voters = nodes(metadata.shards.get(metaGroup)!.voters)
    assert.equal(metaOf(plan(metadata, { down: [voters[0]!] })), undefined)
  })

  it('gives a new vote to a running node rather than to one that is down', () => {
    const meta = cluster(6)
    const record = meta.metadata.shards.get(metaGroup)!
    const spare = record.learners[0]!.node
    meta.admit('node7')
    settle(meta, { down: [spare] })
    const [voter] = nodes(record.voters)
    meta.run('META.STATE', { nodeId: voter!, state: 'leaving' })
    const request = metaOf(plan(meta.metadata, { down: [spare] }))!
    assert.ok(nodes(request.voters).includes('node7'))
    assert.ok(!nodes(request.voters).includes(spare))
  })

  it('gets a new operation in place of one that is blocked', () => {
    const meta = cluster(1)
    meta.join('node2')
    const first = meta.open(metaOf(plan(meta.metadata))!)!
    assert.equal(metaOf(plan(meta.metadata)), undefined)
    meta.join('node3')
    const second = metaOf(plan(meta.metadata))!
    assert.equal(second.replaces, first.id)
    assert.deepEqual(nodes(second.learners), ['node2', 'node3'])
  })
})

describe('a lost node', () => {
  const held = (meta: MetaShard, node: string) =>
    [...meta.metadata.shards]
      .filter(([group]) => group !== metaGroup)
      .filter(([, { voters, learners }]) => nodes([...voters, ...learners]).includes(node)).length

  it('gives its replicas and its meta shard vote to other nodes, and nothing else moves', () => {
    const meta = cluster(4, 64)
    const before = held(meta, 'node2')
    const moves = meta.metadata.movesDone
    settle(meta, { lost: ['node2'] })
    assert.equal(held(meta, 'node2'), 0)
    assert.equal(meta.metadata.movesDone - moves, before)
    assert.ok(!nodes(meta.metadata.shards.get(metaGroup)!.voters).includes('node2'))
    for (const [group, { voters }] of meta.metadata.shards)
      if (group !== metaGroup) assert.equal(voters.length, 3)
  })

  it('keeps its replicas if no other node can take them', () => {
    const meta = cluster(3)
    assert.deepEqual(plan(meta.metadata, { lost: ['node2'] }).operations, [])
    const four = cluster(4)
    const before = four.metadata
    assert.deepEqual(shardsOf(plan(before, { lost: ['node2', 'node3'] })).length > 0, true)
    settle(four, { lost: ['node2', 'node3'] })
    assert.ok(held(four, 'node2') + held(four, 'node3') > 0)
    for (const { voters } of four.metadata.shards.values()) assert.equal(voters.length, 3)
  })

  it('gets its share back when it returns', () => {
    const meta = cluster(4, 64)
    settle(meta, { lost: ['node2'] })
    settle(meta)
    assert.ok(held(meta, 'node2') >= 40)
  })
})

describe('a node whose disk is full', () => {
  it('receives nothing, and the blocked moves report why', () => {
    const meta = cluster(3).admit('node4')
    const result = plan(meta.metadata, { full: ['node4'] })
    assert.deepEqual(shardsOf(result), [])
    assert.equal(result.moves.length, (settings.shardCount * 3) / 4)
    assert.match(result.blockedBy!, /^shard \d+ must move to node4, whose disk is full or nearly full$/)
    // The meta shard is small, and a node cannot be a member without it.
    meta.join('node5')
    assert.notEqual(metaOf(plan(meta.metadata, { full: ['node5'] })), undefined)
  })

  it('gets its share once it has free space', () => {
    const meta = cluster(3).admit('node4')
    settle(meta, { full: ['node4'] })
    assert.deepEqual(shares(meta.metadata), { node1: 8, node2: 8, node3: 8 })
    settle(meta)
    assert.deepEqual(shares(meta.metadata), { node1: 6, node2: 6, node3: 6, node4: 6 })
  })

  it('keeps its replicas and releases those that move to other nodes', () => {
    assert.deepEqual(plan(cluster(4).metadata, { full: ['node2'] }).operations, [])
    const meta = cluster(3).admit('node4')
    settle(meta, { full: ['node1', 'node2', 'node3'] })
    assert.deepEqual(shares(meta.metadata), { node1: 6, node2: 6, node3: 6, node4: 6 })
  })

  it('does not block moves to other nodes', () => {
    const meta = cluster(3).admit('node4', 'node5')
    const result = plan(meta.metadata, { full: ['node5'] })
    const going = shardsOf(result).flatMap(added)
    assert.ok(going.length > 0)
    assert.ok(going.every(node => node === 'node4'))
    assert.match(result.blockedBy!, /node5, whose disk is full/)
  })

  it('is reported for a move that has already started, which resumes when it can', () => {
    const meta = cluster(3).admit('node4')
    for (const request of plan(meta.metadata).operations) meta.open(request)
    const { operations, blockedBy } = plan(meta.metadata, { full: ['node4'] })
    assert.deepEqual(operations, [])
    assert.match(blockedBy!, /^shard \d+ is waiting for node4, whose disk is full or nearly full$/)
  })
})

describe('a failed replica', () => {
  it('is replaced by another on its node, and nothing else moves', () => {
    const meta = cluster(4, 64)
    const record = meta.metadata.shards.get(5)!
    const [old] = record.voters
    meta.run('META.UNFIT', { group: 5, replica: old!.replica })
    const { operations } = plan(meta.metadata)
    assert.deepEqual(
      operations.map(({ group }) => group),
      [5],
    )
    assert.deepEqual(added(operations[0]!), [old!.node])
    assert.deepEqual(nodes(operations[0]!.voters), nodes(record.voters))
  })

  it('is replaced even if it is in the target of an open operation', () => {
    const meta = cluster(4, 64)
    const [old] = meta.metadata.shards.get(5)!.voters
    meta.run('META.UNFIT', { group: 5, replica: old!.replica })
    const operation = meta.open(plan(meta.metadata).operations[0]!)!
    const fresh = operation.voters.find(({ node }) => node === old!.node)!
    meta.run('META.UNFIT', { group: 5, replica: fresh.replica })
    const [again] = plan(meta.metadata).operations
    assert.equal(again!.replaces, operation.id)
    assert.deepEqual(added(again!), [old!.node])
  })
})

describe('zones', () => {
  it('hold one replica of each shard if there are as many zones as replicas, even after one node of each leaves', () => {
    const zones = new Map([1, 2, 3, 4, 5, 6].map(i => [`node${i}`, `zone${i % 3}`]))
    const { node } = bootstrapRequest()
    const meta = new MetaShard().found({
      settings: { ...settings, shardCount: 64 },
      node: { ...node, zone: zones.get('node1')! },
    })
    for (const [nodeId, zone] of [...zones].slice(1)) {
      meta.join(nodeId, { zone })
      meta.run('META.STATE', { nodeId, state: 'member' })
      settle(meta)
    }
    const assertApart = () => {
      for (const [group, { voters }] of meta.metadata.shards)
        if (group !== metaGroup)
          assert.equal(new Set(voters.map(member => zones.get(member.node))).size, 3, `shard ${group}`)
    }
    assertApart()
    for (const nodeId of ['node1', 'node2', 'node3']) meta.run('META.STATE', { nodeId, state: 'leaving' })
    settle(meta)
    assertApart()
  })
})

describe('a shard that lacks two replicas', () => {
  /** As `recover` leaves the cluster: node1 is the only member of every shard. */
  function recovered(hasOperations: boolean): ClusterMetadata {
    const { metadata } = cluster(3)
    const records = [...metadata.shards].flatMap(([group, { voters }]): [number, Partial<ShardRecord>][] => {
      const operation = hasOperations ? { id: 1_000 + group, voters, learners: [] } : null
      return group === metaGroup
        ? []
        : [[group, { voters: voters.filter(({ node }) => node === 'node1'), operation }]]
    })
    return changed(metadata, new Map(records))
  }

  for (const hasOperations of [false, true])
    it(`gets a copy on the node that is back${hasOperations ? ', instead of its stuck operation' : ''}`, () => {
      const operations = shardsOf(plan(recovered(hasOperations), { down: ['node3'] }))
      assert.ok(operations.length > 0)
      for (const { voters, learners } of operations)
        assert.deepEqual([nodes(voters), nodes(learners)], [['node1', 'node2'], []])
    })

  it('reports how many of its moves are blocked', () => {
    const { moves, movesBlocked } = plan(recovered(false), { down: ['node3'] })
    assert.deepEqual([moves.length, movesBlocked], [2 * settings.shardCount, settings.shardCount])
  })
})

describe('a shard that returns to the receiver of a replaced move', () => {
  /** The shard was to move to `first` and then to `second`, which is down. It is now pinned to `first` again. */
  function returning() {
    const cluster = new PlannedCluster('a b c', { replicationFactor: 1, shardCount: 1 })
    const [first, second] = cluster.outside(0) as [string, string]
    const open = (node: string, replaces: number) =>
      cluster.meta.open({ group: 0, replaces, voters: [{ node, replica: null }], learners: [] })!
    const replaced = open(first, 0)
    open(second, replaced.id)
    cluster.down.add(second)
    cluster.move(0, first)
    const planned = () => shardsOf(planRebalance(cluster.input)).flatMap(({ voters }) => voters)
    return { cluster, receiver: replaced.voters[0]!, planned }
  }

  it('keeps the replica that the node already has', () => {
    const { receiver, planned } = returning()
    assert.deepEqual(planned(), [receiver])
  })

  it('gets a new replica if that one is unfit', () => {
    const { cluster, receiver, planned } = returning()
    cluster.meta.run('META.UNFIT', { group: 0, replica: receiver.replica })
    assert.deepEqual(planned(), [{ node: receiver.node, replica: null }])
  })

  it('waits while the disk of that node is full', () => {
    const { cluster, receiver, planned } = returning()
    cluster.full.add(receiver.node)
    assert.deepEqual(planned(), [])
  })
})

describe('the moves to a node that leaves', () => {
  /** Opens the moves that the joiners cause, and then lets `leaver` leave. */
  function interrupted(meta: MetaShard, joiners: readonly string[], leaver: string) {
    meta.admit(...joiners)
    for (const request of plan(meta.metadata).operations) meta.open(request)
    meta.run('META.STATE', { nodeId: leaver, state: 'leaving' })
    const groups = [...meta.metadata.shards]
      .filter(
        ([group, { operation }]) => group !== metaGroup && nodes(operation?.voters ?? []).includes(leaver),
      )
      .map(([group]) => group)
    assert.ok(groups.length > 0)
    const assertCanceled = (result: RebalancePlan) => {
      for (const group of groups) {
        const { operation, voters, learners } = meta.metadata.shards.get(group)!
        const request = result.operations.find(each => each.group === group)
        assert.deepEqual(request, { group, replaces: operation!.id, voters, learners })
      }
    }
    return { meta, assertCanceled }
  }

  it('are canceled, whether or not its disk is full', () => {
    for (const full of [[], ['node4']]) {
      const { meta, assertCanceled } = interrupted(cluster(3), ['node4'], 'node4')
      assertCanceled(plan(meta.metadata, { full }))
      assert.equal(settle(meta, { full }), 1)
      assert.equal(shares(meta.metadata).node4, undefined)
    }
  })

  it('are canceled while the next receiver is full, or rebalancing is paused', () => {
    const { meta, assertCanceled } = interrupted(cluster(3), ['node4', 'node5'], 'node4')
    assertCanceled(plan(meta.metadata, { full: ['node4', 'node5'] }))
    assertCanceled(plan({ ...meta.metadata, isPaused: true }))
  })

  it('include the promotion of its learners, and are canceled only once', () => {
    const two = cluster(1).admit('node2')
    for (const [group, { voters }] of two.metadata.shards) {
      two.open({ group, replaces: 0, voters, learners: [{ node: 'node2', replica: null }] })
      two.close(group)
    }
    const { meta, assertCanceled } = interrupted(two, ['node3'], 'node2')
    const result = plan(meta.metadata)
    assertCanceled(result)
    for (const request of result.operations) meta.open(request)
    assert.deepEqual(plan(meta.metadata).operations, [])
  })
})
