/**
 * Continuous backup beside a seed's load and faults. Every process runs the archiver, and the responsible one also merges files,
 * and takes and prunes backups. After healing:
 *
 * - The archive has caught up, and no file is missing or damaged, also at the end of the faults.
 * - Each gap was recorded, and has a cause: a journal overflowed, its retention was limited, a disk lost data, or a doubling
 *   had waited long enough.
 * - Random moments can be restored (roll-checks.ts), and pruning leaves all that the remaining backups need.
 *
 * claims.ts checks each round meanwhile.
 */
import { Archiver } from '../../../src/backup/archive/archiver.ts'
import { Merger, mergeLimits } from '../../../src/backup/archive/merger.ts'
import { filesIn } from '../../../src/backup/archive/names.ts'
import type { ArchiveSource } from '../../../src/backup/archive/ports.ts'
import { prune } from '../../../src/backup/archive/pruning.ts'
import { rangesOf } from '../../../src/backup/archive/ranges.ts'
import { survey } from '../../../src/backup/archive/survey.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import type { HostLimits, HostOptions } from '../../../src/cluster/shard/loop/host-options.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { archiveSourceOf } from '../../../src/server/schedule-backups.ts'
import { copyShard, withinTime } from '../backups.ts'
import type { Mix } from '../mix.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'
import { copyAll } from '../transactions/backups.ts'
import { oneOf } from '../transactions/calls.ts'
import { Claims } from './claims.ts'
import { cutsOf } from './cuts.ts'
import { wrongPruning } from './pruning.ts'
import { type Backup, checkRollForward, logClockOf, type Moment } from './roll-checks.ts'
import { Timeline } from './timeline.ts'
import { Volume } from './volume.ts'

const pollMs = 250
const firstBackupMsMax = 10_000
const backupIntervalMs = 4_000
/** A new run always gets a backup. */
const backupsMax = 3
const mergeIntervalMs = 2_500
const moments = 6
/** The archiver waits for a minute if a node may still have missing entries. */
const catchUpMsMax = 90_000
const steppedCatchUpMs = 4_000
/** The clients can fill a tiny journal between two rounds of the archiver, so they stop after this time. */
const loadedCatchUpMs = 4_000
/** A doubling waits for 30 s, by a clock that may run fast. */
const doublingWaitMsMin = 25_000

export class SimArchive {
  wrongShards: Moment['wrongShards'] = () => null
  private readonly cluster: SimCluster
  private readonly random: Prng
  /** Each writer merges at most one of these numbers of files. */
  private readonly mergeCounts: readonly number[]
  readonly volume: Volume
  private readonly timeline: Timeline
  private readonly claims: Claims
  private readonly clusterId: string
  /** Whether one node writes the archive, as for `backup --follow`, instead of the leader of the meta shard. */
  private readonly isFollowed: boolean
  private readonly backups: Backup[] = []
  private backupCount = 0
  private backedUpAtMs = 0
  private readonly runs = new Set<string>()
  /** The reasons that the cluster has acknowledged. The first run has one too. */
  private readonly gaps: string[] = []
  private mayHaveGap: boolean
  /** The archive at the end of the faults, and the backups that it had. */
  private interrupted: { readonly storage: Storage; readonly bases: readonly Backup[] } | null = null
  private isChecked = false

  constructor(cluster: SimCluster, random: Prng, { storesLate }: Mix, mergeCounts = [2, 5, 300]) {
    const { world, machines, settings } = cluster
    this.cluster = cluster
    this.random = random
    this.mergeCounts = mergeCounts
    this.volume = new Volume(world, random.fork(), storesLate)
    this.timeline = new Timeline(cluster)
    this.claims = new Claims(cluster, this.timeline)
    this.clusterId = machines.find(({ node }) => node?.controller.metadata)!.node!.controller
      .metadata!.clusterId
    this.isFollowed = random.next() < 0.25
    this.mayHaveGap = settings.hostLimits.neededEntriesMax !== undefined
    for (const machine of machines) this.attach(machine)
  }

  /** Waits for the first backup, so that the archive covers all that follows. Then the storage starts to fail. */
  async start(): Promise<void> {
    const { world } = this.cluster
    await world.run(world.nowMs + firstBackupMsMax, () => this.backups.length > 0)
    const intervalMs = oneOf(this.random, [null, 1_500, 5_000])
    const failLater = () =>
      world.at(2 * intervalMs! * this.random.next(), () => {
        if (this.interrupted !== null) return
        this.volume.fail()
        failLater()
      })
    if (intervalMs !== null) failLater()
  }

