import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { MemberRecord, ReplicaLag } from '../../../src/core/gossip/member.ts'
import { readMember, writeMember } from '../../../src/wire/peer/member-codec.ts'

const plain: MemberRecord = {
  nodeId: 'node1',
  storeId: 'store',
  peerAddress: 'node1:8400',
  clientAddress: 'node1:8401',
  zone: 'a',
  incarnation: 3,
  heartbeat: 70,
  state: 'alive',
  load: { replicas: 5, leaders: 2, storedBytes: 100, freeBytes: 1e12, operationsPerSecond: 2.5 },
  leads: [
    { shard: 0, term: 4 },
    { shard: 9, term: 1 },
  ],
}

const lag: ReplicaLag = {
  shard: 0,
  node: 'node2',
  isVoter: true,
  state: 'snapshot',
  bytes: 5e12,
  secondsLeft: null,
  isHurried: true,
  isThrottled: false,
}

describe('an encoded member', () => {
  it('round-trips', () => {
    for (const record of [
      plain,
      { ...plain, work: { percent: 45.5, shard: 3, shardPercent: 40, limitPercent: 50 } },
      { ...plain, disk: 'full', isStopping: true, certificateExpiresMs: 2e12, memoryBytes: 2 ** 34 } as const,
      {
        ...plain,
        duplicateAddress: 'copy:1',
        divergedReplicas: 3,
        stuckGroups: [0, 4096],
        failedReloads: 'peer secrets',
        failures: ['cannot read a replica: EIO'],
        backups: { location: 's3://a/b', keyIds: ['', '12'], keep: 7, intervalMs: 60_000 },
        version: '0.5.0-rc.1',
      },
      {
        ...plain,
        overdueLocks: [
          { shard: 0, keys: 2, primary: 5 },
          { shard: 3, keys: 1, primary: 0 },
        ],
      },
      { ...plain, leads: [] },
      { ...plain, isSentinelQueried: true, hasQuietClients: true },
      { ...plain, moves: { doneBytes: 5e12, leftBytes: 0, bytesPerSecond: 7 } },
      { ...plain, moves: { doneBytes: 0, leftBytes: 9, bytesPerSecond: 0, obstacle: 'shard 3: EIO' } },
      { ...plain, pace: { sharePercent: 25, waitsForDisk: true, stage: null } },
      { ...plain, pace: { sharePercent: 100, waitsForDisk: false, stage: 'offer' } } as const,
      {
        ...plain,
        lags: [lag, { ...lag, shard: 9, secondsLeft: 0 }, { ...lag, node: '__proto__', isThrottled: true }],
      },
    ])
      assert.deepEqual(readMember(writeMember(record)), record)
  })

  it('loses only its malformed hints', () => {
    const written = {
      ...writeMember(plain),
      hints:
        '{"load":[1],"leads":7,"disk":"gone","stops":1,"moves":[1,0.5,0],"pace":[0,0,0],"lags":[["n",[0,9,0,1,0]]],"expires":9e15,"version":"\\n"}',
    }
    assert.deepEqual(readMember(written), {
      ...plain,
      load: { replicas: 0, leaders: 0, storedBytes: 0, freeBytes: 0, operationsPerSecond: 0 },
      leads: [],
    })
  })
})
