import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { lagByNode, lagText, stopText } from '../../../../src/base/api/health/lag.ts'

const mib = 2n ** 20n
const lag = {
  shardId: 0,
  nodeId: 'n3',
  voter: true,
  state: 'snapshot',
  bytes: 100n * mib,
  etaS: 40,
  writesSlowed: false,
}

describe('the lag of a node', () => {
  it('sums its replicas, and adds time for those that wait for their turn', () => {
    const waiting = { ...lag, shardId: 1, state: 'waiting', etaS: undefined, writesSlowed: true }
    const absent = { ...lag, nodeId: 'n2', state: 'absent', bytes: 0n, etaS: undefined }
    assert.deepEqual(lagByNode([waiting, lag, absent]).map(lagText), [
      'n2 in 1 shard: not responding',
      'n3 in 2 shards: 200 MiB behind, receiving a snapshot, 1m20s left, writes are slowed',
    ])
  })

  it('is part of the reason why another node cannot stop', () => {
    const blockers = [
      { shardId: 0, reason: 'not_in_sync', lagging: [lag] },
      { shardId: 1, reason: 'no_leader', lagging: [] },
    ]
    assert.equal(
      stopText(blockers),
      '1 shard would have no majority in sync (n3 in 1 shard: 100 MiB behind, receiving a snapshot, 40s left); a leader is being elected in 1 shard',
    )
  })
})
