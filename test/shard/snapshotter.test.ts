import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { deferred } from '../../src/lib/deferred.ts'
import { Durations } from '../../src/lib/durations.ts'
import { silentLogger } from '../../src/lib/logger.ts'
import { encodeConfiguration, noConfState } from '../../src/shard/configuration.ts'
import type { FreeSpace, Snapshot } from '../../src/shard/ports.ts'
import type { Replica } from '../../src/shard/replica.ts'
import { pinnedBytesMax, Snapshotter } from '../../src/shard/snapshotter.ts'

const receiver = 8
const minutes = 60_000

/** A replica that must provide a snapshot, with a copy that takes as long as the test chooses. */
class Bench {
  nowMs = 0
  bytesAfter = 0
  isNearlyFull = false
  retried: number[] = []
  copies: { readonly index: number; finish(): void; isReleased: boolean }[] = []
  checkpointed = { index: 10, term: 1, configuration: configuration() }
  raft = { firstIndex: 5, retry: (to: number) => void this.retried.push(to), progressOf: () => undefined }
  readonly replica = {
    id: 7,
    group: 0,
    raft: this.raft,
    configuration: { members: [{ replica: receiver, node: 'n2' }] },
    state: this.state(),
  } as unknown as Replica
  readonly snapshotter = new Snapshotter(
    {
      nodeId: 'n1',
      clock: { now: () => this.nowMs, wall: () => 0, after: () => () => {} },
      log: silentLogger,
      touch: () => {},
      find: () => this.replica,
      journal: { bytesAfter: () => this.bytesAfter },
      durations: new Durations(),
      freeSpace: { isNearlyFull: () => this.isNearlyFull } as unknown as FreeSpace,
    },
    work => work(),
  )

  private state() {
    const bench = this
    return {
      get checkpointed() {
        return bench.checkpointed
      },
      takeSnapshot: () => bench.copy(),
    }
  }

  private copy(): Promise<Snapshot> {
    const created = deferred<Snapshot>()
    const { index, term, configuration } = this.checkpointed
    const manifest = { id: `${this.copies.length}`, index, term, configuration, parts: [] }
    const copy = {
      index,
      isReleased: false,
      finish: () =>
        created.resolve({
          manifest,
          read: () => new Uint8Array(0),
          release: () => {
            copy.isReleased = true
          },
        }),
    }
    this.copies.push(copy)
    return created.promise
  }

  call(): boolean {
    return this.snapshotter.offer(this.replica, receiver) !== null
  }

  get pinned(): number | null {
    return this.snapshotter.pinnedIndex(this.replica)
  }

  /** Advances the time, by default one second, and runs what is due. */
  tick(ms = 1_000): void {
    this.nowMs += ms
    this.snapshotter.tick()
  }
}

function configuration() {
  const members = [
    { replica: 7, node: 'n1' },
    { replica: receiver, node: 'n2' },
  ]
  return encodeConfiguration({ group: 0, index: 1, operation: 0, confState: noConfState, members })
}

const soon = () => new Promise(resolve => setImmediate(resolve))

describe('the journal after a snapshot that is being created', () => {
  it('is retained, also while the receiver pulls the snapshot', async () => {
    const bench = new Bench()
    assert.equal(bench.call(), false)
    bench.tick()
    assert.equal(bench.pinned, 10)
    bench.copies[0]!.finish()
    await soon()
    assert.deepEqual([bench.retried, bench.call(), bench.pinned], [[receiver], true, 10])
  })

  const bounds: [string, (bench: Bench) => void][] = [
    ['for ten minutes', bench => bench.tick(11 * minutes)],
    [
      'for a gibibyte',
      bench => {
        bench.bytesAfter = pinnedBytesMax + 1
      },
    ],
    [
      'while there is room on the disk',
      bench => {
        bench.isNearlyFull = true
      },
    ],
  ]
  for (const [description, pass] of bounds)
    it(`is retained ${description} and no longer`, () => {
      const bench = new Bench()
      bench.call()
      pass(bench)
      bench.tick()
      assert.equal(bench.pinned, null)
    })

  it('is retained as long as a slow pull makes progress', async () => {
    const bench = new Bench()
    bench.call()
    bench.copies[0]!.finish()
    await soon()
    assert.equal(bench.call(), true)
    for (let ms = 0; ms < 30 * minutes; ms += 3_000) {
      bench.tick(3_000)
      bench.snapshotter.read('0', 'rows', 0, 1)
    }
    assert.equal(bench.pinned, 10)
    bench.tick(6_000)
    assert.deepEqual([bench.pinned, bench.copies[0]!.isReleased], [null, true])
  })

  it('may be gone when the snapshot is ready, in which case a new snapshot replaces it', async () => {
    const bench = new Bench()
    bench.call()
    bench.tick(11 * minutes)
    bench.raft.firstIndex = 500
    bench.checkpointed = { ...bench.checkpointed, index: 600 }
    bench.copies[0]!.finish()
    await soon()
    assert.deepEqual(
      bench.copies.map(({ index, isReleased }) => [index, isReleased]),
      [
        [10, true],
        [600, false],
      ],
    )
    assert.equal(bench.pinned, 600)
    bench.copies[1]!.finish()
    await soon()
    assert.equal(bench.call(), true)
  })

  it('is still used after its retention has ended, as long as it exists', async () => {
    const bench = new Bench()
    bench.call()
    bench.tick(11 * minutes)
    bench.copies[0]!.finish()
    await soon()
    assert.deepEqual([bench.call(), bench.pinned], [true, null])
  })
})
