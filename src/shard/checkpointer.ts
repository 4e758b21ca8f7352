import { isError } from '../errors.ts'
import { assert } from '../lib/assert.ts'
import { sleep } from '../lib/clock.ts'
import { Durations } from '../lib/durations.ts'
import { type HostLimits, type HostOptions, type Loop, noSpaceRetryMs } from './host-options.ts'
import type { Replica } from './replica.ts'
import type { Replicas } from './replicas.ts'
import type { Snapshotter } from './snapshotter.ts'

/** A replica whose checkpoint is to be copied may keep so many shares of rows in memory after it. */
const copiedMemtables = 4

/**
 * Decides which replica is checkpointed next, and lets the journal drop the entries behind a checkpoint. One checkpoint
 * runs at a time. Waiting loses nothing: the journal has the entries, memory the rows.
 */
export class Checkpointer {
  private readonly options: HostOptions
  private readonly limits: HostLimits
  private readonly loop: Loop
  private readonly replicas: Replicas
  private readonly snapshotter: Snapshotter
  /** By replica: applied entries up to this index can't be read from the journal any more; a checkpoint replaces them. */
  private readonly broken = new Map<number, number>()
  isRunning = false
  /** One has ended since the replicas were looked at. */
  private hasEnded = false
  /** Of all replicas together, when they were looked at. */
  private shares = 0
  /** After one that found no room, on the monotonic clock. */
  private nextMs = 0
  /** When the last one began. */
  private begunMs = Number.NEGATIVE_INFINITY
  count = 0
  readonly durations = new Durations()

  constructor(
    options: HostOptions,
    limits: HostLimits,
    loop: Loop,
    replicas: Replicas,
    snapshotter: Snapshotter,
  ) {
    this.options = options
    this.limits = limits
    this.loop = loop
    this.replicas = replicas
    this.snapshotter = snapshotter
  }

  /**
   * Starts the next checkpoint if one is due and none runs. All replicas are looked at only once a heartbeat, after a checkpoint,
   * and when one is due of those that had this turn.
   */
  startNext(isHeartbeat: boolean, dirty: readonly Replica[]): void {
    const nowMs = this.options.clock.now()
    if (this.isRunning || this.loop.isStopped || nowMs < this.nextMs) return
    const isWanted = (replica: Replica) => replica.markedAt !== null || this.isDue(replica, nowMs)
    // Checkpoints start at half of the limit, so that applying rarely has to wait for them.
    const isCrowded = this.exceeds(0.5)
    if (!isHeartbeat && !this.hasEnded && !isCrowded && !dirty.some(isWanted)) return
    this.hasEnded = false
    this.shares = 0
    for (const each of this.replicas.all()) this.shares += this.sharesOf(each)
    const replica = this.candidate() ?? (isCrowded ? this.largest() : null)
    if (replica !== null) void this.checkpoint(replica)
  }

  /**
   * Whether applying must wait because the memtables are at their limit. It waits only for a checkpoint that is running,
   * whose end schedules the next turn. If checkpoints fail, as on a full disk, entries that free space are still applied.
   */
  get holdsUpApply(): boolean {
    return this.isRunning && this.exceeds(1)
  }

  private exceeds(fractionOfLimit: number): boolean {
    const { memtablesBytesMax = Number.POSITIVE_INFINITY } = this.options
    if (memtablesBytesMax === Number.POSITIVE_INFINITY) return false
    let bytes = 0
    for (const { state } of this.replicas.all()) bytes += state.memtableBytes
    return bytes > fractionOfLimit * memtablesBytesMax
  }

  /** The replica whose checkpoint frees the most memory. One whose checkpoint a backup is about to copy is left alone. */
  private largest(): Replica | null {
    let found: Replica | null = null
    for (const replica of this.replicas.all())
      if (
        this.isBehind(replica) &&
        replica.copiedAt === null &&
        replica.state.memtableBytes > (found?.state.memtableBytes ?? -1)
      )
        found = replica
    return found
  }

  /** In this order: VERIFY waits for it, broken entries, a full journal, any that is due. */
  private candidate(): Replica | null {
    for (const replica of this.replicas.all())
      if (replica.markedAt !== null && replica.halted === null && !replica.isInstalling) return replica
    const broken = this.withBrokenEntries()
    if (broken !== null) return broken
    for (const id of this.options.journal.pinnedBy()) {
      const replica = this.replicas.get(id)
      if (replica === undefined || replica.halted !== null) continue
      // First: under steady writes a replica is always behind its checkpoint, and would keep its entries past any budget.
      this.compact(replica, 0)
      if (this.isBehind(replica) && this.snapshotter.pinnedIndex(replica) === null) return replica
    }
    // The one that has waited longest: on a slow disk the first few would be due again and again, and the others grow for ever.
    let oldest: Replica | null = null
    const nowMs = this.options.clock.now()
    for (const replica of this.replicas.all())
      if (
        (oldest === null || replica.checkpointedAtMs < oldest.checkpointedAtMs) &&
        this.isDue(replica, nowMs)
      )
        oldest = replica
    return oldest
  }

