/**
 * A node returns to shards that are larger than the journal, over a slow link and with a slow disk, while clients keep writing.
 * The campaign's own shards are tiny, so this runs on a cluster of its own. After the last fault:
 *
 * - every replica is in sync within a bound, after at most one snapshot each, or none if the journal had room for the outage;
 * - records that the node had are not sent again, and no journal outgrows its limit;
 * - the status reports the lag, and no other node passes the stop check until stopping it is harmless.
 */
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { keyIn } from './fork.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const kib = 1024
const budgetBytes = 512 * kib
const valueBytes = 7 * kib
/** What a write takes in the journal, which pads frames to whole pages at this rate. */
const frameBytes = 8 * kib
/** Per shard. The rows are as large as the journal. */
const keyCount = 74
const recordCount = 40
const writeEveryMs = 40
const inSyncMsMax = 90_000
/** Twice the budget is protected at most, and the slowest rate of writes goes on beyond that. */
const journalBytesMax = 4 * budgetBytes
const writeGapMsMax = 3_000

export const outages = ['short', 'long', 'receiver restarts', 'sender crashes'] as const
export type Outage = (typeof outages)[number]

/** Returns what went wrong, or null. */
export async function runCatchUp(seed: number): Promise<string | null> {
  const outage = outages[seed % outages.length]!
  const scene = new Scene(seed)
  const found = await scene.play(outage)
  const wrong = scene.cluster.invariants!.violations[0] ?? scene.cluster.violations[0] ?? found
  return wrong === null ? null : `catching up (${outage}): ${wrong}`
}

class Scene {
  readonly cluster: SimCluster
  private readonly random: Prng
  private written = 0
  private acknowledgedAtMs = 0
  private longestGapMs = 0
  private journalBytes = 0
  /** The group of each snapshot that a node has received since the last fault. */
  private readonly received: unknown[] = []

  constructor(seed: number) {
    const random = new Prng(seed)
    this.random = random
    const settings = {
      isWatched: true,
      shardCount: 1 + random.below(2),
      journalSegmentBytes: 32 * kib,
      journalBudgetBytes: budgetBytes,
      journalCacheBytes: 64 * kib,
      snapshotPartBytes: 128 * kib,
      streamSegmentBytes: 64 * kib,
      rebalanceBytesPerSecond: random.next() < 0.5 ? 64 * kib : 64 * kib * kib,
      raftLimits: { maxInflightBytes: 64 * kib, maxSizePerMsg: 32 * kib },
      hostLimits: {
        entriesRetained: 3,
        entriesBetweenCheckpointsMax: 8,
        activeSharesMax: 1,
        catchUpWindowBytes: 64 * kib,
      },
    }
    this.cluster = new SimCluster(seed, settings, () => ({
      ...silentLogger,
      debug: (message, fields) => {
        if (message === 'snapshot received') this.received.push(fields?.group)
      },
    }))
  }

