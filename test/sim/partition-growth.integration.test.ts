/**
 * Adds partitions to a stream under faults, while clients write to it and retry through other nodes. These are violations: a
 * record that is missing, doubled or not where it was acknowledged, a partition that changes its slot, and a node that denies
 * a partition whose creation was acknowledged.
 */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { hasCode, isTransient } from '../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { StreamService } from '../../src/cluster/node/streams/streams.ts'
import { decodeStored } from '../../src/core/keyspace/streams/record.ts'
import type { StreamRecord } from '../../src/core/metadata/metadata.ts'
import { scale } from '../support/scale.ts'
import { Session } from './client.ts'
import { FaultInjector } from './fault-injector.ts'
import { SimCluster } from './sim-cluster.ts'
import type { FaultKind } from './swarm.ts'

const name = 'growing'
const faultsMs = 8_000
const timeoutMs = 1_000
const writers = 3
const faultKinds: readonly FaultKind[] = [
  'restart',
  'pause',
  'isolate',
  'crash-leader',
  'isolate-leader',
  'strand-leader',
  'partition',
  'one-way',
  'clog',
  'disk-stall',
  'transfer',
]

class Scene {
  readonly cluster: SimCluster
  readonly random: Prng
  /** The position at which each value was acknowledged, as `partition/offset`. */
  readonly positions = new Map<string, string>()
  /** The stream with the most partitions that a response has shown. */
  widest!: StreamRecord
  retriesAcrossGrowth = 0
  isWriting = true

  constructor(seed: number) {
    this.cluster = new SimCluster(seed, { isWatched: true, shardCount: 4 })
    this.random = this.cluster.world.random.fork()
  }

  pause(ms: number): Promise<undefined> {
    return new Promise(resolve => this.cluster.world.at(ms, () => resolve(undefined)))
  }

  /** Repeats the call through random nodes until one responds. A process that dies never settles its promises. */
  async persist<Result>(call: (streams: StreamService) => Promise<Result>): Promise<Result> {
    for (const { machines } = this.cluster; ; await this.pause(20)) {
      const { node, clock } = machines[this.random.below(machines.length)]!
      if (node === null || clock.isPaused) continue
      const attempt = call(node.streams).catch(error => {
        if (!isTransient(error)) throw error
      })
      const result = await Promise.race([attempt, this.pause(2 * timeoutMs)])
      if (result !== undefined) return result
    }
  }

  /** Two of these compete, so a request can find more partitions than it asks for. */
  async grow(): Promise<void> {
    for (; this.isWriting; await this.pause(this.random.below(1_500))) {
      const partitions = this.widest.partitions + 1 + this.random.below(2)
      try {
        const stream = await this.persist(streams => streams.change(name, { partitions }))
        assert.ok(stream.partitions >= partitions)
        this.note(stream)
      } catch (error) {
        if (!hasCode(error, 'INVALID_ARGUMENT')) throw error
        this.note(await this.persist(streams => streams.current(name)))
        assert.ok(this.widest.partitions > partitions)
      }
    }
  }

  note(stream: StreamRecord): void {
    const [narrow, wide] =
      stream.partitions > this.widest.partitions ? [this.widest, stream] : [stream, this.widest]
    assert.deepEqual(wide.slots!.slice(0, narrow.partitions), narrow.slots)
    this.widest = wide
  }

  /** A write names the newest partition, or leaves the choice to the node, with or without a key. */
  async write(writer: number): Promise<void> {
    const sessions = new Session(this.cluster, 0)
    for (let i = 0; this.isWriting; i++, await this.pause(this.random.below(60))) {
      const text = `${writer}-${i}`
      const value = fromUtf8(text)
      const { partitions } = this.widest
      const session = sessions.start()
      const records = [{ value, key: i % 3 === 1 ? value : null, headers: [], type: 0 }]
      const batch = {
        stream: name,
        partition: i % 3 === 0 ? partitions - 1 : null,
        records,
        session,
        timeoutMs,
      }
      // The first response is often treated as lost, and the retry comes late.
      for (let copies = 1 + this.random.below(2); copies > 0; copies--) {
        const { partition, offset } = await this.persist(streams => streams.produce(batch))
        const position = `${partition}/${offset}`
        assert.equal(position, this.positions.get(text) ?? position, `the position of ${text}`)
        this.positions.set(text, position)
        if (copies > 1) await this.pause(this.random.below(300))
      }
      if (batch.partition === null && this.widest.partitions > partitions) this.retriesAcrossGrowth++
      sessions.end(session)
    }
  }

  async verify(): Promise<void> {
    this.note(await this.persist(streams => streams.current(name)))
    const found: [string, string][] = []
    const options = { bytesMax: 1024 * 1024, isLinearizable: true, timeoutMs }
    for (let partition = 0; partition < this.widest.partitions; partition++)
      for (let offset = 0, end = 1; offset < end; ) {
        const read = await this.persist(async streams =>
          streams.read(await streams.find(name, partition), offset, options),
        )
        for (const stored of read.stored.views())
          found.push([toUtf8(decodeStored(stored).value), `${partition}/${offset++}`])
        end = read.end
      }
    assert.deepEqual(found.sort(), [...this.positions].sort())
  }
}

/** Returns how many writes were in progress while the stream grew. */
async function run(seed: number): Promise<number> {
  const scene = new Scene(seed)
  const { cluster, random } = scene
  const { world } = cluster
  const injector = new FaultInjector(cluster)
  assert.ok(await cluster.boot(3))
  const play = async () => {
    const stream = { name, partitions: 2, retentionMs: null, retentionBytes: null, ifMissing: true }
    scene.widest = await scene.persist(streams => streams.create(stream))
    injector.startOperation(
      Array.from({ length: 6 }, (_, id) => ({
        id,
        kind: faultKinds[random.below(faultKinds.length)]!,
        atMs: random.below(faultsMs),
        forMs: 300 + random.below(2_500),
        pick: random.below(1_000),
        amount: random.next(),
      })),
    )
    world.at(faultsMs, () => {
      injector.end()
      scene.isWriting = false
    })
    await Promise.all([
      scene.grow(),
      scene.grow(),
      ...Array.from({ length: writers }, (_, i) => scene.write(i)),
    ])
    await scene.verify()
  }
  let isOver = false
  const played = play().finally(() => {
    isOver = true
  })
  played.catch(() => {})
  assert.ok(await world.run(world.nowMs + faultsMs + 120_000, () => isOver), 'the clients did not finish')
  await played
  assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
  return scene.retriesAcrossGrowth
}

describe('a stream that gains partitions under faults', () => {
  it('holds every acknowledged record once, where it was acknowledged', async () => {
    let retries = 0
    for (let seed = 1; seed <= scale(3, 300); seed++)
      retries += await run(seed).catch(cause => assert.fail(new Error(`seed ${seed}`, { cause })))
    assert.ok(retries > 0)
  })
})
