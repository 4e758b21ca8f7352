import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Durations } from '../../../../src/base/lib/durations.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { SnapshotReceiver } from '../../../../src/cluster/shard/catch-up/snapshot-receiver.ts'
import type { OnNotice } from '../../../../src/cluster/shard/loop/notices.ts'
import type { FreeSpace } from '../../../../src/cluster/shard/ports.ts'
import { initialIndex, noConfState } from '../../../../src/cluster/shard/replica/configuration.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import type { Message } from '../../../../src/core/raft/types.ts'

/** A replica that accepts every snapshot, and whose parts arrive at once. */
class Bench {
  readonly staged: number[] = []
  readonly notices: Parameters<OnNotice>[0][] = []
  discards = 0
  freeBytes = Number.POSITIVE_INFINITY
  readonly raft = { pendingSnapshotIndex: 0 }
  readonly replica = {
    id: 8,
    group: 0,
    appliedIndex: 1,
    isFresh: true,
    halted: null,
    raft: this.raft,
    step: ({ snapshot }: Message) => {
      this.raft.pendingSnapshotIndex = snapshot!.meta.index
    },
    state: {
      storedBytes: 50,
      stage: (manifest: { index: number }) => {
        this.staged.push(manifest.index)
        return {
          manifest,
          reuse: async () => 0,
          next: () => null,
          verify: async () => {},
          install: async () => {},
        }
      },
      discardStaged: () => this.discards++,
    },
  } as unknown as Replica
  readonly receiver = new SnapshotReceiver(
    {
      nodeId: 'n1',
      freeSpace: {
        isOfUsers: () => true,
        isFull: () => false,
        freeBytes: () => this.freeBytes,
      } as unknown as FreeSpace,
      clock: { now: () => 0, wall: () => 0, after: () => () => {} },
      log: silentLogger,
      durations: new Durations(),
      fetchBytesPerSecond: 1e9,
      isHurried: () => false,
      pace: { yieldsToClients: true, shareOf: () => 1 },
      fetch: () => Promise.reject(new Error('nothing is to be fetched')),
      reportFailure: () => {},
      touch: () => {},
      onNotice: notice => void this.notices.push(notice),
    },
    work => work(),
  )

  offer(term: number, index: number, sizes: Record<string, number> = {}, replica = this.replica): void {
    const parts = Object.entries(sizes).map(([name, bytes]) => ({ name, bytes, crc: 0 }))
    const manifest = { id: 'a'.repeat(32), index, term, configuration: '', parts }
    const data = fromUtf8(JSON.stringify({ node: 'n2', manifest }))
    const snapshot = { meta: { index, term, confState: noConfState }, data }
    this.receiver.receive(replica, { kind: 'MsgSnap', term, from: 7, snapshot } as unknown as Message)
  }

  install(index: number): Promise<Error | null> {
    const snapshot = { meta: { index, term: 1, confState: noConfState }, data: fromUtf8('') }
    return new Promise(resolve => this.receiver.install(this.replica, snapshot, resolve))
  }
}

const settled = () => new Promise(resolve => setImmediate(resolve))

describe('an incoming snapshot', () => {
  it('is reported as that of a new replica until an entry has been applied', async () => {
    const reported = async (appliedIndex: number) => {
      const bench = new Bench()
      bench.replica.appliedIndex = appliedIndex
      bench.offer(1, 10)
      await settled()
      return bench.notices.map(notice => notice.kind === 'snapshot' && notice.isNew)
    }
    const all = await Promise.all([0, initialIndex, initialIndex + 1].map(reported))
    assert.deepEqual(all, [[true], [true], [false]])
  })

  it('is rejected with a reason unless its rows fit two and a half times, and its new records once', () => {
    const bench = new Bench()
    const sizes = { 'rows.0': 100, 'log.1.0-1.0': 150 }
    bench.freeBytes = 349
    bench.offer(1, 10, sizes)
    assert.deepEqual([bench.staged, bench.discards], [[], 1])
    assert.match(bench.receiver.rejections.get(bench.replica)!, /needs 350 B.* has 349 B/)
    bench.freeBytes = 350
    bench.offer(1, 10, sizes)
    assert.deepEqual([bench.staged, bench.receiver.rejections.has(bench.replica)], [[10], false])
  })

  it('waits while another one needs the space', async () => {
    const bench = new Bench()
    const other = { ...bench.replica, id: 9 } as Replica
    bench.freeBytes = 400
    bench.offer(1, 10, { 'rows.0': 100 })
    bench.offer(1, 20, { 'rows.0': 100 }, other)
    assert.deepEqual([bench.staged, bench.receiver.rejections.has(other)], [[10], false])
    await settled()
    await bench.install(10)
    bench.offer(1, 20, { 'rows.0': 100 }, other)
    assert.deepEqual(bench.staged, [10, 20])
  })

  it('does not wait for that of a replica which has halted', () => {
    const bench = new Bench()
    const successor = { ...bench.replica, id: 9 } as Replica
    bench.freeBytes = 400
    bench.offer(1, 10, { 'rows.0': 100 })
    Object.assign(bench.replica, { halted: 'it is quarantined' })
    bench.offer(1, 20, { 'rows.0': 100 }, successor)
    assert.deepEqual(bench.staged, [10, 20])
  })

  it('is superseded by that of a later leader while it is being pulled', () => {
    const bench = new Bench()
    bench.offer(1, 10)
    bench.offer(2, 12)
    assert.deepEqual([bench.staged, bench.discards], [[10, 12], 0])
  })

  it('that Raft ignores is kept for the next offer, until the replica has caught up otherwise', async () => {
    const bench = new Bench()
    bench.replica.step = () => {}
    bench.offer(1, 10)
    await settled()
    bench.receiver.discardLeftovers()
    assert.equal(bench.discards, 0)
    bench.replica.appliedIndex = 10
    bench.receiver.discardLeftovers()
    assert.equal(bench.discards, 1)
  })

  it('that Raft ignores does not block later offers, even while an earlier one waits for the journal', async () => {
    const bench = new Bench()
    bench.offer(1, 10)
    await settled()
    await bench.install(10)
    bench.replica.step = () => {}
    bench.offer(2, 11)
    await settled()
    bench.offer(2, 50)
    assert.deepEqual(bench.staged, [10, 11, 50])
  })

  it('is installed once Raft has accepted it, even if another one is offered', async () => {
    const bench = new Bench()
    bench.offer(1, 10)
    await settled()
    assert.equal(bench.raft.pendingSnapshotIndex, 10)
    bench.offer(2, 12)
    assert.deepEqual([bench.staged, bench.discards], [[10], 0])
    assert.equal(await bench.install(10), null)
    bench.raft.pendingSnapshotIndex = 0
    bench.offer(2, 12)
    assert.deepEqual(bench.staged, [10, 12])
  })
})
