import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { Splits, type SplitsOptions } from '../../../../src/cluster/node/doubling/splits.ts'
import type { Parent } from '../../../../src/cluster/shard/loop/replicas.ts'
import { PlannedCluster } from '../control/planned-cluster.ts'

/** The parents whose destruction starts on a node that has all current replicas, two doublings later. No destruction ends. */
async function destroyed(parents: readonly Parent[]): Promise<number[]> {
  const metadata = { ...new PlannedCluster('n1', { shardCount: 8 }).meta.metadata, doublings: 2, lastHold: 1 }
  const started: number[] = []
  const host = {
    replicas: { all: () => [], parents: () => parents, has: () => true, create: async () => {} },
    recovery: { erasures: [] },
    replica: () => undefined,
    destroy: (id: number) => new Promise(() => started.push(id)),
  }
  const options = { nodeId: 'n1', host, clock: { now: () => 0 }, metadata: () => metadata }
  new Splits(options as unknown as SplitsOptions).review()
  await turn()
  return started.sort((a, b) => a - b)
}

describe('the parents of a doubling', () => {
  const first = { id: 1, group: 3, shardEpoch: 1 }
  const second = { id: 2, group: 0, shardEpoch: 1 }

  it('are destroyed one at a time', async () => {
    assert.deepEqual(await destroyed([first, second]), [1])
  })

  it('do not wait for their turn if a child is a parent too, which they would start again after its end', async () => {
    assert.deepEqual(await destroyed([first, { id: 3, group: 0, shardEpoch: 0 }, second]), [1, 3])
  })
})
