/**
 * Consume-transform-produce with Kafka transactions, on a cluster of its own. Zombies and late batches (worker.ts) meet crashes,
 * partitions, moves, lost coordinators and compaction. A seed either restores a backup under the workers, or keeps an archive.
 *
 * - No reader sees a record whose commit was not requested, and a reader that follows a partition misses none.
 * - An acknowledged commit is visible through every node.
 * - Each backup, each moment of the archive and the final state have every consumed input exactly once (model.ts).
 * - Without faults, a backup finishes under constant commits.
 * - Once the timeouts have passed, every stable offset is at its partition's end, and no offset is pending.
 */
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import type { StreamRecord } from '../../../src/core/metadata/metadata.ts'
import { drawLimits, setLimits } from '../../support/limits/shrink.ts'
import { SimArchive } from '../archive/archive.ts'
import { finish, settleMs, wait } from '../by-hand.ts'
import { FaultInjector } from '../fault-injector.ts'
import { noMix } from '../mix.ts'
import { SimCluster } from '../sim-cluster.ts'
import type { Coverage } from '../sometimes.ts'
import { drawSwarm, type FaultKind } from '../swarm.ts'
import { oneOf } from '../transactions/calls.ts'
import { CoordinatorFaults } from '../transactions/coordinators.ts'
import { timeLimits } from '../transactions/transactions.ts'
import { eraOf, partitionCounts, streamNames } from './model.ts'
import { backUp, contentsOf, restore } from './restores.ts'
import { isExcused, Scene, timeoutMs } from './scene.ts'
import { straddling, transactionMs, Worker } from './worker.ts'

const chaosMs = 8_000
const calmMs = 1_000
const inputRecords = 600
const faultKinds: readonly FaultKind[] = [
  'crash',
  'crash-leader',
  'pause',
  'partition',
  'isolate-leader',
  'one-way',
  'transfer',
  'join',
  'duplication',
  'slow-apply',
  'slow-disk',
]
/** Returning replicas then install snapshots. */
const shortLogs = {
  entriesBetweenCheckpointsMax: 40,
  activeSharesMax: 1,
  entriesRetained: 0,
  neededEntriesMax: 0,
}

/** Returns what went wrong or null, and the states that the run has reached. */
export async function runExactlyOnce(
  seed: number,
): Promise<{ wrong: string | null; seen: Coverage['counts'] }> {
  const restoreLimits = setLimits(drawLimits(seed))
  try {
    const random = new Prng(seed)
    Object.assign(transactionLimits, timeLimits[oneOf(random, ['usual', 'early resolver'] as const)])
    const hasArchive = random.next() < 0.4
    const cluster = new SimCluster(seed, {
      isWatched: true,
      shardCount: oneOf(random, [1, 2, 4, 4]),
      streamSegmentBytes: 4_096,
      cleanupIntervalMs: 1_000,
      raftTicks: { electionTicks: 6, heartbeatTicks: 2 },
      ...(!hasArchive && { hostLimits: shortLogs }),
    })
    const violation = () => cluster.invariants!.violations[0] ?? cluster.violations[0]
    cluster.world.isOver = () => violation() !== undefined
    const found = await new Run(new Scene(cluster, random)).play(seed, hasArchive)
    const wrong = violation() ?? found
    return { wrong: wrong && `Kafka transactions: ${wrong}`, seen: cluster.coverage.counts }
  } finally {
    restoreLimits()
  }
}

class Run {
  private readonly scene: Scene
  private readonly streams: StreamRecord[] = []
  /** By stream ID and partition, what the reader that follows it has seen. */
  private readonly followed = new Map<string, Map<number, string>>()
  private isCalm = false

  constructor(scene: Scene) {
    this.scene = scene
  }

