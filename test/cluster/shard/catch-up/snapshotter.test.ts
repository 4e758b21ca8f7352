import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { crc32 } from '../../../../src/base/lib/crc.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { Durations } from '../../../../src/base/lib/durations.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import type { Offer } from '../../../../src/cluster/shard/catch-up/snapshot-receiver.ts'
import { Snapshotter } from '../../../../src/cluster/shard/catch-up/snapshotter.ts'
import type { FreeSpace, Snapshot } from '../../../../src/cluster/shard/ports.ts'
import { encodeConfiguration, noConfState } from '../../../../src/cluster/shard/replica/configuration.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'

const [receiver, second] = [8, 9]
const minutes = 60_000
const parts = ['rows.0', 'log.1.0-1.0'].map(name => ({ name, bytes: 100, crc: crc32(new Uint8Array(100)) }))
const soon = () => new Promise(resolve => setImmediate(resolve))

/** A leader that must provide a snapshot, with a copy that takes as long as the test chooses. */
class Bench {
  nowMs = 0
  isNearlyFull = false
  receiverFreeBytes = Number.POSITIVE_INFINITY
  /** Every byte of the copies. Their checksums are those of zeros. */
  byte = 0
  retried: number[] = []
  copies: { readonly index: number; finish(): void; isReleased: boolean }[] = []
  progress = { match: 0, state: 'probe' }
  raft = {
    firstIndex: 5,
    retry: (to: number) => void this.retried.push(to),
    progressOf: () => this.progress,
    reportSnapshot: () => Object.assign(this.progress, { state: 'probe' }),
  }
  state = {
    checkpointed: { index: 10, term: 1, configuration: configuration() },
    storedBytes: 300,
    takeSnapshot: () => this.copy(),
  }
  readonly replica = {
    id: 7,
    group: 0,
    isLeader: true,
    nodeOf: () => 'n2',
    raft: this.raft,
    state: this.state,
  } as unknown as Replica
  readonly snapshotter = new Snapshotter(
    {
      nodeId: 'n1',
      clock: { now: () => this.nowMs, wall: () => 0, after: () => () => {} },
      log: silentLogger,
      touch: () => {},
      durations: new Durations(),
      freeSpace: {
        isNearlyFull: () => this.isNearlyFull,
        isOfUsers: () => true,
        freeBytesOf: () => this.receiverFreeBytes,
      } as unknown as FreeSpace,
    },
    work => work(),
  )

  private copy(): Promise<Snapshot> {
    const created = deferred<Snapshot>()
    const manifest = { ...this.state.checkpointed, id: `${this.copies.length}`.repeat(32), parts }
    const copy = {
      index: manifest.index,
      isReleased: false,
      finish: () =>
        created.resolve({
          manifest,
          read: (_part, _position, length) => new Uint8Array(length).fill(this.byte),
          release: () => {
            copy.isReleased = true
          },
        }),
    }
    this.copies.push(copy)
    return created.promise
  }

  /** Returns the ID that the receiver is offered, or null. */
  offer(to = receiver): string | null {
    const offered = this.snapshotter.offer(this.replica, to)
    return offered && (JSON.parse(toUtf8(offered.data)) as Offer).manifest.id
  }

  async offered(): Promise<string> {
    assert.equal(this.offer(), null)
    this.copies.at(-1)!.finish()
    await soon()
    return this.offer()!
  }

  transfer(to = receiver) {
    return this.snapshotter.transferTo(this.replica, to)
  }

  tick(ms: number): void {
    this.nowMs += ms
    this.snapshotter.tick()
  }
}

function configuration() {
  const members = [7, receiver, second].map(replica => ({ replica, node: `n${replica}` }))
  return encodeConfiguration({ group: 0, index: 1, operation: 0, confState: noConfState, members })
}

