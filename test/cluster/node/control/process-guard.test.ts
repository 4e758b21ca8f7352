import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { RemoteError, RoundhouseError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { ProcessGuard } from '../../../../src/cluster/node/control/process-guard.ts'
import type { NodeOptions } from '../../../../src/cluster/node/node-options.ts'
import type { ProcessInfo } from '../../../../src/cluster/node/peer-methods.ts'
import { Detector, defaultSettings } from '../../../../src/core/gossip/detector.ts'
import type { MemberState } from '../../../../src/core/gossip/member.ts'

/** Starts node n1 at `new:1` while its peer still has it at `old:1`. `atOld` is what responds there. */
async function move(atOld: (guard: ProcessGuard) => ProcessInfo, state: MemberState = 'alive') {
  const self = { nodeId: 'n1', storeId: 's1', peerAddress: 'new:1', clientAddress: 'new:1', zone: '' }
  const detector = new Detector({ ...self, incarnation: 2 }, defaultSettings(), new Prng(1), 0)
  const seen = { probes: 0, exits: 0, nowMs: 0 }
  const request = async () => {
    seen.probes++
    return JSON.stringify(atOld(guard))
  }
  const ports = {
    peers: { request },
    clock: { now: () => seen.nowMs },
    random: new Prng(2),
    log: silentLogger,
  }
  const guard: ProcessGuard = new ProcessGuard({
    node: { ...self, ...ports, clusterId: 'c', startCount: 2 } as unknown as NodeOptions,
    detector,
    metadata: () => null,
    onAdmitted: () => {},
    onFatal: () => seen.exits++,
  })
  const before = { ...detector.view.self, peerAddress: 'old:1', incarnation: 1, state }
  guard.observe([{ ...before, nodeId: 'n2', storeId: 's2' }, before], true)
  assert.equal(guard.mayAnnounce, false)
  await nextTurn()
  return { guard, seen }
}

const failing = (error: Error) => () => {
  throw error
}
const timeout = failing(new RoundhouseError('DEADLINE', { afterMs: 1, what: 'no response' }))
const original: ProcessInfo = { storeId: 's1', id: 1, startCount: 1, isAdmitted: true }

describe('a node that starts at a new address', () => {
  for (const [description, atOld] of Object.entries({
    'refuses connections': failing(new RoundhouseError('UNREACHABLE', { address: 'old:1', why: 'refused' })),
    'drops packets': timeout,
    'belongs to a node of an earlier release': failing(new RemoteError('UNKNOWN_COMMAND', 'process', null)),
    'belongs to another node': () => ({ ...original, storeId: 's3' }),
    'still leads to this process': (guard: ProcessGuard) => ({
      ...guard.respond({ storeId: 's1' }),
      isAdmitted: true,
    }),
  }))
    it(`is admitted if the old address ${description}`, async () => {
      const { guard, seen } = await move(atOld)
      assert.deepEqual([guard.mayAnnounce, seen.exits], [true, 0])
    })

  it('retries a silent address only if the cluster considers the node alive', async () => {
    assert.equal((await move(timeout)).seen.probes, 3)
    assert.equal((await move(timeout, 'dead')).seen.probes, 1)
  })

  it('exits and stops responding if the original is still running', async () => {
    const { guard, seen } = await move(() => original)
    assert.deepEqual([guard.mayAnnounce, seen.exits], [false, 1])
    assert.throws(() => guard.respond({ storeId: 's1' }), { code: 'SHUTTING_DOWN' })
  })

  it('reports a rejected duplicate for ten minutes', async () => {
    const { guard, seen } = await move(timeout)
    guard.respond({ storeId: 'another', yieldsAt: 'copy:1' })
    assert.equal(guard.duplicateAddress, null)
    guard.respond({ storeId: 's1', yieldsAt: 'copy:1' })
    assert.equal(guard.duplicateAddress, 'copy:1')
    seen.nowMs = 600_000
    assert.equal(guard.duplicateAddress, null)
  })
})