  async play(seed: number, hasArchive: boolean): Promise<string | null> {
    const { scene, streams } = this
    const { cluster, random, model } = scene
    if (!(await cluster.boot(4))) return 'the cluster did not form'
    await finish(cluster, this.createStreams())
    const archive = hasArchive ? new SimArchive(cluster, random.fork(), noMix) : null
    if (archive !== null) archive.wrongShards = shards => model.wrongContents(contentsOf(shards, streams), [])
    await archive?.start()
    for (let source = 0; source < partitionCounts.input; source++)
      this.repeat(50, () => this.startWorker(source))
    for (let partition = 0; partition < partitionCounts.output; partition++)
      this.repeat(200, () => this.follow(partition))
    this.repeat(1_000, () => this.compact())
    await wait(cluster, calmMs)
    // It could meet the barrier of the archive's own backup.
    if (archive === null && !(await this.resultOf(() => backUp(scene, streams, true))))
      return 'a backup did not finish under constant commits'

    const injector = new FaultInjector(cluster)
    const coordinators = new CoordinatorFaults(cluster, injector, random.fork())
    injector.onStart = machine => {
      for (const each of [coordinators, archive]) each?.attach(machine)
    }
    injector.startOperation(
      drawSwarm(random, { chaosMs, only: faultKinds.filter(() => scene.chance(0.3)) }).faults,
    )
    this.repeat(5_000, () => this.moveReplica())
    if (archive === null) scene.spawn(() => this.backUpAndRestore())
    await wait(cluster, chaosMs)
    this.isCalm = true
    injector.end()
    coordinators.end()
    archive?.endFaults()
    await this.resultOf(() => scene.restored.then(() => true))
    await wait(cluster, calmMs)
    scene.isRunning = false
    const isSettled = () =>
      scene.active === 0 && !injector.isMending && cluster.isSettled(cluster.machines.length)
    if (!(await cluster.world.runPatiently(cluster.world.nowMs + 2 * settleMs, isSettled)))
      return `${scene.active} clients are left, and the cluster is ${JSON.stringify(cluster.describe())}`
    // Until a slow coordinator continues, its node can abort no other transaction with the same keys.
    const slowMs = Math.max(0, coordinators.slowUntilMs - cluster.world.nowMs)
    await wait(cluster, slowMs + straddling.transactionMs + transactionLimits.abandonedMs + 4_000)
    const wrong = await this.resultOf(() => this.wrongEnd())
    if (wrong !== null) return wrong ?? 'the final reads did not end'
    await wait(cluster, calmMs)
    cluster.compareReplicas()
    return archive && ((await archive.check(false, () => {})) ?? (await archive.checkCuts(seed)))
  }

  /** Returns undefined if the work fails or does not end. */
  private async resultOf<Result>(work: () => Promise<Result>): Promise<Result | undefined> {
    let result: Result | undefined
    this.scene.spawn(async () => {
      result = await work()
    })
    await wait(this.scene.cluster, settleMs, () => result !== undefined)
    return result
  }

  private repeat(pauseMsMax: number, act: () => Promise<unknown>): void {
    const { scene } = this
    scene.spawn(async () => {
      for (; scene.isRunning; await scene.pause(1 + scene.random.below(pauseMsMax)))
        await act().catch(error => isExcused(error) || Promise.reject(error))
    })
  }

  private async createStreams(): Promise<void> {
    const { streams } = this.scene.cluster.machines[0]!.node!
    for (const name of streamNames) {
      const settings = {
        retentionMs: null,
        retentionBytes: null,
        ...(name === 'table' && { compactAfterMs: 1_000 }),
      }
      this.streams.push(
        await streams.create({ name, partitions: partitionCounts[name], ifMissing: true, ...settings }),
      )
    }
    const records = new Array(inputRecords).fill({ value: fromUtf8('x'), key: null, headers: [], type: 0 })
    for (let partition = 0; partition < partitionCounts.input; partition++)
      await streams.produce({ stream: 'input', partition, records, session: null, timeoutMs: 10 * timeoutMs })
  }

