import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Verifier, type VerifierOptions } from '../../../src/node/cluster/verifier.ts'

describe('the periodic verification', () => {
  it('waits for a long write, which its entry would restart', () => {
    let proposals = 0
    const writes = { isRunningOrSending: true }
    const proposeVerify = () => {
      proposals++
      return null
    }
    const replica = { group: 1, isLeader: true, writes, proposeVerify, notLeader: () => new Error() }
    const verifier = new Verifier({
      intervalMs: 1,
      clock: { now: () => 0 },
      random: { next: () => 0 },
      host: { all: () => [replica], touch() {} },
      log: { info() {} },
    } as unknown as VerifierOptions)
    verifier.verifyDue()
    verifier.verifyDue()
    assert.equal(proposals, 0)
    writes.isRunningOrSending = false
    verifier.verifyDue()
    assert.equal(proposals, 1)
  })
})
