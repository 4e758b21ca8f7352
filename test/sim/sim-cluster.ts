import xxhash from 'xxhash-wasm'
import { votersFor } from '../../src/base/api/voters.ts'
import { assert } from '../../src/base/lib/assert.ts'
import { sleep } from '../../src/base/lib/clock.ts'
import type { Logger } from '../../src/base/lib/logger.ts'
import { silentLogger } from '../../src/base/lib/logger.ts'
import type { EventBacklog } from '../../src/cluster/node/event-log/ports.ts'
import { createNode, type Node } from '../../src/cluster/node/node.ts'
import type { NodeOptions } from '../../src/cluster/node/node-options.ts'
import type { Identity } from '../../src/cluster/node/ports.ts'
import { expectedForMs, type FollowerLag } from '../../src/cluster/shard/catch-up/follower-lag.ts'
import type { HostLimits, HostOptions } from '../../src/cluster/shard/loop/host-options.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { RaftLimits, RaftSettings } from '../../src/cluster/shard/replica/replica-options.ts'
import { nodeUncommittedBytesMax } from '../../src/cluster/shard/writes/proposal.ts'
import { type Release, thisRelease } from '../../src/core/commands/machine/release.ts'
import { systemRows } from '../../src/core/keyspace/rows/rows.ts'
import { scaleFor } from '../../src/core/keyspace/scale.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { planMemory } from '../../src/server/memory-plan.ts'
import { pageBytes } from '../../src/storage/journal/frame.ts'
import { Journal, type OpenedJournal } from '../../src/storage/journal/journal.ts'
import { heapMapper } from '../../src/storage/log/mapped-file.ts'
import { WarmSegments } from '../../src/storage/log/warm-segments.ts'
import { defaultRaftSettings } from '../cluster/shard/raft-settings.ts'
import { type MemoryDisk, MemoryStateStore } from '../storage/state/memory-state.ts'
import { SlowCache } from '../storage/state/slow-cache.ts'
import { SimDisk } from '../support/sim-disk.ts'
import { Caches } from './caches.ts'
import { ClockSteps } from './clock-steps.ts'
import { CorruptibleDisk } from './corrupt-rows.ts'
import { Invariants } from './invariants.ts'
import { KeyHistory } from './key-rules.ts'
import { LongRuns } from './long-runs.ts'
import { MachineLog } from './machine-log.ts'
import { type Endpoint, SimNetwork } from './network.ts'
import { teachNextVersion } from './releases.ts'
import { wrongRowsIn } from './row-rules.ts'
import { wrongSessionRow } from './session-rows.ts'
import { Coverage, type Sometimes } from './sometimes.ts'
import { wrongPreparedRow } from './transactions/prepared-rows.ts'
import type { SimVolume } from './volume.ts'
import { watchJournal, watchStates } from './watched.ts'
import { type ClockFaults, goodClock, ProcessClock, World } from './world.ts'

const { h64 } = await xxhash()

export interface SimSettings {
  readonly shardCount: number
  readonly replicationFactor: number
  readonly journalSegmentBytes: number
  readonly journalBudgetBytes: number
  /** The size of the journal's entry cache. Older entries are read from the disk. */
  readonly journalCacheBytes: number
  /** Zero means never. */
  readonly nodeDownAfterMs: number
  /** Zero means never. */
  readonly verifyIntervalMs: number
  /** The interval between expiry sweeps, each of which also advances an idle shard's clock. */
  readonly cleanupIntervalMs: number
  readonly raftLimits: RaftLimits
  /** Shorter timeouts give more elections in the same simulated time. */
  readonly raftTicks: Pick<RaftSettings, 'electionTicks' | 'heartbeatTicks'>
  readonly hostLimits: Partial<HostLimits>
  /** The limit for all groups of a node together. */
  readonly uncommittedBytesMax: number
  readonly snapshotPartBytes: number
  readonly streamSegmentBytes: number
  readonly rebalanceBytesPerSecond: number
  /** Null balances by count alone. */
  readonly sizedBytesMin: number | null
  /** Balances any load, and surveys this many times as often as in production. Null balances no load, and never gathers leaders. */
  readonly surveySpeedup: number | null
  readonly heartbeatIntervalMs?: number
  /** The mean time to load data that is not in memory, and the number of pages that are. Null means that all data is. */
  readonly coldStore: { readonly loadMs: number; readonly pages: number } | null
  /** Whether the invariants are checked after each event. */
  readonly isWatched: boolean
}

export const defaultSimSettings: SimSettings = {
  shardCount: 4,
  coldStore: null,
  replicationFactor: 3,
  journalSegmentBytes: 256 * 1024,
  journalBudgetBytes: 2 * 1024 * 1024,
  journalCacheBytes: 64 * 1024 * 1024,
  nodeDownAfterMs: 0,
  verifyIntervalMs: 0,
  cleanupIntervalMs: 1_000,
  raftLimits: {},
  raftTicks: defaultRaftSettings,
  hostLimits: {},
  uncommittedBytesMax: nodeUncommittedBytesMax,
  snapshotPartBytes: 64 * 1024 * 1024,
  streamSegmentBytes: 4096,
  rebalanceBytesPerSecond: 64 * 1024 * 1024,
  sizedBytesMin: null,
  surveySpeedup: null,
  isWatched: false,
}

