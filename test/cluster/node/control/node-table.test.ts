import assert from 'node:assert/strict'
import { it } from 'node:test'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { NodeTable } from '../../../../src/cluster/node/control/node-table.ts'
import type { NodeOptions } from '../../../../src/cluster/node/node-options.ts'
import { Detector, defaultSettings } from '../../../../src/core/gossip/detector.ts'
import type { ClusterMetadata, MembershipState, NodeRecord } from '../../../../src/core/metadata/metadata.ts'

function recordOf(nodeId: string, state: MembershipState): NodeRecord {
  const address = `${nodeId}:1`
  return {
    nodeId,
    storeId: nodeId,
    peerAddress: address,
    clientAddress: address,
    zone: '',
    state,
    metaReplica: 1,
  }
}

it('the memory of a write suits every member, also one that is down or has not reported', () => {
  const self = { ...recordOf('a', 'member'), incarnation: 1, memoryBytes: 2 ** 32 }
  const detector = new Detector(self, defaultSettings(), new Prng(1), 0)
  const options: Partial<NodeOptions> = { nodeId: 'a', memoryBytes: self.memoryBytes, log: silentLogger }
  let metadata: ClusterMetadata | null = null
  const table = new NodeTable(
    options as NodeOptions,
    detector,
    () => metadata,
    () => false,
  )
  const limitWith = (state: MembershipState) => {
    const nodes: readonly NodeRecord[] = [self, recordOf('b', state)]
    metadata = { nodes } as ClusterMetadata
    table.update(metadata)
    return table.writeMebibytes
  }
  assert.equal(limitWith('joining'), 976)
  assert.equal(limitWith('member'), 0)
  detector.view.merge({ ...detector.view.member('b')!, incarnation: 1, memoryBytes: 2 ** 29 })
  assert.equal(limitWith('member'), 80)
  detector.view.accuse('b', 'dead')
  assert.equal(limitWith('leaving'), 80)
  assert.equal(limitWith('left'), 976)
})
