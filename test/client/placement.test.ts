import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Admin } from '../../src/client/cluster/admin.ts'
import { Placement } from '../../src/client/cluster/placement.ts'

describe('placement.leave', () => {
  it('sends several nodes only to a cluster whose nodes all understand that', async () => {
    let featureLevel = 15
    const sent: string[][] = []
    const admin = {
      status: async () => ({ featureLevel }),
      leave: async (request: { nodeId: string; otherNodeIds: string[] }) =>
        sent.push([request.nodeId, ...request.otherNodeIds]),
    }
    const placement = new Placement(() => admin as unknown as Admin)
    await assert.rejects(placement.leave(['n4', 'n5']), { code: 'LEVEL_TOO_LOW', outcome: 'refused' })
    await placement.leave(['n3'])
    featureLevel = 16
    await placement.leave(['n4', 'n5'])
    assert.deepEqual(sent, [['n3'], ['n4', 'n5']])
  })
})