  /** Call it for each new process. */
  attach(machine: SimMachine): void {
    const { node, clock } = machine
    if (node === null) return
    this.timeline.attach(machine)
    this.claims.attach(node)
    if (this.interrupted !== null) liftRetentionLimit(node)
    const { journal } = (node.host as unknown as { readonly options: HostOptions }).options
    const overflow = journal.overflow.bind(journal)
    journal.overflow = isProtected => {
      const found = overflow(isProtected)
      this.mayHaveGap ||= found.length > 0
      return found
    }
    const delaysFinish = node.archives.delaysFinish.bind(node.archives)
    let sinceMs: number | null = null
    node.archives.delaysFinish = () => {
      const [{ nowMs }, isDelayed] = [this.cluster.world, delaysFinish()]
      this.mayHaveGap ||= nowMs - (sinceMs ?? nowMs) > doublingWaitMsMin
      sinceMs = isDelayed ? (sinceMs ?? nowMs) : null
      return isDelayed
    }
    const startOnceJoined = (): void =>
      node.controller.metadata === null
        ? clock.soon(pollMs, startOnceJoined)
        : this.startWriter(machine, node)
    startOnceJoined()
  }

  /** Call it regularly during the faults. */
  poll(): void {
    this.claims.queryDeposedLeaders()
  }

  endFaults(): void {
    this.interrupted = { storage: this.volume.copy(), bases: [...this.backups] }
    this.volume.heal()
    for (const { node } of this.cluster.machines) if (node !== null) liftRetentionLimit(node)
  }

  private startWriter(machine: SimMachine, node: Node): void {
    const { cluster, random } = this
    const { clock } = machine
    const own = archiveSourceOf(node)
    const source: ArchiveSource = {
      ...own,
      noteGap: async request => {
        await own.noteGap(request)
        if (request.why !== undefined) this.gaps.push(request.why)
      },
    }
    const isChosen = () =>
      this.isFollowed
        ? machine === cluster.machines.find(({ ended }) => ended !== 'left')
        : node.host.group(metaGroup)?.isLeader === true
    const storage = new Storage(this.volume.mount(clock))
    const limits = { ...mergeLimits, countMax: oneOf(random, this.mergeCounts) }
    const merger = new Merger({ storage, clusterId: this.clusterId, compresses: false, limits })
    const archiver: Archiver = new Archiver({
      id: 'simulated',
      location: storage.path,
      storage,
      source,
      clock,
      random: random.fork(),
      log: cluster.logOf(machine.nodeId),
      compresses: false,
      onStored: (...stored) => merger.noteStored(...stored),
      // Accidents give the cluster another history.
      mayTakeOver: true,
      isResponsible: () => isChosen() && node.isHealthy(),
      onRun: () => {
        this.runs.add(archiver.run!)
        if (this.runs.size > this.gaps.length)
          cluster.violations.push('the archive has a gap that was not recorded')
      },
    })
    archiver.start()
    const poll = () =>
      clock.soon(pollMs, () => {
        // A backup may fail while nodes do.
        if (!this.isChecked) void this.backUp(node, archiver, storage).then(poll, poll)
      })
    poll()
    const merge = async () => {
      if (archiver.run === null) return
      const listing = await storage.list()
      archiver.noteLastFile(filesIn(listing).at(-1)?.last ?? 0)
      await merger.merge(listing, () => true)
      for (const why of merger.damaged.values())
        cluster.violations.push(`the merging has found damage: ${why}`)
    }
    const mergeLater = () => clock.soon(mergeIntervalMs, () => void merge().then(mergeLater, mergeLater))
    mergeLater()
  }

  private async backUp(node: Node, archiver: Archiver, storage: Storage): Promise<void> {
    const { cluster, backups } = this
    const { run } = archiver
    const isDue = this.backupCount < backupsMax && cluster.world.nowMs > this.backedUpAtMs + backupIntervalMs
    if (run === null || (!isDue && backups.some(each => each.run === run))) return
    const shards = await withinTime(cluster, copyAll(cluster, node, this.random.next() < 0.7))
    if (shards === null) return
    const states = [...shards, await withinTime(cluster, copyShard(cluster, node, metaGroup, null))]
    const copies = await Promise.all(states.map(state => state.takeSnapshot()))
    const positions = copies.map(({ manifest: { index, term } }) => ({ index, term }))
    backups.push({ run, positions, copies, latestMs: Math.max(...states.map(logClockOf)) })
    this.backupCount++
    this.backedUpAtMs = cluster.world.nowMs
    await archiver.noteCoverage(run)
    if (backups.length < backupsMax || this.random.next() < 0.5 || archiver.run === null || this.isChecked)
      return
    backups.shift()
    await prune(storage, this.clusterId, backups, archiver.run)
  }

