import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { computePlacement, type ShardPlacement } from '../../../src/core/ring/placement.ts'
import { hash64, leadersOn, members } from './cluster.ts'

const placementOn = (nodes: number, shardCount: number, today: readonly ShardPlacement[]) =>
  computePlacement({
    members: members(nodes),
    shardCount,
    replicationFactor: 3,
    today,
    hash64,
    vNodeCount: 16,
  }).shards

/** Carries out a few transfers per round and plans again, as the controller does, until none is left. */
function settle(nodes: number, start: readonly ShardPlacement[], random: Prng, down = ''): ShardPlacement[] {
  const shards = [...start]
  for (let round = 0; round < 100; round++) {
    const target = placementOn(nodes, shards.length, shards)
    const moves = [...shards.keys()].filter(i => ![shards[i]!.leader, down].includes(target[i]!.leader))
    if (moves.length === 0) return shards
    for (let i = 0; i < 4; i++) {
      const shard = moves[random.below(moves.length)]!
      shards[shard] = target[shard]!
    }
  }
  assert.fail(`the leaders of ${shards.length} shards on ${nodes} nodes keep moving`)
}

function databasesByNode(nodes: number, shards: readonly ShardPlacement[]): number[] {
  return members(nodes).map(({ nodeId }) => leadersOn(shards.slice(1, 16), nodeId))
}

describe('the leaders of databases 1 to 15', () => {
  it('are spread evenly while a cluster grows from one node', () => {
    for (const shardCount of [16, 32, 64]) {
      let shards = placementOn(1, shardCount, [])
      for (let nodes = 3; nodes <= 7; nodes++) {
        const moved = placementOn(nodes, shardCount, shards).map(({ replicas }, i) => ({
          replicas,
          leader: replicas.find(node => node === shards[i]!.leader) ?? replicas[0]!,
        }))
        shards = settle(nodes, moved, new Prng(nodes))
        const counts = databasesByNode(nodes, shards)
        assert.ok(Math.max(...counts) - Math.min(...counts) <= 1, `${shardCount} shards: ${counts}`)
      }
    }
  })

  it('are spread in a cluster whose leaders are otherwise balanced, with few transfers', () => {
    const today = placementOn(3, 64, []).map(({ replicas }, i) => ({
      replicas,
      leader: `node${1 + Math.floor(i / 21.5)}`,
    }))
    assert.deepEqual(databasesByNode(3, today), [15, 0, 0])
    const target = placementOn(3, 64, today)
    assert.deepEqual(databasesByNode(3, target), [5, 5, 5])
    assert.ok(target.filter(({ leader }, i) => leader !== today[i]!.leader).length <= 20)
  })

  it('stop moving while a node is down', () => {
    for (const nodes of [3, 4, 5, 8])
      for (let seed = 1; seed <= 5; seed++) {
        const random = new Prng(seed)
        const elected = placementOn(nodes, seed % 2 === 0 ? 32 : 64, []).map(({ replicas }) => {
          const running = replicas.filter(node => node !== 'node2')
          return { replicas, leader: running[random.below(running.length)]! }
        })
        settle(nodes, elected, random, 'node2')
      }
  })
})
