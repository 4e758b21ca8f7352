import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { planRebalance, type RebalanceInput } from '../../../../src/cluster/node/control/rebalancer.ts'
import { type ClusterMetadata, membersOf, metaGroup } from '../../../../src/core/metadata/metadata.ts'
import { machinesOf } from '../../../../src/core/ring/machines.ts'
import { hash64, joinRequest, MetaShard, settings } from '../meta-shard.ts'

const never = () => false

/** A node named `a1` or `a1-x` runs on machine `a`, and the latter is in zone `x`. */
class Machines {
  readonly meta: MetaShard
  /** False while the nodes are as an old release has registered them. */
  hasMachines: boolean
  /** The number of replicas that operations have created. */
  copies = 0

  constructor(nodes: string, replicationFactor = 3, hasMachines = true) {
    const [first, ...others] = nodes.split(' ') as [string, ...string[]]
    const located = (id: string) => ({ machine: id[0]!, zone: id.split('-')[1] ?? '' })
    this.hasMachines = hasMachines
    this.meta = new MetaShard().found({
      settings: { ...settings, replicationFactor },
      node: { ...joinRequest(first, located(first)), metaReplica: 1 },
    })
    for (const nodeId of others) {
      this.meta.join(nodeId, located(nodeId))
      this.meta.run('META.STATE', { nodeId, state: 'member' })
      this.settle()
    }
  }

  settle(more: Partial<ClusterMetadata> = {}): this {
    for (let round = 0; round < 50; round++) {
      const { nodes } = this.meta.metadata
      const known = this.hasMachines ? nodes : nodes.map(({ machine: _, ...node }) => node)
      const metadata = { ...this.meta.metadata, nodes: known, ...more }
      const input: RebalanceInput = {
        metadata,
        isDown: never,
        isLost: never,
        isFull: never,
        hash64,
        movesMax: 24,
      }
      const { operations } = planRebalance(input)
      if (operations.length === 0) return this
      for (const request of operations) {
        this.copies += [...request.voters, ...request.learners].filter(
          ({ replica }) => replica === null,
        ).length
        this.meta.open(request)
        this.meta.close(request.group)
      }
    }
    assert.fail('the plan does not converge')
  }

  /** The groups in which nodes with the same label are a majority of the voters. */
  dependents(labelOf = (node: string) => node[0]!): number[] {
    return [...this.meta.metadata.shards].flatMap(([group, { voters }]) => {
      const labels = voters.map(({ node }) => labelOf(node))
      return labels.some(label => 2 * labels.filter(each => each === label).length > labels.length)
        ? group
        : []
    })
  }

  /** The fewest distinct labels among the replicas of a shard. */
  spreadMin(labelOf: (node: string) => string): number {
    const shards = [...this.meta.metadata.shards].filter(([group]) => group !== metaGroup)
    return Math.min(
      ...shards.map(([, each]) => new Set(membersOf(each).map(({ node }) => labelOf(node))).size),
    )
  }

  voterCounts(): number[] {
    return [...new Set([...this.meta.metadata.shards.values()].map(({ voters }) => voters.length))]
  }
}

const zoneOf = (node: string) => node.split('-')[1] ?? ''

describe('with three or more machines', () => {
  it('none holds a majority of any group, whatever the zones and the replication factor', () => {
    const node = fc.tuple(fc.constantFrom(...'abcde'), fc.constantFrom('', '', '-x', '-y', '-z'))
    fc.assert(
      fc.property(
        fc.array(node, { minLength: 4, maxLength: 9 }),
        fc.integer({ min: 3, max: 7 }),
        (nodes, factor) => {
          fc.pre(new Set(nodes.map(([machine]) => machine)).size >= 3)
          const ids = nodes.map(([machine, zone], i) => `${machine}${i}${zone}`)
          assert.deepEqual(new Machines(ids.join(' '), factor).dependents(), [])
        },
      ),
      { seed: 1, numRuns: 60 },
    )
  })

  it('three zones still count, and a node without one is in that of its machine', () => {
    const zones: Readonly<Record<string, string>> = { a: 'x', b: 'x', c: 'y', d: 'z' }
    const cluster = new Machines('a1-x a2 b1-x b2-x c1-y d1-z d2')
    assert.deepEqual(
      cluster.dependents(node => zones[node[0]!]!),
      [],
    )
  })

  it('each of two zones still gets a replica of every shard', () => {
    const cluster = new Machines('a1-x a2-x b1-x b2-x c1-x d1-y d2-y e1-y e2-y f1-y')
    assert.deepEqual([cluster.dependents(), cluster.spreadMin(zoneOf)], [[], 2])
  })

  it('a group has three voters if five would give one machine a majority', () => {
    assert.deepEqual(new Machines('a1 a2 a3 b1 c1', 5).voterCounts(), [3])
    assert.deepEqual(new Machines('a1 a2 b1 b2 c1', 5).voterCounts(), [5])
  })

  it('pins cannot give one a majority', () => {
    const pins = ['c1', 'c2'].map(nodeId => ({ shard: 0, nodeId, role: 'replica' as const }))
    assert.deepEqual(new Machines('a1 b1 c1 c2').settle({ pins }).dependents(), [])
  })
})

describe('with fewer machines', () => {
  it('shards keep three voters, on both machines if there are two', () => {
    assert.deepEqual(new Machines('a1 a2 a3').voterCounts(), [3])
    assert.deepEqual(new Machines('a1 a2 b1').voterCounts(), [3])
    assert.equal(
      new Machines('a1 a2 a3 b1 b2 b3').spreadMin(node => node[0]!),
      2,
    )
  })
})

describe('an upgrade from a release without machines', () => {
  const upgraded = (nodes: string) => {
    const cluster = new Machines(nodes, 3, false)
    const dependents = cluster.dependents().filter(group => group !== metaGroup).length
    cluster.hasMachines = true
    cluster.copies = 0
    return { dependents, copies: cluster.settle().copies, after: cluster.dependents() }
  }

  for (const nodes of ['a1 b1 c1 d1 e1', 'a1 a2 a3 a4 a5', 'a1-x b1-x c1-y d1', 'a1-x a2-x b1-y b2-y c1-z'])
    it(`moves nothing among ${nodes}`, () => assert.equal(upgraded(nodes).copies, 0))

  it('copies one replica of each shard that depends on a machine', () => {
    const { dependents, copies, after } = upgraded('a1 b1 c1 c2')
    assert.ok(dependents > 0)
    assert.deepEqual([copies, after], [dependents, []])
  })
})

describe('the machine of a node', () => {
  /** Each node is given as its machine's name and its host. */
  const of = (nodes: string) =>
    machinesOf(
      nodes.split(' ').map((each, i) => ({ machine: each[0]!, peerAddress: `${each[1]}:${i}` })),
    ).join('')

  it('is shared by nodes with the same name or the same host, such as containers with published ports', () =>
    assert.deepEqual([of('a1 b2 c3 c4'), of('a1 b2 c3 d3'), of('a1 a1 a1')], ['abcc', 'abcc', 'aaa']))

  it('does not follow a name or a host that all share', () =>
    assert.deepEqual([of('a1 b1 c1 c1'), of('a1 a2 a3 a3')], ['abcc', '1233']))
})
