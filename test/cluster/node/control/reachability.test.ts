import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Reachability } from '../../../../src/cluster/node/control/reachability.ts'

describe('a peer whose heartbeats fail', () => {
  function afterMisses(count: number): Reachability {
    const reachability = new Reachability({ ticks: () => 0, electionTicks: 10 })
    reachability.heard('peer')
    for (let i = 0; i < count; i++) reachability.called('peer')()
    return reachability
  }

  it('is one-way after five of them, even if it was heard only once in between', () => {
    const reachability = afterMisses(1)
    reachability.heard('peer')
    for (let misses = 1; misses < 5; misses++) {
      assert.equal(reachability.isOneWay('peer'), false)
      reachability.called('peer')()
    }
    assert.equal(reachability.isOneWay('peer'), true)
    reachability.responded('peer')
    assert.equal(reachability.isOneWay('peer'), false)
  })

  it('is not one-way when it returns, although a heartbeat from before then still fails', () => {
    const reachability = afterMisses(20)
    const missed = reachability.called('peer')
    reachability.heard('peer')
    missed()
    assert.equal(reachability.isOneWay('peer'), false)
  })
})