  /** Resolves when the next instance is due, which may be while this one still runs. */
  private startWorker(source: number): Promise<void> {
    const { scene } = this
    const running = new Worker(scene, source).run()
    scene.spawn(() => running)
    if (source === straddling.source) return running
    return Promise.race([running, scene.pause(scene.random.below(3 * transactionMs))])
  }

  private async follow(partition: number): Promise<void> {
    const { scene, followed } = this
    const location = await scene.find('output', partition)
    const seen = followed.get(`${location.id}/${partition}`) ?? new Map<number, string>()
    followed.set(`${location.id}/${partition}`, seen)
    const found = await scene.read(location, Math.max(-1, ...seen.keys()) + 1, scene.chance(0.5))
    scene.report(scene.model.wrongRead([...found.values()]))
    for (const [offset, text] of found) seen.set(offset, text)
  }

  /** The nodes' own rounds are too rare for a run of seconds. */
  private async compact(): Promise<void> {
    const { scene } = this
    for (const { node, clock } of scene.cluster.machines)
      clock.soon(0, () => node?.streams.maintenance.startRound())
    scene.report(scene.model.wrongRead([...(await scene.read(await scene.find('table', 0), 0)).values()]))
  }

  private async moveReplica(): Promise<void> {
    const { cluster, random } = this.scene
    const shard = random.below(cluster.settings.shardCount)
    const from = cluster.machines.find(({ node }) => node?.host.group(shard)?.isLeader)?.nodeId
    const to = cluster.machines.find(({ node }) => node && node.host.group(shard) === undefined)?.nodeId
    if (this.isCalm || from === undefined || to === undefined) return
    // An earlier move or a crash may prevent it.
    await this.scene.once(node => node.placement.move({ shard, role: 'replica', from, to })).catch(() => {})
  }

  private async backUpAndRestore(): Promise<void> {
    const { scene, streams } = this
    while (!this.isCalm) {
      await scene.pause(scene.random.below(2_000))
      const shards = (await backUp(scene, streams, false)) ?? (await backUp(scene, streams, true))
      if (shards === null || scene.chance(0.3)) continue
      await scene.pause(scene.random.below(1_000))
      scene.restored = scene
        .pause(500)
        .then(() => restore(scene, streams, shards))
        .then(() => scene.pause(100))
      return void (await scene.restored)
    }
  }

  private async wrongEnd(): Promise<string | null> {
    const { scene } = this
    const values = { output: [] as string[], table: [] as string[] }
    for (const name of ['output', 'table'] as const)
      for (let partition = 0; partition < partitionCounts[name]; partition++) {
        const location = await scene.find(name, partition)
        const { visibleEnd, stable, end } = await scene.retried(node => node.streams.rangeOf(location))
        if (stable < end) return `the stable offset of ${name}/${partition} stays at ${stable} of ${end}`
        const all: [number, string][] = []
        for (let next = 0; next < visibleEnd; next = all.at(-1)![0] + 1) {
          const found = await scene.read(location, next)
          if (found.size === 0)
            return `${name}/${partition} has no record from ${next} to its end ${visibleEnd}`
          all.push(...found)
        }
        const seen = [...(this.followed.get(`${location.id}/${partition}`) ?? [])]
        const at = seen.findIndex((record, i) => String(record) !== String(all[i]))
        if (at >= 0) return `a reader of ${name}/${partition} has seen ${seen[at]} instead of ${all[at]}`
        values[name].push(...all.map(([, text]) => text))
      }
    const { id } = await scene.find('input', 0)
    const found = await scene.offsets(id)
    if (found.some(({ isPending }) => isPending)) return 'an offset of the group stays pending'
    const offsets = new Map(found.map(({ partition, offset }) => [partition, offset]))
    return scene.model.wrongContents({ era: eraOf(id), ...values, offsets }, scene.model.committed)
  }
}
