/** Checks of where a cluster with three replicas per shard has placed them. */
import assert from 'node:assert/strict'
import type { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'

/** For tests that assert counts. Their few counters are a skewed load, which would take priority. */
export const countingFlags = ['--balance-by-load', 'false'] as const

/** Asserts that no node has more than max(⌈mean⌉, ⌊1.10 × mean⌋) replicas or leaders. */
export function assertBalanced({ nodes, shards }: StatusResponse): void {
  const replicas = 3 * shards.length
  const bound = (total: number) => {
    const mean = total / nodes.length
    return Math.max(Math.ceil(mean), Math.floor(1.1 * mean))
  }
  const count = nodes.map(({ nodeId }) => ({
    replicas: shards.filter(({ voters, learners }) => [...voters, ...learners].includes(nodeId)).length,
    leaders: shards.filter(({ leader }) => leader === nodeId).length,
  }))
  assert.equal(
    count.reduce((sum, each) => sum + each.replicas, 0),
    replicas,
  )
  for (const each of count) {
    assert.ok(each.replicas <= bound(replicas), `${each.replicas} replicas on a node`)
    assert.ok(each.leaders <= bound(shards.length), `${each.leaders} leaders on a node`)
  }
}

/** Counts the replicas on nodes that did not have that shard before. */
export function replicasMoved(before: StatusResponse, after: StatusResponse): number {
  return after.shards.reduce((sum, { voters, learners }, shard) => {
    const old = before.shards[shard]!
    return sum + [...voters, ...learners].filter(id => ![...old.voters, ...old.learners].includes(id)).length
  }, 0)
}