describe('an outgoing snapshot', () => {
  it('is active from the start of copying, and offered as soon as it is ready', async () => {
    const bench = new Bench()
    assert.equal(bench.offer(), null)
    bench.state.checkpointed = { ...bench.state.checkpointed, index: 20 }
    bench.tick(20 * minutes)
    assert.deepEqual(bench.transfer(), { index: 10, bytesLeft: 300, isActive: true })
    bench.copies[0]!.finish()
    await soon()
    assert.deepEqual(
      [bench.retried, bench.transfer()],
      [[receiver], { index: 10, bytesLeft: 200, isActive: true }],
    )
  })

  it('is shared by receivers, whose progress is tracked separately', async () => {
    const bench = new Bench()
    const id = await bench.offered()
    assert.notEqual(bench.offer(second), id)
    bench.snapshotter.read(id, 'log.1.0-1.0', 20, 30)
    bench.tick(10_000)
    assert.deepEqual(bench.transfer(), { index: 10, bytesLeft: 50, isActive: true })
    assert.deepEqual(bench.transfer(second), { index: 10, bytesLeft: 200, isActive: false })
    assert.equal(bench.copies.length, 1)
  })

  it('stays active as long as a slow download makes progress', async () => {
    const bench = new Bench()
    const id = await bench.offered()
    for (let ms = 0; ms < 30 * minutes; ms += 20_000) {
      bench.snapshotter.read(id, 'rows.0', 0, 1)
      bench.tick(20_000)
      assert.equal(bench.transfer()?.isActive, true)
    }
  })

  it('is made again after deletions if the receiver does not read it', async () => {
    const bench = new Bench()
    await bench.offered()
    bench.tick(10_000)
    assert.equal(bench.copies[0]!.isReleased, false)
    bench.state.storedBytes = 200
    bench.tick(50)
    assert.deepEqual([bench.copies[0]!.isReleased, bench.offer(), bench.copies.length], [true, null, 2])
  })

  it('is offered again under the same ID to a receiver that has restarted', async () => {
    const bench = new Bench()
    const id = await bench.offered()
    bench.progress.state = 'snapshot'
    bench.tick(4 * minutes)
    assert.deepEqual([bench.progress.state, bench.offer(), bench.copies.length], ['probe', id, 1])
  })

  const ends: [string, (bench: Bench) => unknown, number][] = [
    ['the receiver has it', bench => Object.assign(bench.progress, { match: 10 }), 0],
    ['the log no longer continues it', bench => Object.assign(bench.raft, { firstIndex: 12 }), 0],
    ['it is unused for five minutes', () => {}, 5 * minutes],
    [
      'its receiver has no space for it',
      bench => Object.assign(bench, { isNearlyFull: true, receiverFreeBytes: 0 }),
      5_000,
    ],
    ['it is unused on a nearly full disk', bench => Object.assign(bench, { isNearlyFull: true }), 10_000],
    [
      'it is unused after a change of leader',
      bench => Object.assign(bench.replica, { isLeader: false }),
      5_000,
    ],
  ]
  for (const [description, change, ms] of ends)
    it(`is released when ${description}`, async () => {
      const bench = new Bench()
      const id = await bench.offered()
      bench.progress.state = 'snapshot'
      change(bench)
      bench.tick(ms)
      assert.deepEqual(
        [bench.copies[0]!.isReleased, bench.transfer(), bench.progress.state],
        [true, null, 'probe'],
      )
      assert.throws(() => bench.snapshotter.read(id, 'rows.0', 0, 1), { code: 'NO_SUCH_TRANSFER' })
    })

  it('is replaced if a part that is read again does not match its checksum, and kept if it does', async () => {
    const bench = new Bench()
    const id = await bench.offered()
    const readPart = () => [0, 50].map(position => bench.snapshotter.read(id, 'rows.0', position, 50))
    readPart()
    readPart()
    assert.equal(bench.offer(), id)
    bench.byte = 1
    assert.throws(readPart, { code: 'CORRUPT' })
    assert.equal(bench.offer(second), null)
    bench.tick(0)
    assert.equal(bench.copies[0]!.isReleased, true)
    assert.notEqual(await bench.offered(), id)
  })

  it('is replaced if the log was compacted past it while it was being made', async () => {
    const bench = new Bench()
    bench.offer()
    bench.raft.firstIndex = 500
    bench.state.checkpointed = { ...bench.state.checkpointed, index: 600 }
    bench.copies[0]!.finish()
    await soon()
    assert.notEqual(await bench.offered(), null)
    assert.deepEqual(
      bench.copies.map(({ index, isReleased }) => [index, isReleased]),
      [
        [10, true],
        [600, false],
      ],
    )
  })
})