/** The node options that a start may set. */
export type StartOptions = Partial<
  Pick<
    NodeOptions,
    'isBootstrap' | 'seeds' | 'discoverSeeds' | 'expected' | 'bootstrapWaitMs' | 'startsEmpty' | 'findBackup'
  >
>

interface MachineImage {
  readonly disk: SimDisk
  readonly tables: MemoryDisk['tables']
  readonly identity: {
    readonly storeId: string
    readonly clusterId: string | null
    readonly startCount: number
  }
}

/** One machine: what survives a crash (disk, stateDisk, identity), and its running process, if any. */
export class SimMachine {
  readonly nodeId: string
  private location: string
  disk: SimDisk
  readonly endpoint: Endpoint
  /** Whether the last process left a durable seal at the end of its journal. */
  hasLeftSeal = false
  /** Whether its disk has lost or changed confirmed data. */
  isDamaged = false
  /** Whether a quota keeps its checkpoints from being written. */
  isOverQuota = false
  private formerPeer: string | null = null
  node: Node | null = null
  clock: ProcessClock
  /** The reason that the process exited on its own, if it did. */
  ended: string | null = null
  readonly log: MachineLog
  private readonly cluster: SimCluster
  private stateDisk = new CorruptibleDisk()
  /** The release that it runs from the next start. */
  release: Release = thisRelease
  featureLevelMax = Number.POSITIVE_INFINITY
  /** The highest feature level that a process on it supported. */
  levelShown = 0
  /** Whether its release does not know the envelopes that others write (releases.ts). */
  lacksNextVersion = false
  /**
   * Whether it may get entries that its release does not understand, because others ignore levels or it was downgraded.
   */
  mayMisread = false
  private state: MemoryStateStore | null = null
  private journal: Journal | null = null
  private storeId: string
  private clusterId: string | null = null
  private startCount = 0
  private eventBacklog: EventBacklog | null = null
  wallOffsetMs = 0
  /** The cluster time that its last process knew, and when. */
  private rememberedMs: { readonly clusterMs: number; readonly atMs: number } | null = null
  /** When its journal last retained entries for the receiver of a snapshot. */
  pinnedAtMs = 0
  /** When its journal was last seen not to be pinned by any replica. */
  unpinnedAtMs = 0
  /** How many frames its journal had written when it was first seen far past its budget. */
  overAtFrame = Number.POSITIVE_INFINITY
  /** The clock faults of each future process. */
  readonly clockFaults: ClockFaults = { ...goodClock }
  /** How much of its processors the node believes that it uses. */
  busyShare = 0
  /** False overrides the cluster's settings for each future process. */
  balancesByLoad = true
  /** The sync latency of the disk: a minimum, and the mean of the extra delay. */
  readonly diskDelay = { minMs: 0.1, meanMs: 0.5 }
  /** How fast it verifies and installs snapshots. */
  diskBytesPerSecond = Number.POSITIVE_INFINITY
  /** The time that it adds to the next of these steps. */
  nextTransferMs = 0

  /** The space that it reports for replicas, or null for none. Exceeding it has no effect. */
  capacityBytes: number | null = null
  volume: SimVolume | null = null

  /** The row keys of the diverged replicas that its processes have saved. */
  readonly savedReplicas: { readonly group: number; readonly keys: readonly string[] }[] = []

  constructor(cluster: SimCluster, nodeId: string) {
    const { world, network } = cluster
    this.cluster = cluster
    this.nodeId = nodeId
    this.location = `${nodeId}:1`
    this.storeId = `store-${nodeId}`
    this.clock = new ProcessClock(world)
    this.log = new MachineLog(
      description => cluster.violations.push(`${nodeId}: ${description}`),
      () => cluster.coverage.see('logLinesDropped'),
    )
    this.disk = this.newDisk()
    const machine = this
    this.endpoint = {
      get address() {
        return machine.location
      },
      identity: (): Identity => ({ clusterId: machine.clusterId ?? '', nodeId, storeId: machine.storeId }),
      get service() {
        return machine.node
      },
      get isPaused() {
        return machine.clock.isPaused
      },
      soon: (ms, run) => this.clock.soon(ms, run),
    }
    network.attach(this.endpoint)
  }

  private newDisk(): SimDisk {
    const { world } = this.cluster
    const delay = () => this.diskDelay.minMs + this.diskDelay.meanMs * 2 * world.random.next()
    return new SimDisk({ schedule: run => this.clock.soon(delay(), run) })
  }

  private newCache(): SlowCache | undefined {
    const { world, settings, coverage } = this.cluster
    const { clock } = this
    if (settings.coldStore === null) return undefined
    const { loadMs, pages } = settings.coldStore
    const schedule = (run: () => void) => {
      coverage.see('rowsLoaded')
      clock.soon(2 * loadMs * world.random.next(), run)
    }
    return new SlowCache({ random: world.random.fork(), schedule, capacity: pages, switchChance: 0.01 })
  }