  private isDue(replica: Replica, nowMs: number): boolean {
    const { memtableBytesMax, busySharesMax, checkpointAgeMsMax } = this.limits
    if (!this.isBehind(replica)) return false
    if (replica.copiedAt !== null) {
      // Until that checkpoint is made, memory still holds what came before it.
      const before = (replica.state.checkpointed?.index ?? 0) < replica.copiedAt ? busySharesMax : 0
      if (replica.state.memtableBytes < (before + copiedMemtables) * memtableBytesMax) return false
      replica.copiedAt = null
    }
    if (replica.wantsCheckpoint || this.snapshotter.wantsCheckpoint(replica)) return true
    if (this.sharesOf(replica) >= this.sharesAllowed(replica)) return true
    // All replicas come of age together. One after another without a pause, their checkpoints would hold up writes.
    const pauseMs = checkpointAgeMsMax / (2 * this.replicas.size)
    return nowMs - replica.checkpointedAtMs > checkpointAgeMsMax && nowMs - this.begunMs >= pauseMs
  }

  /** What it has applied since its last checkpoint, in shares (host-options.ts). */
  private sharesOf({ state, appliedIndex }: Replica): number {
    const entries = appliedIndex - (state.checkpointed?.index ?? 0)
    const { memtableBytesMax, entriesBetweenCheckpointsMax } = this.limits
    return Math.max(state.memtableBytes / memtableBytesMax, entries / entriesBetweenCheckpointsMax)
  }

  private sharesAllowed(replica: Replica): number {
    const { memtableBytesMax, busySharesMax, nodeSharesMax } = this.limits
    // Records of streams are in no memtable, and yet the checkpoint must sync them.
    const isLight = replica.appliedBytes < busySharesMax * memtableBytesMax
    return isLight && this.shares < nodeSharesMax ? busySharesMax : 1
  }

  /**
   * An entry of a replica can't be read from the journal any more. If it was applied, its effect is in memory, and the next
   * checkpoint makes that durable. Otherwise an acknowledged write may be lost: the replica halts.
   */
  entryLost(replica: Replica, index: number, why: string): void {
    const { id, group } = replica
    this.options.log.error('an entry of the journal is broken', { group, replica: id, index, why })
    if (index > replica.appliedIndex) replica.halt(why)
    else this.broken.set(id, Math.max(index, this.broken.get(id) ?? 0))
    this.loop.touch(replica)
  }

  private withBrokenEntries(): Replica | null {
    for (const [id, index] of this.broken) {
      const replica = this.replicas.get(id)
      const checkpointed = replica?.state.checkpointed?.index ?? 0
      if (replica === undefined || replica.halted !== null) this.broken.delete(id)
      else if (checkpointed < index) {
        if (this.isBehind(replica)) return replica
      } else {
        // A snapshot that is being sent may pin them a while longer.
        this.compact(replica, 0)
        if (this.options.journal.firstIndex(id) > index) this.broken.delete(id)
      }
    }
    return null
  }

  /** Lets the journal drop what is checkpointed, but for `kept` entries: a follower that was down briefly needs those. */
  compact(replica: Replica, kept = this.limits.entriesKept): void {
    const { journal } = this.options
    const checkpoint = replica.state.checkpointed?.index ?? 0
    const index = Math.min(
      checkpoint - kept,
      this.snapshotter.pinnedIndex(replica) ?? Number.MAX_SAFE_INTEGER,
    )
    if (index < journal.firstIndex(replica.id)) return
    const term = journal.term(replica.id, index)
    if (term !== undefined) journal.compact(replica.id, index, term)
  }

  private isBehind(replica: Replica): boolean {
    if (replica.halted !== null || replica.isInstalling) return false
    return replica.appliedIndex > (replica.state.checkpointed?.index ?? 0)
  }

  /** Checkpoints all replicas, as far as time allows: the next start replays the rest from the journal. */
  async checkpointAll(untilMs: number): Promise<void> {
    const { clock } = this.options
    for (const replica of this.replicas.all()) {
      while (this.isRunning && clock.now() < untilMs) await sleep(clock, 2)
      if (clock.now() >= untilMs || this.loop.isStopped || clock.now() < this.nextMs) return
      if (!this.isRunning && this.isBehind(replica)) await this.checkpoint(replica)
    }
  }

  /** Makes the replica's rows durable as of now. */
  async checkpoint(replica: Replica): Promise<void> {
    assert(!this.isRunning, 'two checkpoints at a time')
    this.isRunning = true
    const { clock, log, onFatal } = this.options
    const started = clock.now()
    const meta = replica.checkpointMeta()
    replica.checkpointedAtMs = this.begunMs = started
    replica.appliedBytes = 0
    try {
      // The rows are frozen when the call returns, so applying can go on.
      const durable = replica.state.checkpoint(meta)
      replica.beginMark()
      this.loop.touch(replica)
      await durable
    } catch (error) {
      if (!isError(error, 'NO_SPACE')) onFatal(error as Error)
      else
        this.loop.complete(() => {
          replica.abandonMark()
          this.isRunning = false
          if (this.nextMs === 0) log.error('no checkpoint', { error: error.message })
          this.nextMs = clock.now() + noSpaceRetryMs
        })
      return
    }
    this.loop.complete(() => {
      this.isRunning = false
      this.hasEnded = true
      this.nextMs = 0
      replica.endMark()
      this.count++
      const ms = clock.now() - started
      this.durations.observe('', ms)
      log.debug('checkpoint', {
        group: replica.group,
        replica: replica.id,
        index: meta.index,
        ms: Math.round(ms),
      })
      if (this.replicas.get(replica.id) === replica) this.compact(replica)
      this.snapshotter.checkpointed(replica)
      this.loop.touch(replica)
    })
  }
}