  async play(outage: Outage): Promise<string | null> {
    const { cluster, random } = this
    const { machines, network, settings } = cluster
    if (!(await cluster.boot(3))) return 'the cluster did not form'
    const [client, other, absent] = [...machines] as [SimMachine, SimMachine, SimMachine]
    if (!(await this.fill(client))) return 'the data could not be loaded'
    await this.run(3_000)
    if (random.next() < 0.5) absent.crash()
    else if (!(await this.finished(absent.stop()))) return 'the node did not stop'

    const missed = Math.floor(((outage === 'short' ? 0.55 : 2) * budgetBytes) / frameBytes)
    const untilCount = this.written + missed
    const stopWriting = this.write(client, untilCount)
    if (!(await this.run(60_000, () => this.written >= untilCount))) return 'writes stopped during the outage'
    stopWriting()
    await this.run(6_000)
    if (
      !client.node!.status().lagging.some(({ node, bytes }) => node === absent.nodeId && bytes > valueBytes)
    )
      return 'the status does not report the absent node'
    // The entries must also have been retained by the follower.
    for (let shard = 0; shard < settings.shardCount; shard++)
      this.leaderOf(shard)?.node?.controller.transfer(
        shard,
        (this.leaderOf(shard) === client ? other : client).nodeId,
      )
    await this.run(1_000)

    // In a third of the runs, the clients write faster than the node can receive.
    const writtenPerSecond = (1_000 * valueBytes) / writeEveryMs
    const linkFactor = outage === 'short' ? 4 : [0.6, 1.5, 4][random.below(3)]!
    network.limitBandwidthTo(absent.address, linkFactor * writtenPerSecond)
    absent.diskBytesPerSecond = random.next() < 0.5 ? 128 * kib : Number.POSITIVE_INFINITY
    absent.diskDelay.meanMs = random.next() < 0.5 ? 10 : 0.5
    void absent.start()
    if (outage === 'short') await this.run(1_000)
    this.write(client, Number.POSITIVE_INFINITY)
    if (outage === 'receiver restarts' || outage === 'sender crashes') {
      await this.run(30_000, () => absent.node!.host.snapshotReceiver.counters.bytesReceived > 0)
      const victim = outage === 'receiver restarts' ? absent : other
      victim.crash()
      await this.run(500)
      void victim.start()
      await this.run(100)
    }
    return (await this.checkReturn(outage, client, other, absent)) ?? (await this.checkStop(other, absent))
  }

  /** Waits until the stop check lets `other` go, which requires the returning node to be in sync. */
  private async checkReturn(
    outage: Outage,
    client: SimMachine,
    other: SimMachine,
    absent: SimMachine,
  ): Promise<string | null> {
    const { world, settings } = this.cluster
    const { counters } = absent.node!.host.snapshotReceiver
    const { received } = this
    received.length = 0
    const startedMs = world.nowMs
    /** What each shard had applied at each poll. */
    const history: { readonly atMs: number; readonly indexes: readonly number[] }[] = []
    const appliedAt = ({ node }: SimMachine) =>
      Array.from({ length: settings.shardCount }, (_, shard) => node!.host.group(shard)?.appliedIndex ?? 0)
    let hasReported = false
    for (;;) {
      history.push({ atMs: world.nowMs, indexes: appliedAt(client) })
      const { lagging } = client.node!.status()
      hasReported ||= lagging.some(({ node, state }) => node === absent.nodeId && state !== 'absent')
      if (received.length > (outage === 'short' ? 0 : new Set(received).size))
        return `too many snapshots, of the groups ${received.join(', ')}`
      if (this.journalBytes > journalBytesMax) return `a journal grew to ${this.journalBytes} bytes`
      if (await this.mayStop(client, other)) break
      if (world.nowMs - startedMs > inSyncMsMax || this.isBroken)
        return `not in sync after ${inSyncMsMax} ms: ${JSON.stringify(lagging)}`
      await this.run(500)
    }
    const earlier = history.findLast(({ atMs }) => atMs < world.nowMs - 7_000) ?? history[0]!
    // The node may have stored what it has not applied yet, and the first poll may be only a moment ago.
    if (earlier.indexes.some((index, shard) => appliedAt(absent)[shard]! + keyCount / 2 < index))
      return `the stop check passed at ${appliedAt(absent)}, but the shards had reached ${earlier.indexes} long before`
    if (!hasReported && world.nowMs - startedMs > 8_000) return 'the status never showed the node catching up'
    if (outage === 'long' && counters.bytesReused < recordCount * valueBytes)
      return `only ${counters.bytesReused} bytes of the node's own records were reused`
    return null
  }