  /** Starts the process. The caller must handle the returned promise, which may never settle. */
  start(options: StartOptions = {}): Promise<void> {
    const { world, network, settings } = this.cluster
    this.clock = new ProcessClock(world, { ...this.clockFaults }, this)
    this.clock.wallOffsetMs = this.wallOffsetMs
    const { clock } = this
    const random = world.random.fork()
    const { invariants } = this.cluster
    const cache = this.newCache()
    let opened: OpenedJournal
    try {
      opened = Journal.open({
        disk: this.disk,
        directory: 'journal',
        clock,
        random: random.fork(),
        segmentBytes: settings.journalSegmentBytes,
        budgetBytes: settings.journalBudgetBytes,
        cacheBytes: settings.journalCacheBytes,
        load: cache?.loadFile,
      })
    } catch (error) {
      this.clock.isAlive = false
      this.ended = (error as Error).message
      if (!isFromTheDisk(error)) this.cluster.violations.push(`${this.nodeId}: ${(error as Error).stack}`)
      return Promise.reject(error)
    }
    const { journal, recovered } = opened
    this.journal = journal
    invariants?.journal.recovered(this.nodeId, opened)
    this.state = new MemoryStateStore({
      stateDisk: this.stateDisk.stateDisk,
      schedule: run => clock.soon(0.5 + 4 * this.diskDelay.meanMs * world.random.next(), run),
      random: random.fork(),
      transfer: bytes => {
        const ms = this.nextTransferMs + (1_000 * bytes) / this.diskBytesPerSecond
        this.nextTransferMs = 0
        return ms > 0 || Number.isFinite(this.diskBytesPerSecond) ? sleep(clock, ms) : null
      },
      cache,
      measuresRows: settings.sizedBytesMin !== null || this.volume !== null,
      hasCapacity: () => !this.isOverQuota && (this.volume === null || this.disk.freeBytes() > 0),
      snapshotPartBytes: settings.snapshotPartBytes,
      // In every other process, the key indexes soon run out of memory.
      keyIndexBytesMax: this.startCount % 2 === 0 ? 1024 * 1024 : 600,
      recordContext: {
        disk: this.disk,
        map: heapMapper(this.disk),
        random: random.fork(),
        warm: new WarmSegments(4),
        segmentBytesMax: settings.streamSegmentBytes,
      },
    })
    if (invariants !== null) {
      const { nodeId } = this
      let copied = 0
      const checkForCopies = () => {
        if (invariants.onCopied === null) return
        const { bytesCopied } = journal.stats()
        if (bytesCopied > copied) invariants.onCopied(nodeId)
        copied = bytesCopied
      }
      watchJournal(journal, {
        writing: batch => invariants.journal.writing(nodeId, batch),
        written: batch => {
          invariants.journal.written(batch)
          checkForCopies()
        },
        removing: replica => invariants.journal.removing(replica),
        removed: replica => invariants.journal.removed(replica),
      })
      const { stateDisk } = this
      watchStates(
        this.state,
        read => stateDisk.inspect(read),
        (key, value, before) => {
          const wrong =
            wrongSessionRow(key, value, before, scaleFor(this.cluster.firstShardCount)) ??
            wrongPreparedRow(key, value, before)
          if (wrong !== null) invariants.violated(`${this.nodeId}: ${wrong}`)
        },
        wrong => invariants.violated(`${this.nodeId}: ${wrong}`),
      )
    }
    const peers = network.peersOf(
      this.endpoint,
      node => this.node?.nodes.addressOf(node) ?? null,
      address => this.node?.nodes.nodeAt(address) ?? null,
    )
    const node = createNode({
      nodeId: this.nodeId,
      storeId: this.storeId,
      clusterId: this.clusterId,
      startCount: ++this.startCount,
      peerAddress: this.address,
      clientAddress: this.address,
      zone: '',
      seeds: [],
      isBootstrap: false,
      ...options,
      formerPeer: {
        load: () => this.formerPeer,
        keep: address => {
          this.formerPeer = address
        },
      },
      cluster: {
        shardCount: this.cluster.firstShardCount,
        replicationFactor: settings.replicationFactor,
        vNodeCount: 32,
      },
      raft: { ...settings.raftTicks, limits: settings.raftLimits },
      hostLimits: settings.hostLimits,
      // With the larger of the small memtables, the node is also short of memory, so applying often waits for a checkpoint.
      // With the smaller ones, only the limit of each replica bounds them.
      memory: {
        ...planMemory(Number.POSITIVE_INFINITY),
        memtablesBytes: settings.hostLimits.memtableBytesMax === 5_000 ? 5_000 : Number.POSITIVE_INFINITY,
      },
      tickMs: 50,
      heartbeatIntervalMs: settings.heartbeatIntervalMs ?? 1000,
      gossipPeerCount: 2,
      cleanupIntervalMs: settings.cleanupIntervalMs,
      messageTimeoutMs: 5000,
      rebalanceMovesMax: 24,
      nodeDownAfterMs: settings.nodeDownAfterMs,
      verifyIntervalMs: settings.verifyIntervalMs,
      rebalanceBytesPerSecond: settings.rebalanceBytesPerSecond,
      ...(settings.sizedBytesMin !== null && { sizedBytesMin: settings.sizedBytesMin }),
      ...(settings.surveySpeedup !== null && {
        surveySpeedup: settings.surveySpeedup,
        ...(this.balancesByLoad && { busyLoadMin: 100 }),
        busyShare: () => this.busyShare,
      }),
      ...(this.capacityBytes !== null && { spareBytes: () => this.capacityBytes! - this.checkpointedBytes }),
      ...(this.volume !== null && { disk: this.volume.open(journal) }),
      release: this.release,
      featureLevelMax: this.featureLevelMax,
      journal,
      recovered,
      state: this.state,
      peers,
      clock,
      random: random.fork(),
      hash64: text => h64(text),
      log: this.log.start(clock, this.cluster.logOf(this.nodeId)),
      schedule: run => clock.soon(0, run),
      setClusterId: id => {
        this.clusterId = id
      },
      clockMemory: {
        load: () =>
          this.rememberedMs === null ||
          (!this.cluster.clockSteps.isRemembered &&
            this.cluster.machines.some(each => each !== this && each.node !== null))
            ? null
            : this.rememberedMs.clusterMs + world.nowMs - this.rememberedMs.atMs,
        keep: clusterMs => {
          this.rememberedMs = { clusterMs, atMs: world.nowMs }
        },
      },
      quarantine: {
        save: async (group, replica, rows) => {
          this.savedReplicas.push({ group, keys: [...rows.range('', '\u00ff')].map(([key]) => key) })
          return `replica-${replica}`
        },
        count: () => this.savedReplicas.length,
      },
      eventBacklog: {
        previous: this.eventBacklog,
        save: current => {
          this.eventBacklog = structuredClone(current())
        },
      },
      processStats: () => ({}),
    })
    this.node = node
    this.ended = null
    this.levelShown = Math.max(this.levelShown, this.release.level)
    const { options: ofHost } = node.host as unknown as { options: HostOptions }
    Object.assign(ofHost, {
      uncommittedBytesMax: settings.uncommittedBytesMax,
      longRunner: this.cluster.longRuns.runnerOf(clock, this.release.commands),
    } satisfies Partial<HostOptions>)
    const { cluster } = this
    if (cluster.knowsNextVersion && !this.lacksNextVersion)
      teachNextVersion(node, random.fork(), () => cluster.writesNextVersion)
    if (this.cluster.invariants !== null) this.scrubLater(clock)
    void node.ended.then(end => {
      if (this.node !== node) return
      // Otherwise a bug that the node catches would look like one more crash.
      if (end.kind === 'failed' && !isFromTheDisk(end.error))
        cluster.violations.push(`${this.nodeId}: ${end.error.stack}`)
      this.end(end.kind === 'left' ? 'left' : end.error.message)
    })
    const skipTicks = node.host.skipTicks.bind(node.host)
    node.host.skipTicks = count => {
      cluster.coverage.see('ticksSkipped')
      skipTicks(count)
    }
    const started = node.start()
    // The caller handles a rejected start, but a bug in the program fails the whole run.
    started.catch((error: Error) => {
      if (error.name !== 'RoundhouseError' && error.name !== 'RemoteError')
        this.cluster.violations.push(`${this.nodeId}: ${error.stack}`)
    })
    return started
  }

