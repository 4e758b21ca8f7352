/**
 * Clients fill all disks of a cluster and keep working while the operator applies a remedy. Deletions must succeed throughout,
 * every disk must recover, and no acknowledged write may be lost.
 */
import assert from 'node:assert/strict'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { finish, wait } from './by-hand.ts'
import { keyIn } from './fork.ts'
import { callOf, type Sent, send, settle } from './scripted-calls.ts'
import { SimCluster } from './sim-cluster.ts'
import { SimVolume } from './volume.ts'

export const remedies = ['add a node', 'delete', 'expire', 'enlarge', 'shorten a retention'] as const
type Remedy = (typeof remedies)[number]

const shardCount = 4
const reserveBytes = 256 * 1024
const volumeBytes = 10 * reserveBytes
const value = 'v'.repeat(4_000)
const tags = Array.from({ length: shardCount }, (_, shard) => `{${keyIn(shard, shardCount)}}`)
const stream = {
  name: 'ballast',
  partitions: shardCount,
  retentionMs: null,
  retentionBytes: null,
  ifMissing: false,
}
const roundMs = 250
const phaseMsMax = 120_000
/** Allows for a change of leader, and for gossip about the disks. */
const deletionGapMsMax = 10_000

class Scenario {
  readonly cluster: SimCluster
  private readonly remedy: Remedy
  private readonly writes = new Map<string, Sent>()
  private readonly deletions: Sent[][] = []

  constructor(seed: number, remedy: Remedy) {
    this.remedy = remedy
    this.cluster = new SimCluster(seed, {
      shardCount,
      journalSegmentBytes: 32 * 1024,
      journalBudgetBytes: 256 * 1024,
      // The log is compacted several times during a transfer.
      rebalanceBytesPerSecond: 64 * 1024,
      isWatched: true,
    })
  }

  /** With `isSudden`, other files take the last space while writes are in flight. */
  async fill(isSudden: boolean): Promise<void> {
    const { cluster } = this
    assert.ok(await cluster.boot(3, machine => SimVolume.mount(machine, volumeBytes, reserveBytes)))
    if (this.remedy === 'shorten a retention') await finish(cluster, this.streams.create(stream))
    const isNear = () => cluster.machines.some(({ volume }) => volume!.space.state !== 'ok')
    await this.loadUntil('no disk fills up', value, isNear)
    if (isSudden) for (const { volume } of cluster.machines) volume!.leave(reserveBytes)
    await this.loadUntil('writes are never rejected', value, () => this.haveLastWrites('rejected'))
  }

  async apply(): Promise<void> {
    const { cluster, remedy } = this
    if (remedy === 'enlarge') for (const { volume } of cluster.machines) volume!.bytes *= 2
    else if (remedy === 'shorten a retention')
      await finish(cluster, this.streams.change(stream.name, { retentionMs: 1_000 }))
    else if (remedy === 'add a node') {
      const machine = cluster.add()
      SimVolume.mount(machine, 2 * volumeBytes, reserveBytes)
      void machine.start({ seeds: [cluster.machines[0]!.address] })
    } else {
      const keys = [...this.writes.keys()].filter((_, i) => i % 5 !== 0)
      const sent = keys.map(key =>
        remedy === 'delete' ? this.send('DEL', key) : this.send('EXPIRE', key, '1'),
      )
      for (const key of keys) this.writes.delete(key)
      await settle(cluster, sent)
      assert.ok(
        sent.every(({ outcome }) => outcome === 'done'),
        'the remedy fails',
      )
    }
  }

  async recover(): Promise<void> {
    const { cluster } = this
    const { machines } = cluster
    await this.loadUntil(
      'the cluster does not recover',
      '',
      () =>
        machines.every(({ volume }) => volume!.space.state === 'ok') &&
        this.haveLastWrites('done') &&
        cluster.isSettled(machines.length),
    )
    await settle(cluster, [...this.writes.values()])
    const reads = [...this.writes].map(([key, { outcome }]) => ({
      key,
      outcome,
      read: this.send('GET', key),
    }))
    await settle(
      cluster,
      reads.map(({ read }) => read),
    )
    for (const { key, outcome, read } of reads)
      if (outcome !== 'unknown')
        assert.equal(read.text.startsWith(key), outcome === 'done', `${key} was ${outcome}`)
    assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
  }

  private get streams() {
    return this.cluster.machines[0]!.node!.streams
  }

  /** The padding goes where the remedy can remove it. */
  private write(key: string, partition: number, padding: string): Sent {
    if (this.remedy !== 'shorten a retention') return this.send('SET', key, key + padding)
    const records = [{ value: fromUtf8(padding), key: null, headers: [], type: 0 }]
    this.streams
      .produce({ stream: stream.name, partition, records, session: null, timeoutMs: 5_000 })
      .catch(() => {})
    return this.send('SET', key, key)
  }

  private send(command: string, ...args: string[]): Sent {
    const { machines, world } = this.cluster
    return send(machines[world.random.below(3)]!, callOf(command, ...args))
  }

  /** Looks at five seconds of writes. */
  private haveLastWrites(outcome: Sent['outcome']): boolean {
    return [...this.writes.values()]
      .slice((-shardCount * 5_000) / roundMs)
      .every(each => each.outcome === outcome)
  }

  private async loadUntil(failure: string, padding: string, isDone: () => boolean): Promise<void> {
    const { cluster, deletions } = this
    const gapRounds = deletionGapMsMax / roundMs
    for (const untilMs = cluster.world.nowMs + phaseMsMax; !isDone(); await wait(cluster, roundMs)) {
      if (cluster.world.nowMs > untilMs)
        assert.fail(
          `${failure}: ${cluster.machines.map(({ volume }) => `${volume!.space.state} ${volume!.space.freeBytes}`)}`,
        )
      for (const [shard, tag] of tags.entries()) {
        const key = `${tag}${deletions.length}`
        this.writes.set(key, this.write(key, shard, padding))
        const hasDeleted = deletions.slice(-gapRounds).some(round => round[shard]!.outcome === 'done')
        assert.ok(hasDeleted || deletions.length < gapRounds, `shard ${shard} cannot delete`)
      }
      deletions.push(tags.map(tag => this.send('DEL', tag.padEnd(500))))
    }
  }
}

/** Returns what went wrong, or null. */
export async function runFullDisks(seed: number): Promise<string | null> {
  const remedy = remedies[seed % remedies.length]!
  const scenario = new Scenario(seed, remedy)
  try {
    await scenario.fill(Math.floor(seed / remedies.length) % 2 === 0)
    await scenario.apply()
    await scenario.recover()
    return null
  } catch (error) {
    if (!(error instanceof assert.AssertionError)) throw error
    return `full disks (${remedy}): ${error.message}`
  }
}