  /**
   * Call it once the cluster has settled. Returns what is wrong, or null. After a step of the clocks, one shard's time can be far
   * ahead of the others', and the archive is then not expected to reach it.
   */
  async check(hasClockSteps: boolean, stopLoad: () => void): Promise<string | null> {
    const { cluster, timeline, clusterId, backups } = this
    const { world, machines, coverage } = cluster
    const endMs = timeline.latestMs
    const loadedUntilMs = world.nowMs + loadedCatchUpMs
    for (const untilMs = world.nowMs + (hasClockSteps ? steppedCatchUpMs : catchUpMsMax); ; ) {
      await world.run(world.nowMs + 2 * pollMs)
      if (world.isOver?.() === true) return null
      const { chains } = await survey(this.volume.copy(), clusterId)
      if (rangesOf(chains, backups).some(({ throughMs }) => throughMs >= endMs)) break
      if (world.nowMs > loadedUntilMs) stopLoad()
      if (world.nowMs < untilMs) continue
      if (hasClockSteps) break
      return `the archive has not caught up: ${JSON.stringify(machines.map(({ node }) => node?.archives.status()))}`
    }
    this.isChecked = true
    const storage = this.volume.copy()
    for (const each of [this.interrupted!, { storage, bases: backups }]) {
      const { problems } = await survey(each.storage, clusterId, { isThorough: true, bases: each.bases })
      if (problems.length > 0) return `the archive is damaged: ${problems.join('; ')}`
    }
    const { chains } = await survey(storage, clusterId)
    const last = chains.at(-1)?.files[0]?.header.run
    if (backups.some(({ run }) => run !== last)) {
      coverage.see('archiveGap')
      const hasLostData = machines.some(({ isDamaged }) => isDamaged) || coverage.counts.has('wiped')
      if (!this.mayHaveGap && !hasLostData)
        return `the archive has a gap without a cause: ${this.gaps.at(-1)}`
    }
    const names = await storage.names()
    if (names.some(name => name.includes('image'))) coverage.see('imageArchived')
    if (names.some(name => /^\d+-\d+\./.test(name))) coverage.see('archiveMerged')
    const ranges = rangesOf(chains, backups)
    const isCovered = (backup: Backup) =>
      backup.latestMs > chains.at(-1)!.throughMs ||
      ranges.some(({ base, files }) => base === backup && files.at(-1) === chains.at(-1)!.files.at(-1))
    if (!backups.every(each => each.run !== last || isCovered(each)))
      return 'a backup of the current run cannot be rolled to its end'
    return (
      (await wrongPruning(storage, clusterId, ranges, last ?? null)) ??
      (await this.checkMoments(storage, ranges))
    )
  }

  /** Call it when the run is over, so that the archive also has the removal of the last outcomes. Returns what is wrong, or null. */
  async checkCuts(seed: number): Promise<string | null> {
    const storage = this.volume.copy()
    const range = rangesOf((await survey(storage, this.clusterId)).chains, this.backups).at(-1)
    if (range === undefined) return null
    for (const cut of await cutsOf(storage, range, new Prng(seed))) {
      const limits = { memtablesBytesMax: 1e9, waitingBytesMax: 1e9 }
      const moment = {
        atMs: range.throughMs,
        range,
        storage,
        cut,
        onProgress: () => {},
        wrongShards: this.wrongShards,
        ...limits,
      }
      const wrong = await checkRollForward(this.cluster, this.timeline, moment).catch((error: Error) =>
        String(error.stack),
      )
      if (wrong !== null) return `rolling forward while log ${cut.log} ends at ${cut.index}: ${wrong}`
    }
    return null
  }

  /** The first moment is the end of the oldest range. Half of the others are the ends of blocks, which leave no slack. */
  private async checkMoments(
    storage: Storage,
    ranges: ReturnType<typeof rangesOf<Backup>>,
  ): Promise<string | null> {
    const { random } = this
    const blockEnds: number[] = []
    for (let i = 0; i < moments && ranges.length > 0; i++) {
      const range = i === 0 ? ranges[0]! : oneOf(random, ranges)
      const { fromMs, throughMs } = range
      const ends = blockEnds.filter(ms => ms >= fromMs && ms <= throughMs)
      const anyMs = fromMs + Math.round(random.next() * (throughMs - fromMs))
      const atMs = i === 0 ? throughMs : i % 2 === 0 && ends.length > 0 ? oneOf(random, ends) : anyMs
      const memtablesBytesMax = oneOf(random, [4_000, 1e9])
      const moment = {
        atMs,
        range,
        storage,
        memtablesBytesMax,
        waitingBytesMax: oneOf(random, [0, 1e9]),
        onProgress: (ms: number) => void blockEnds.push(ms),
        wrongShards: this.wrongShards,
      }
      const wrong = await checkRollForward(this.cluster, this.timeline, moment).catch((error: Error) =>
        String(error.stack),
      )
      if (wrong !== null) return `rolling forward to ${new Date(atMs).toISOString()}: ${wrong}`
    }
    return null
  }
}

/** With a limit of a few entries, the archive would have one gap after another. */
function liftRetentionLimit({ host }: Node): void {
  const { limits } = host as unknown as { readonly limits: HostLimits }
  Object.assign(limits, { neededEntriesMax: Number.MAX_SAFE_INTEGER })
}