  /** Combines kill -9 with a power loss. Unsynced data may be lost, kept, torn or garbled. */
  crash(): void {
    if (this.node === null) return
    this.cluster.invariants?.journal.crashed(this.nodeId)
    this.stopProcess()
    this.powerCycle()
  }

  /** The size of its data shards as of their last checkpoints. */
  private get checkpointedBytes(): number {
    const replicas = [...this.node!.host.all()].filter(({ group }) => group !== metaGroup)
    return replicas.reduce((sum, { state }) => sum + state.flushedBytes, 0)
  }

  get address(): string {
    return this.location
  }

  /** Whether its current or next process knows the cluster time from more than wall clocks. */
  get knowsTime(): boolean {
    return this.rememberedMs !== null && (this.node === null || this.node.clusterClock.heartbeatTimeMs > 0)
  }

  get isJournalPinned(): boolean {
    return (this.journal?.oldestSegmentUsers().length ?? 0) > 0
  }

  /** Whether its node still has a reading of a clock that was set ahead and has since been corrected. */
  get remembersWrongClock(): boolean {
    if (this.node === null) return false
    const { readings } = this.node.clusterClock as unknown as { readings: Map<string, { wall: number }> }
    return [...readings.values()].some(({ wall }) => wall + this.clock.now() > this.clock.wall() + 500)
  }

  /** Changes the address of a stopped machine. Nothing responds at the old address afterward. */
  moveTo(address: string): void {
    assert(this.node === null, `${this.nodeId}: a process runs`)
    this.cluster.network.detach(this.endpoint)
    this.location = address
    this.cluster.network.attach(this.endpoint)
  }