  private async checkStop(other: SimMachine, absent: SimMachine): Promise<string | null> {
    const { cluster } = this
    // A link that is slower than the clients would now limit the shards, whatever the check does.
    cluster.network.limitBandwidthTo(absent.address, Number.POSITIVE_INFINITY)
    this.acknowledgedAtMs = cluster.world.nowMs
    this.longestGapMs = 0
    await this.finished(other.stop())
    await this.run(
      2 * writeGapMsMax,
      () => cluster.world.nowMs - this.acknowledgedAtMs < 1 && other.node === null,
    )
    const gapMs = Math.max(this.longestGapMs, cluster.world.nowMs - this.acknowledgedAtMs)
    if (gapMs > writeGapMsMax) return `no write for ${Math.round(gapMs)} ms after the stop check had passed`
    if (await this.mayStop(absent, absent)) return 'the stop check passed while another node was down'
    cluster.compareReplicas()
    return null
  }

  private async mayStop(asked: SimMachine, machine: SimMachine): Promise<boolean> {
    let mayStop = false
    await this.finished(
      asked.node!.checkStop(machine.nodeId).then(blockers => {
        mayStop = blockers.length === 0
      }),
    )
    return mayStop
  }

  private async fill(client: SimMachine): Promise<boolean> {
    const { streams } = client.node!
    const load = async () => {
      await streams.create({
        name: 'log',
        partitions: 1,
        retentionMs: null,
        retentionBytes: null,
        ifMissing: true,
      })
      for (let i = 0; i < recordCount; i++) {
        const records = [{ key: null, value: this.random.bytes(valueBytes), headers: [], type: 0 }]
        await streams.produce({ stream: 'log', partition: 0, records, session: null, timeoutMs: 5_000 })
      }
      for (let i = 0; i < keyCount * this.cluster.settings.shardCount; i++) await this.set(client, i)
    }
    return this.finished(load())
  }

  private async set({ node }: SimMachine, i: number): Promise<void> {
    const { shardCount } = this.cluster.settings
    const key = `{${keyIn(i % shardCount, shardCount)}}${Math.floor(i / shardCount) % keyCount}`
    await execute(node!, plainCall('SET', [fromUtf8(key), new Uint8Array(valueBytes).fill(i)], 5_000))
  }

  /** Writes at a fixed rate with a few calls in flight, until `written` reaches `countMax`. Returns a function that stops it. */
  private write(client: SimMachine, countMax: number): () => void {
    const { world } = this.cluster
    let inFlight = 0
    let next = this.written
    let isStopped = false
    const acknowledged = () => {
      this.written++
      this.longestGapMs = Math.max(this.longestGapMs, world.nowMs - this.acknowledgedAtMs)
      this.acknowledgedAtMs = world.nowMs
    }
    const tick = () => {
      if (isStopped) return
      world.at(writeEveryMs, tick)
      for (const machine of this.cluster.machines)
        this.journalBytes = Math.max(this.journalBytes, machine.journalStats()?.usedBytes ?? 0)
      if (inFlight >= 4 || this.written + inFlight >= countMax) return
      inFlight++
      void this.set(client, next++)
        .then(acknowledged, () => {})
        .finally(() => inFlight--)
    }
    tick()
    return () => {
      isStopped = true
    }
  }

  private leaderOf(shard: number): SimMachine | undefined {
    return this.cluster.machines.find(({ node }) => node?.host.group(shard)?.isLeader === true)
  }

  private get isBroken(): boolean {
    return this.cluster.invariants!.violations.length + this.cluster.violations.length > 0
  }

  private run(ms: number, isDone?: () => boolean): Promise<boolean> {
    return this.cluster.world.run(this.cluster.world.nowMs + ms, isDone)
  }

  /** Returns whether the work has succeeded in time. */
  private async finished(work: Promise<unknown>): Promise<boolean> {
    let hasSucceeded: boolean | null = null
    work.then(
      () => (hasSucceeded = true),
      () => (hasSucceeded = false),
    )
    await this.run(60_000, () => hasSucceeded !== null)
    return hasSucceeded === true
  }
}
