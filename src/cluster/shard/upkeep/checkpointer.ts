import { isError, RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { Durations } from '../../../base/lib/durations.ts'
import type { Snapshotter } from '../catch-up/snapshotter.ts'
import { type HostLimits, type HostOptions, type Loop, noSpaceRetryMs } from '../loop/host-options.ts'
import type { Replicas } from '../loop/replicas.ts'
import type { Replica } from '../replica/replica.ts'
import type { Compactor } from './compactor.ts'

/** The shares of memory that a replica may always accumulate while its checkpoint is retained for copying. */
export const copiedMemtables = 4
/** On a busy node, checkpoints queue up. */
const coverMsMax = 60_000
const coverPollMs = 10

/**
 * Chooses the next replica to checkpoint, and has the journal compacted after each checkpoint. One checkpoint runs at a
 * time. Waiting is safe: the entries are in the journal and the rows are in memory.
 *
 * Checkpointing all replicas at a short interval would rewrite many more pages per update.
 */
export class Checkpointer {
  private readonly options: HostOptions
  private readonly limits: HostLimits
  private readonly loop: Loop
  private readonly replicas: Replicas
  private readonly snapshotter: Snapshotter
  private readonly compactor: Compactor
  private readonly memtablesBytesMax: number
  /** Per replica, the highest applied entry that is unreadable in the journal. A checkpoint must cover it. */
  private readonly broken = new Map<number, number>()
  /** The replicas whose last checkpoint ran out of space. The disk counts as full while there are any. */
  private readonly failed = new Set<Replica>()
  isRunning = false
  /** True if a checkpoint has finished since the last scan of all replicas. */
  private hasEnded = false
  /** The total shares of all replicas at the last scan. */
  private shares = 0
  /** The earliest retry after a checkpoint ran out of space, on the monotonic clock. */
  private nextMs = 0
  /** When the last checkpoint started. */
  private startedMs = Number.NEGATIVE_INFINITY
  /** A replica whose last checkpoint started before this time is due. */
  private dueBeforeMs = Number.NEGATIVE_INFINITY
  /** Until then, no checkpoint is due for its size or age. */
  private postponedUntilMs = Number.NEGATIVE_INFINITY
  /** The sum of the replicas' `countedBytes`. It is too high after memory was freed, until the next recount. */
  private countedBytes = 0
  count = 0
  readonly durations = new Durations()

  constructor(
    options: HostOptions,
    limits: HostLimits,
    loop: Loop,
    replicas: Replicas,
    snapshotter: Snapshotter,
    compactor: Compactor,
  ) {
    this.options = options
    this.limits = limits
    this.loop = loop
    this.replicas = replicas
    this.snapshotter = snapshotter
    this.compactor = compactor
    this.memtablesBytesMax = options.memtablesBytesMax ?? Number.POSITIVE_INFINITY
  }

  /**
   * Starts a checkpoint if one is due and none is running. All replicas are scanned only once per heartbeat, after a
   * checkpoint, or when a replica processed in this turn is due.
   */
  startNext(isHeartbeat: boolean, dirty: readonly Replica[]): void {
    const nowMs = this.options.clock.now()
    if (this.isRunning || this.loop.isStopped || nowMs < this.nextMs) return
    // A replica may have moved away or halted, or a snapshot may have replaced its rows.
    for (const each of this.failed)
      if (this.replicas.get(each.id) !== each || each.halted !== null || !each.isAheadOfCheckpoint)
        this.forgetFailure(each)
    const isWanted = (replica: Replica) => replica.marks.pausedAt !== null || this.isDue(replica, nowMs)
    // Checkpoints start at half of the limit, so that applying rarely has to wait for them.
    const isCrowded = this.exceeds(0.5)
    if (!isHeartbeat && !this.hasEnded && !isCrowded && !dirty.some(isWanted)) return
    this.hasEnded = false
    this.shares = 0
    for (const each of this.replicas.all()) this.shares += this.sharesOf(each)
    // Every entry beyond a checkpoint counts toward the shares.
    if (this.shares === 0 && this.broken.size === 0 && this.options.journal.oldestSegmentUsers().length === 0)
      return
    const replica = this.candidate() ?? (isCrowded ? this.largest() : null)
    if (replica !== null) void this.checkpoint(replica)
  }

  private forgetFailure(replica: Replica): void {
    if (this.failed.delete(replica) && this.failed.size === 0) this.options.freeSpace?.noteCheckpoint?.(null)
  }

  /**
   * Whether applying must wait because the memtables are at their limit. It waits only for a checkpoint that is running or
   * starts in this turn, whose end schedules the next turn. If checkpoints fail, as on a full disk, entries that free space are still
   * applied.
   */
  get holdsUpApply(): boolean {
    if (!this.exceeds(1)) return false
    if (this.isRunning || this.isOutOfSpace) return this.isRunning
    // A checkpoint frees one replica, so memory would keep growing if all could apply between two of them.
    let bytes = 0
    for (const each of this.replicas.all()) if (this.mayFree(each)) bytes += each.unwrittenBytes
    return bytes > this.memtablesBytesMax
  }

  /** Must be called when the replica has applied something, because only that adds unwritten bytes. */
  noteApplied(replica: Replica): void {
    this.countedBytes += this.growthOf(replica)
  }

  /** Whether the last checkpoint has failed for lack of disk space. */
  get isOutOfSpace(): boolean {
    return this.nextMs !== 0
  }

  exceeds(fractionOfLimit: number): boolean {
    const bytesMax = fractionOfLimit * this.memtablesBytesMax
    return this.countedBytes > bytesMax && this.recount() > bytesMax
  }

  private recount(): number {
    this.countedBytes = 0
    for (const replica of this.replicas.all()) {
      replica.countedBytes = 0
      this.countedBytes += this.growthOf(replica)
    }
    return this.countedBytes
  }

  private growthOf(replica: Replica): number {
    const before = replica.countedBytes
    replica.countedBytes = replica.unwrittenBytes
    return replica.countedBytes - before
  }

  /** A replica whose checkpoint a backup is about to copy is left alone. */
  private mayFree(replica: Replica): boolean {
    return this.isBehind(replica) && replica.copiedAt === null
  }

  /** The replica whose checkpoint frees the most memory. */
  private largest(): Replica | null {
    let found: Replica | null = null
    for (const replica of this.replicas.all())
      if (this.mayFree(replica) && replica.unwrittenBytes > (found?.unwrittenBytes ?? -1)) found = replica
    return found
  }

  /** Makes one checkpoint due for every replica that has applied entries since its last one. */
  checkpointSoon(): void {
    this.dueBeforeMs = this.options.clock.now()
  }

  /** Starts only those checkpoints for `ms` that a caller, the memory or the disk needs. */
  postpone(ms: number): void {
    this.postponedUntilMs = this.options.clock.now() + ms
  }

  /** In priority order: a pending VERIFY, corrupt entries, a full journal, then any replica that is due. */
  private candidate(): Replica | null {
    for (const replica of this.replicas.all())
      if (replica.marks.pausedAt !== null && replica.rules.checkpoint === 'go') return replica
    const broken = this.withBrokenEntries()
    if (broken !== null) return broken
    for (const replica of this.compactor.relieve().filter(each => this.isBehind(each))) {
      if (!this.isRetained(replica)) return replica
      // This has its checkpoint copied first (node/backup/barrier-copies.ts).
      replica.checkpointWantedAt = Math.max(replica.checkpointWantedAt, replica.appliedIndex)
    }
    // Pick the oldest checkpoint. Otherwise, on a slow disk, the first replicas would starve the rest.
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
    const { checkpointAgeMsMax } = this.limits
    if (!this.isBehind(replica) || this.isRetained(replica)) return false
    if (replica.wantsCheckpoint || this.snapshotter.wantsCheckpoint(replica)) return true
    if (replica.checkpointedAtMs < this.dueBeforeMs || this.failed.has(replica)) return true
    if (nowMs < this.postponedUntilMs) return false
    if (this.sharesOf(replica) >= this.sharesAllowed(replica)) return true
    // All replicas reach the age limit together. Back-to-back checkpoints would stall writes, so space them out.
    const pauseMs = checkpointAgeMsMax / (2 * this.replicas.size)
    return nowMs - replica.checkpointedAtMs > checkpointAgeMsMax && nowMs - this.startedMs >= pauseMs
  }

  /** Whether the replica's checkpoint must stay until a backup has copied it. Ends that if it has become impossible. */
  private isRetained(replica: Replica): boolean {
    const { copiedAt, marks, state, group } = replica
    if (copiedAt === null) return false
    const { memtableBytesMax, activeSharesMax, amplificationMax, nodeSharesMax } = this.limits
    // Until that checkpoint is durable, the earlier rows are still in memory too.
    const before = (state.checkpointed?.index ?? 0) < copiedAt ? activeSharesMax : 0
    const hasSpareMemory = this.shares < nodeSharesMax && !this.exceeds(1)
    const sharesMax = copiedMemtables + (hasSpareMemory ? activeSharesMax * amplificationMax : before)
    const isReplaced = replica.appliedIndex >= copiedAt && !marks.isAt(copiedAt)
    if (!isReplaced && state.memtableBytes < sharesMax * memtableBytesMax) return true
    const why = isReplaced ? 'another entry has replaced it' : 'later writes need the memory'
    this.options.log.info('the checkpoint of a barrier is no longer retained', { group, why })
    replica.copiedAt = null
    return false
  }

  /** Whether writes are using up the memory or the journal space that lets a replica retain its checkpoint. */
  get isCopyUrgent(): boolean {
    const bytesMin = (copiedMemtables / 2) * this.limits.memtableBytesMax
    for (const { id, copiedAt, state } of this.replicas.all())
      if (copiedAt !== null && (state.memtableBytes >= bytesMin || this.compactor.overflows(id))) return true
    return false
  }

  /** The work applied since the replica's last checkpoint, in shares (host-options.ts). */
  private sharesOf({ state, appliedIndex, appliedBytes, sharingWrites }: Replica): number {
    // Replaying a write costs about the same whether or not it has its own entry.
    const entries = appliedIndex - (state.checkpointed?.index ?? 0) + sharingWrites
    const { memtableBytesMax, amplificationMax, entriesBetweenCheckpointsMax } = this.limits
    const { memtableBytes } = state
    const bytes = Math.max(Math.min(memtableBytes, appliedBytes), memtableBytes / amplificationMax)
    return Math.max(bytes / memtableBytesMax, entries / entriesBetweenCheckpointsMax)
  }

  private sharesAllowed(replica: Replica): number {
    const { memtableBytesMax, activeSharesMax, nodeSharesMax } = this.limits
    // Stream records bypass the memtable, but the checkpoint must still sync them.
    const isLight = replica.appliedBytes < activeSharesMax * memtableBytesMax
    return isLight && this.shares < nodeSharesMax ? activeSharesMax : 1
  }

  /**
   * Handles an unreadable journal entry. If it was applied, its effect is in memory and the next checkpoint makes it
   * durable. Otherwise an acknowledged write may be lost, and the replica halts.
   */
  entryLost(replica: Replica, index: number, why: string): void {
    const { id, group } = replica
    this.options.log.error('a journal entry is corrupt', { group, replica: id, index, why })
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
        // A member that needs the entry gets a snapshot instead. Reading the entry for it would halt this replica.
        this.compactor.compactThrough(replica, checkpointed)
        if (this.options.journal.firstIndex(id) > index) this.broken.delete(id)
      }
    }
    return null
  }

  private isBehind(replica: Replica): boolean {
    if (replica.rules.checkpoint !== 'go') return false
    return replica.isAheadOfCheckpoint
  }

  /** Checkpoints as many replicas as time allows. The next start replays the rest from the journal. */
  async checkpointAll(untilMs: number): Promise<void> {
    const { clock } = this.options
    for (const replica of this.replicas.all()) {
      while (this.isRunning && clock.now() < untilMs) await sleep(clock, 2)
      if (clock.now() >= untilMs || this.loop.isStopped || clock.now() < this.nextMs) return
      // The replica may have moved to another node during the wait.
      if (this.replicas.get(replica.id) !== replica) continue
      if (!this.isRunning && this.isBehind(replica)) await this.checkpoint(replica)
    }
  }

  /** Resolves when the entry is in a durable checkpoint. */
  async cover(replica: Replica, index: number, pollMs = coverPollMs): Promise<void> {
    const { clock } = this.options
    const startedMs = clock.now()
    const untilMs = startedMs + coverMsMax
    replica.checkpointWantedAt = Math.max(replica.checkpointWantedAt, index)
    this.loop.touch(replica)
    while ((replica.state.checkpointed?.index ?? 0) < index) {
      const isGone = replica.halted !== null || this.replicas.get(replica.id) !== replica
      // A failure from before this call is retried by then.
      if (this.isOutOfSpace && clock.now() > startedMs + 2 * noSpaceRetryMs)
        throw new RoundhouseError('NO_SPACE', { what: 'a checkpoint', why: 'its checkpoint does not fit' })
      if (isGone || clock.now() > untilMs || this.loop.isStopped)
        throw new RoundhouseError('NOT_READY', {
          why: `shard ${replica.group} did not complete a checkpoint`,
        })
      await sleep(clock, pollMs)
    }
  }

  /** Makes the replica's current rows durable. */
  async checkpoint(replica: Replica): Promise<void> {
    assert(!this.isRunning, 'two checkpoints at a time')
    this.isRunning = true
    const { clock, log, onFatal } = this.options
    const started = clock.now()
    const index = replica.appliedIndex
    replica.checkpointedAtMs = this.startedMs = started
    replica.appliedBytes = replica.sharingWrites = 0
    try {
      // The rows are frozen when the call returns, so applying can continue.
      const durable = replica.state.checkpoint(replica.prepareCheckpoint())
      replica.marks.frozen()
      this.loop.touch(replica)
      await durable
    } catch (error) {
      if (!isError(error, 'NO_SPACE')) onFatal(error as Error)
      else
        this.loop.complete(() => {
          replica.marks.written(null)
          this.isRunning = false
          const { why } = error.facts
          if (this.failed.size === 0) log.error('checkpoint failed for lack of space', { why })
          this.failed.add(replica)
          this.options.freeSpace?.noteCheckpoint?.(why)
          this.nextMs = clock.now() + noSpaceRetryMs
        })
      return
    }
    this.loop.complete(() => {
      this.isRunning = false
      this.hasEnded = true
      this.nextMs = 0
      this.forgetFailure(replica)
      replica.marks.written(replica.state.checkpointDigest)
      this.count++
      const ms = clock.now() - started
      this.durations.observe('', ms)
      log.debug('checkpoint', {
        group: replica.group,
        replica: replica.id,
        index,
        ms: Math.round(ms),
      })
      if (this.replicas.get(replica.id) === replica) this.compactor.compact(replica)
      this.snapshotter.checkpointed(replica)
      this.loop.touch(replica)
    })
  }
}