  /** Power-cycles a machine whose process is stopped. */
  powerCycle(): void {
    assert(this.node === null, `${this.nodeId}: a process runs`)
    this.disk.crash(this.cluster.world.random.fork())
    this.state?.crash()
    this.state = null
  }

  /** Stops the process as SIGTERM does. Unsynced data stays in the disk's cache. */
  async stop(): Promise<void> {
    const { node, journal, state } = this
    if (node === null || journal === null || state === null) return
    await node.stop()
    if (this.node !== node) return
    await new Promise<void>(resolve => journal.close(() => resolve()))
    await state.close()
    if (this.node === node) this.stopProcess()
  }

  /** Records that the process exited on its own, for this reason. */
  end(reason: string): void {
    this.ended = reason
    this.stopProcess()
  }

  /** Ends the process and erases the disk. */
  wipe(): void {
    this.crash()
    this.disk = this.newDisk()
    this.stateDisk = new CorruptibleDisk()
    this.storeId = `store-${this.nodeId}-${this.cluster.world.random.uint32()}`
    this.clusterId = null
    this.startCount = 0
    this.rememberedMs = null
    this.eventBacklog = null
    this.ended = null
    this.cluster.invariants?.journal.lost(this.nodeId)
  }

  // --- Images of the machine ------------------------------------------------------------------------------------------

  /** What a snapshot of the machine's volume would hold now. */
  image(): MachineImage {
    const tables = [...this.stateDisk.stateDisk.tables].map(
      ([replica, { record, rows }]) => [replica, { record, rows: rows.clone() }] as const,
    )
    const { storeId, clusterId, startCount } = this
    return { disk: this.disk.clone(), tables: new Map(tables), identity: { storeId, clusterId, startCount } }
  }

  /** Ends the process and replaces the volume. The image can be used only once. */
  restore({ disk, tables, identity }: MachineImage): void {
    this.crash()
    this.disk = disk.clone(run => this.clock.soon(this.diskDelay.minMs, run))
    this.stateDisk = new CorruptibleDisk()
    for (const [replica, table] of tables) this.stateDisk.stateDisk.tables.set(replica, table)
    Object.assign(this, identity)
  }

  /** A second machine with a copy of this volume. It is reachable only if `address` is not this machine's. */
  cloneAt(address: string): SimMachine {
    const clone = new SimMachine(this.cluster, this.nodeId)
    clone.restore(this.image())
    clone.moveTo(address)
    this.cluster.network.attach(this.endpoint)
    return clone
  }

  // --- Corrupt rows --------------------------------------------------------------------------------------------------

  /** Makes one row unreadable and returns its replica, or null if no replica has rows. */
  corruptRow(): number | null {
    return this.stateDisk.corrupt(this.cluster.world.random)
  }

  /** Corrupts all rows of this replica except the one that every start reads. */
  corruptRows(replica: number): void {
    this.isDamaged = true
    this.stateDisk.corruptAll(replica, key => key === systemRows.clock)
  }

  /** Reads all rows, as a node's scrub does, and declares the replicas with corrupt rows lost. */
  scrub(): void {
    const { node } = this
    if (node === null) return
    for (const replica of this.stateDisk.broken()) {
      if (node.host.replica(replica)?.halted !== null) continue
      this.cluster.coverage.see('corruptRowScrubbed')
      node.host.recovery.declareLost(replica, 'the scrub found broken rows')
    }
  }

  private scrubLater(clock: ProcessClock): void {
    clock.soon(scrubMs, () => {
      this.scrub()
      this.scrubLater(clock)
    })
  }

  /** Runs a read of rows for the simulator itself. */
  inspect<Seen>(run: () => Seen): Seen {
    return this.stateDisk.inspect(run)
  }

  /** Steps the wall clock of this process and of future ones. */
  setWall(offsetMs: number): void {
    this.wallOffsetMs = offsetMs
    this.clock.wallOffsetMs = offsetMs
  }

  /**
   * Whether its disk accepts writes, its process runs, and its journal does not need other replicas' checkpoints first.
   */
  get isHealthy(): boolean {
    const { disk, clock } = this
    const { stalled } = disk as unknown as { readonly stalled: unknown }
    return (
      stalled === null &&
      disk.fault === null &&
      !Number.isFinite(disk.capacityBytes) &&
      !clock.isPaused &&
      this.journal?.oldestSegmentUsers().length === 0
    )
  }

  /** The journal's usage and budget, or null while no process runs. */
  journalStats(): ReturnType<Journal['stats']> | null {
    return this.node === null || this.journal === null ? null : this.journal.stats()
  }

  private stopProcess(): void {
    this.clock.isAlive = false
    this.node = null
    const journal = this.journal as unknown as JournalInside | null
    this.hasLeftSeal = journal?.isSealed === true && journal.inFlight === null && journal.failure === null
  }
}

/** The private members of a journal. */
interface JournalInside {
  readonly isSealed: boolean
  readonly inFlight: object | null
  readonly failure: Error | null
}

