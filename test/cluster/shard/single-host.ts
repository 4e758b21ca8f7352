import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { type Bytes, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { LongRunner } from '../../../src/cluster/shard/jobs/long-runner.ts'
import { Host } from '../../../src/cluster/shard/loop/host.ts'
import type { HostLimits } from '../../../src/cluster/shard/loop/host-options.ts'
import type {
  FreeSpace,
  JournalRecord,
  PeerMessage,
  ReplicaRecovery,
} from '../../../src/cluster/shard/ports.ts'
import type { Settled } from '../../../src/cluster/shard/writes/proposal.ts'
import type { CommandTable } from '../../../src/core/commands/command.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { Journal } from '../../../src/storage/journal/journal.ts'
import { heapMapper } from '../../../src/storage/log/mapped-file.ts'
import { WarmSegments } from '../../../src/storage/log/warm-segments.ts'
import type { BaseCache } from '../../../src/storage/state/pages/probed-rows.ts'
import { ProcessClock, World } from '../../sim/world.ts'
import { MemoryDisk, MemoryStateStore } from '../../storage/state/memory-state.ts'
import { SimDisk } from '../../support/sim-disk.ts'
import { defaultRaftSettings } from './raft-settings.ts'

const tickMs = 50

/** Journal segments are small here, so that a test can make the journal recycle them. */
const segmentBytes = 64 * 1024
export const firstSegment = 'journal/segment-000001'

/** One run of the process: everything that a start opens. */
export interface ProcessRun {
  readonly clock: ProcessClock
  readonly journal: Journal
  readonly recovered: readonly ReplicaRecovery[]
  readonly state: MemoryStateStore
  readonly host: Host
  readonly sent: { readonly node: string; readonly frame: readonly PeerMessage[] }[]
  readonly fatal: Error[]
}

/** A node's host with its disk, on simulated time: the real journal, an in-memory state store, and no peers. */
export class SingleHost {
  readonly world: World
  readonly disk: SimDisk
  readonly stateDisk = new MemoryDisk()
  table: CommandTable = commands
  uncommittedBytesMax = 1 << 28
  memtablesBytesMax = Number.POSITIVE_INFINITY
  limits: Partial<HostLimits> = {}
  raft = defaultRaftSettings
  level: number = supportedLevel
  shardCount = 64
  /** The level of the entries of `propose`. At level 1, each write has its own entry, and each element its own row. */
  writeLevel: number = supportedLevel
  journalSegments = 8
  longRunner: LongRunner | undefined
  cache: BaseCache | undefined
  /** What the next run knows about free disk space. Null means that there is always enough. */
  freeSpace: FreeSpace | null = null
  /** The number of runs started, including this one. */
  private incarnations = 0
  private clock: ProcessClock
  private current: ProcessRun | null = null

  constructor(seed = 1) {
    this.world = new World(seed)
    this.clock = new ProcessClock(this.world)
    this.disk = new SimDisk({ schedule: run => this.clock.soon(0.2, run) })
  }

  get incarnation(): ProcessRun {
    if (this.current === null) throw new Error('no process runs')
    return this.current
  }

  get host(): Host {
    return this.incarnation.host
  }

  /** Opens what is on disk without recovering any replica yet. */
  open(): ProcessRun {
    const clock = new ProcessClock(this.world)
    this.clock = clock
    const random = new Prng(++this.incarnations)
    const { journal, recovered } = Journal.open({
      disk: this.disk,
      directory: 'journal',
      clock,
      random: random.fork(),
      segmentBytes,
      budgetBytes: this.journalSegments * segmentBytes,
    })
    const state = new MemoryStateStore({
      stateDisk: this.stateDisk,
      cache: this.cache,
      schedule: run => clock.soon(1, run),
      random: random.fork(),
      recordContext: {
        disk: this.disk,
        map: heapMapper(this.disk),
        random: random.fork(),
        warm: new WarmSegments(),
        segmentBytesMax: 1024,
      },
    })
    const sent: ProcessRun['sent'] = []
    const fatal: Error[] = []
    const host = new Host({
      nodeId: 'n1',
      journal,
      state,
      outbox: { send: (node, _, frame) => void sent.push({ node, frame }), sendRound: () => {} },
      clock,
      random,
      log: silentLogger,
      raft: this.raft,
      tickMs,
      limits: this.limits,
      memtablesBytesMax: this.memtablesBytesMax,
      uncommittedBytesMax: this.uncommittedBytesMax,
      schedule: run => clock.soon(0, run),
      tableOf: () => this.table,
      clusterMs: () => clock.wall(),
      level: () => this.level,
      shardCount: () => this.shardCount,
      longRunner: this.longRunner,
      fetch: () => Promise.reject(new Error('there is nobody to fetch from')),
      fetchBytesPerSecond: 1e9,
      isHurried: () => false,
      pace: { yieldsToClients: true, shareOf: () => 1 },
      reportFailure: () => {},
      ...(this.freeSpace === null ? {} : { freeSpace: this.freeSpace }),
      onFatal: error => void fatal.push(error),
      onProgress: () => {},
    })
    this.current = { clock, journal, recovered, state, host, sent, fatal }
    return this.current
  }

  /** Starts a process that recovers the previous state and ticks. */
  start(): ProcessRun {
    const incarnation = this.open()
    incarnation.host.recovery.recover(incarnation.recovered)
    const tick = () => {
      incarnation.host.tick()
      incarnation.clock.after(tickMs, tick)
    }
    incarnation.clock.after(tickMs, tick)
    return incarnation
  }

  /** Simulates kill -9. Synced data survives. */
  kill(): void {
    this.clock.isAlive = false
    this.disk.crashWith({
      random: new Prng(1),
      names: () => 0,
      sector: () => 'lost',
      size: (_, synced) => synced,
    })
    this.current?.state.crash()
    this.current = null
  }

  async restart(): Promise<ProcessRun> {
    this.kill()
    const incarnation = this.start()
    await this.run(100)
    return incarnation
  }

  run(ms: number, isDone?: () => boolean): Promise<boolean> {
    return this.world.run(this.world.nowMs + ms, isDone)
  }

  /** Creates a single-replica group and waits until it has a leader. */
  async found(group: number, replica: number): Promise<void> {
    await this.waitFor(this.host.replicas.found(group, replica))
    await this.led(replica)
  }

  async led(replica: number): Promise<void> {
    const leads = () => this.host.replica(replica)?.isLeader === true
    if (!(await this.run(10_000, leads))) throw new Error(`replica ${replica} does not lead`)
  }

  /** The current bytes of the journal's first segment. */
  journalBytes(): Bytes {
    if (!this.disk.exists(firstSegment)) return new Uint8Array(0)
    const file = this.disk.open(firstSegment)
    const bytes = file.read(0, segmentBytes)
    file.close()
    return bytes
  }

  async waitFor<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false
    const settle = () => {
      isSettled = true
    }
    promise.then(settle, settle)
    if (!(await this.run(60_000, () => isSettled))) throw new Error('it never settles')
    return promise
  }

  /** Writes directly to the journal, as an earlier run would have left it. */
  async write(...records: readonly (Partial<JournalRecord> & { readonly replica: number })[]): Promise<void> {
    const batch = records.map(record => ({ hardState: null, entries: [], ...record }))
    await this.waitFor(
      new Promise<void>((resolve, reject) => {
        this.incarnation.journal.write(batch, error => (error === null ? resolve() : reject(error)))
      }),
    )
  }

  /** Proposes an operation on a replica. The returned list receives every outcome that the caller gets. */
  propose(replica: number, command: string, ...args: readonly string[]): Settled[] {
    const reported: Settled[] = []
    const found = this.host.replica(replica)
    if (found === undefined) throw new Error(`no replica ${replica}`)
    found.enqueueWrite({
      operations: [{ command, args: args.map(fromUtf8) }],
      session: null,
      level: this.writeLevel,
      deadline: this.clock.now() + 5_000,
      settle: result => void reported.push(result),
    })
    this.host.touch(found)
    return reported
  }

  async put(replica: number, key: string, value: string): Promise<Settled> {
    const reported = this.propose(replica, 'SET', key, value)
    if (!(await this.run(10_000, () => reported.length > 0))) throw new Error(`SET ${key} is never answered`)
    return reported[0]!
  }

  /** Reads a key from a replica's local state. */
  get(replica: number, key: string): string | null {
    const reply = this.host.replica(replica)?.peek(commands.get('GET')!, [fromUtf8(key)])
    return reply?.kind === 'value' ? Buffer.from(reply.value).toString() : null
  }
}