/** The nodes of a simulated cluster and the network between them. */
export class SimCluster {
  readonly world: World
  readonly network: SimNetwork
  /** With `isWatched`, its shard count is the highest that any node has seen. */
  readonly settings: SimSettings
  readonly firstShardCount: number
  /** The restores that the workload is running. */
  restores = 0
  readonly machines: SimMachine[] = []
  private readonly keyHistory = new KeyHistory()
  private readonly caches = new Caches(text => this.violations.push(text))
  /** The violations that the cluster's own checks found. */
  readonly violations: string[] = []
  readonly coverage = new Coverage()
  readonly clockSteps = new ClockSteps()
  readonly longRuns = new LongRuns()
  readonly invariants: Invariants | null
  private readonly logs: ((node: string) => Logger) | null
  /** Whether all but a few machines read and write envelopes of another version. */
  knowsNextVersion = false
  writesNextVersion = false
  /** The highest feature level that any node has seen. */
  level = 0

  constructor(
    seed: number,
    settings: Partial<SimSettings> = {},
    logs: ((node: string) => Logger) | null = null,
  ) {
    this.world = new World(seed)
    this.network = new SimNetwork(this.world)
    this.settings = { ...defaultSimSettings, ...settings }
    this.firstShardCount = this.settings.shardCount
    this.logs = logs
    this.invariants = this.settings.isWatched
      ? new Invariants(
          this.coverage,
          () => this.world.nowMs,
          node =>
            this.machines.some(each => each.nodeId === node && each.node === null && each.ended !== 'left'),
          node => this.machines.some(each => each.nodeId === node && each.isDamaged),
          () => this.latestWallMs(),
          node => this.machines.some(each => each.nodeId === node && each.mayMisread),
        )
      : null
    const { invariants } = this
    if (invariants === null) return
    this.network.onSend = (from, messages) =>
      invariants.sent(this.machines.find(machine => machine.address === from)?.node ?? null, messages)
    this.network.onSendRound = (from, to, frame) => {
      const node = this.machines.find(machine => machine.nodeId === from && machine.node !== null)?.node
      if (node != null) invariants.responses.sentRound(node, to, frame)
    }
    this.world.onCrash = (owner, error) => {
      if (!(owner instanceof SimMachine)) throw error
      if (!isFromTheDisk(error)) this.violations.push(`${owner.nodeId}: ${error.stack}`)
      else this.coverage.see('diskFailed')
      if (owner.node !== null) owner.end(`uncaught: ${error.message}`)
    }
    this.world.onEvent = () => {
      const machine = this.world.current
      if (!(machine instanceof SimMachine) || machine.node === null) return
      invariants.check(machine.node)
      this.checkLevel(machine.node)
      const shardCount = machine.node.context.sharding().shardCount
      if (shardCount > this.settings.shardCount) Object.assign(this.settings, { shardCount })
      // While the cluster heals there is no census.
      if (this.world.eventCount % 32 === 0) this.notePins(machine, machine.node)
    }
  }

  /** Entries that a replica lacks while it is catching up are retained outside the journal's budget. */
  private notePins(machine: SimMachine, { host }: Node): void {
    // After a full disk, checkpoints pause, and the journal is the only copy meanwhile.
    const isPaused = (host.checkpointer as unknown as { readonly nextMs: number }).nextMs > 0
    // Asking `keptAfter` would update the followers, and so change the run.
    const { led, advanced } = host.catchUp as unknown as {
      led: Map<Replica, { followers: Map<number, FollowerLag> }>
      advanced: WeakMap<Replica, { index: number; atMs: number }>
    }
    // A follower that trails by fewer entries cannot explain a journal beyond its budget, although each may be padded to a page.
    const trailingEntriesMin = Math.min(50, this.settings.journalBudgetBytes / pageBytes)
    // A follower may lead next, so it keeps a trailing member's entries for as long as a leader can.
    const isKeepingAsFollower = (replica: Replica) => {
      const { index = 0, atMs = 0 } = advanced.get(replica) ?? {}
      const isTrailing = index > 0 && index + trailingEntriesMin < replica.appliedIndex
      return isTrailing && !replica.isLeader && machine.clock.now() - atMs <= expectedForMs
    }
    const isKeeping = (replica: Replica) =>
      isKeepingAsFollower(replica) ||
      [...(led.get(replica)?.followers.values() ?? [])].some(
        ({ isExpected, neededAfter }) =>
          isExpected && neededAfter + trailingEntriesMin < replica.appliedIndex,
      )
    if (
      isPaused ||
      [...host.all()].some(each => each.raft.raft.retention.protectedAfter > 0 || isKeeping(each))
    )
      machine.pinnedAtMs = this.world.nowMs
    if (!machine.isJournalPinned) machine.unpinnedAtMs = this.world.nowMs
  }

  /** The level rises only when every member supports it, so that all of them can read whatever is written afterward. */
  private checkLevel({ nodeId, controller: { metadata } }: Node): void {
    if (metadata === null || metadata.level <= this.level) return
    const { level } = metadata
    if (this.level > 0) this.coverage.see('levelRaised')
    this.level = level
    for (const { nodeId: member, state } of metadata.nodes) {
      const machine = this.machines.find(each => each.nodeId === member)
      if (state !== 'left' && (machine?.levelShown ?? 0) < level)
        this.violations.push(`${nodeId} knows of feature level ${level}, and ${member} never supported it`)
    }
  }

  get doublings(): number {
    return Math.log2(this.settings.shardCount / this.firstShardCount)
  }

  /** The lowest feature level that a running node knows of. */
  get levelEverywhere(): number {
    return Math.min(
      ...this.machines.flatMap(({ node }) => (node === null ? [] : [node.controller.metadata?.level ?? 0])),
    )
  }

  /** The latest time on any unstepped clock, plus what a step of all clocks may add. */
  private latestWallMs(): number {
    return this.latestTrueMs() + this.clockSteps.aheadMsMax(this.world.nowMs)
  }

  /** If the fastest clock disappears, no node's time falls back to that of the others. */
  private latestTrueMs(): number {
    const { nowMs } = this.world
    const latestMs = Math.max(...this.machines.map(({ clock }) => clock.wall() - clock.wallOffsetMs))
    this.aheadMs = Math.max(this.aheadMs, latestMs - nowMs)
    return nowMs + this.aheadMs
  }

  private aheadMs = Number.NEGATIVE_INFINITY

  logOf(node: string): Logger {
    const logger = this.logs?.(node) ?? silentLogger
    if (this.invariants === null) return logger
    const see = (message: string) => {
      const name = statesByLogLine.get(message)
      if (name !== undefined) this.coverage.see(name)
    }
    return {
      ...logger,
      info: (message, fields) => {
        see(message)
        logger.info(message, fields)
      },
      warn: (message, fields) => {
        see(message)
        logger.warn(message, fields)
      },
    }
  }

  add(): SimMachine {
    const machine = new SimMachine(this, `node${this.machines.length + 1}`)
    machine.setWall(this.clockSteps.offMs)
    this.machines.push(machine)
    return machine
  }

  /**
   * Starts `count` nodes, of which the first bootstraps the cluster, and runs until all shards have voters and leaders.
   */
  async boot(
    count: number,
    beforeStart: (machine: SimMachine, i: number) => void = () => {},
  ): Promise<boolean> {
    for (let i = 0; i < count; i++) {
      const machine = this.add()
      beforeStart(machine, i)
      void machine
        .start(i === 0 ? { isBootstrap: true } : { seeds: [this.machines[0]!.address] })
        .catch(() => {})
    }
    return this.world.runPatiently(this.world.nowMs + 120_000, () => this.isSettled(count))
  }

  /** Describes the leaders, voters and open operations for a failure message. */
  describe(): unknown {
    return this.machines.map(({ nodeId, node, ended }) => {
      if (node === null) return { nodeId, ended }
      const status = node.status()
      const shards = status.shards.map(({ shardId, leader, term, voters, learners, applied }) =>
        [shardId, leader, term, voters.join(), learners.join(), applied].join(' '),
      )
      const nodes = status.nodes.map(each => `${each.nodeId} ${each.state}`)
      const doubling = node.controller.metadata?.doubling
      const halted = [...node.host.all()]
        .filter(each => each.halted !== null)
        .map(each => `${each.group}: ${each.halted}`)
      const leads = [...node.host.all()]
        .filter(each => each.isLeader)
        .map(({ group, raft, configuration, configuration: { confState } }) => ({
          group,
          lastIndex: raft.lastIndex,
          confState,
          operation: configuration.operation,
          open: node.controller.metadata?.shards.get(group)?.operation,
          progress: [...raft.raft.tracker.progress].map(([id, { state, match, next, isRecentlyActive }]) =>
            [id, state, match, next, isRecentlyActive].join(' '),
          ),
        }))
      return {
        nodeId,
        nodes,
        shards,
        leads,
        meta: status.meta,
        rebalance: status.rebalance,
        halted,
        doubling,
      }
    })
  }

  /**
   * Checks that replicas with the same applied index hold the same rows (state machine safety, Raft figure 3), and that
   * logs are intact.
   */
  compareReplicas(): void {
    const seen = new Map<string, { readonly text: string; readonly by: string }>()
    for (const machine of this.machines) {
      const { nodeId, node } = machine
      if (node === null) continue
      machine.log.check()
      for (const replica of node.host.all()) {
        if (replica.halted !== null || replica.isInstalling) continue
        const location = `group ${replica.group} at ${replica.appliedIndex}`
        replica.prepareCheckpoint()
        machine.inspect(() => this.caches.check(replica))
        const rows = machine.inspect(() => [...replica.state.range('', '\u00ff'.repeat(8))])
        const text = rows.map(([key, value]) => `${key}=${Buffer.from(value).toString('latin1')}`).join('\n')
        const other = seen.get(location)
        if (other === undefined) {
          seen.set(location, { text, by: nodeId })
          const wrong = machine.inspect(() => wrongRowsIn(replica.state))
          if (wrong !== null) this.violations.push(`${location}: ${wrong}`)
        } else if (other.text !== text)
          this.violations.push(`${location}: ${nodeId} and ${other.by} hold different rows`)
      }
    }
  }

  /** Periodically checks the bounds and records the states that a campaign must reach. */
  census(): void {
    const { invariants, coverage } = this
    if (invariants === null) return
    if (this.world.waiting > waitingMax)
      invariants.violated(`${this.world.waiting} events wait: something piles up`)
    for (const machine of this.machines) {
      const { node, nodeId } = machine
      if (node === null) {
        // A stopped node cannot release what was pinned, so it gets the time for that after its start.
        if (this.world.nowMs - machine.pinnedAtMs <= pinReleaseMs) machine.pinnedAtMs = this.world.nowMs
        // The next process counts its frames from zero.
        machine.overAtFrame = Number.POSITIVE_INFINITY
        continue
      }
      const { timeMs } = node.clusterClock
      const wrong =
        timeMs === 0 ? null : this.clockSteps.violationOf(timeMs - this.latestTrueMs(), this.world.nowMs)
      if (wrong !== null) invariants.violated(`${nodeId}: the cluster's time is ${wrong}`)
      const stats = machine.journalStats()
      const { journalSegmentBytes, journalBudgetBytes } = this.settings
      const { nowMs } = this.world
      this.notePins(machine, node)
      const isFree = nowMs - machine.pinnedAtMs > pinReleaseMs
      if (stats !== null && isFree && stats.usedBytes > 4 * journalBudgetBytes + 4 * journalSegmentBytes) {
        // Unneeded segments are released with the next frame, so an idle journal keeps them.
        machine.overAtFrame = Math.min(machine.overAtFrame, stats.frames)
        // Once it writes again, it releases a few per frame, and the oldest remaining one is briefly another replica's.
        const isHeld = nowMs - machine.unpinnedAtMs > pinReleaseMs
        if (isHeld || stats.frames > machine.overAtFrame + 1)
          invariants.violated(`${nodeId}: the journal takes ${stats.usedBytes} bytes`)
      } else machine.overAtFrame = Number.POSITIVE_INFINITY
      if (stats !== null && stats.bytesCopied > 0) coverage.see('entriesCopied')
      if (stats !== null) {
        const heldBytes = (stats.segments + stats.freeSegments) * journalSegmentBytes
        if (stats.bytesWritten > heldBytes) coverage.see('segmentRecycled')
      }
      if (Number.isFinite(machine.disk.capacityBytes) && machine.disk.freeBytes() < 512)
        coverage.see('diskFull')
      if (node.host.checkpointer.count > 0) coverage.see('checkpoint')
      if (Math.abs(machine.wallOffsetMs) > 5_000 && [...node.host.all()].some(each => each.isLeader))
        coverage.see('clockHandOver')
      for (const replica of node.host.all()) {
        this.censusOf(replica)
        this.caches.watch(replica, read => machine.inspect(read))
        const wrong = replica.isLeader ? machine.inspect(() => this.keyHistory.check(replica)) : null
        if (wrong !== null) invariants.violated(`${nodeId}: group ${replica.group}: ${wrong}`)
      }
      invariants.bounds.checkMemtables(node, machine.isHealthy)
    }
    if (this.network.counters.dropped > 0) coverage.see('queueFull')
  }

  private censusOf(replica: Replica): void {
    if (!replica.isLeader) return
    for (const [, { inflights }] of replica.raft.raft.tracker.progress)
      if (inflights.isFull()) this.coverage.see('windowFull')
  }

  /** Whether all members are alive, nothing has to move, and every shard has its voters and an agreed leader. */
  isSettled(members: number): boolean {
    const running = this.machines.filter(machine => machine.node !== null)
    const status = running[0]?.node?.status()
    if (status === undefined || status.shards.length === 0) return false
    const voterCount = votersFor(status.replicationFactor!, members)
    return (
      status.nodes.length === members &&
      status.nodes.every(node => node.state === 'alive') &&
      status.rebalance.state === 'idle' &&
      running.every(({ node }) => [0, status.shardCount].includes(node!.sharding().shardCount)) &&
      status.shards.every(shard => shard.leader !== null && shard.voters.length === voterCount)
    )
  }
}

/** The time that the journal may take to release its entries after a snapshot's pin is removed. */
const pinReleaseMs = 3_000
/** The interval between scrubs of a node's rows. */
const scrubMs = 2_500

/** The limit on pending events. A few hundred per node are normal, and each client call leaves a timer. */
const waitingMax = 100_000

/** Log lines that reveal states which are not visible from outside. */
const statesByLogLine: ReadonlyMap<string, Sometimes> = new Map([
  ['snapshot pull failed', 'snapshotPullFailed'],
  ['uneven load recorded', 'loadRecorded'],
])

/** Whether this is an error that a disk may return at any time, as opposed to a bug in the program. */
function isFromTheDisk(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  return error.name === 'RoundhouseError' || ('code' in error && error.name !== 'BrokenInvariant')
}
