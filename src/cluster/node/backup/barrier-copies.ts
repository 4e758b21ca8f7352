import type { Clock } from '../../../base/lib/clock.ts'
import type { Snapshot } from '../../shard/ports.ts'
import type { Replica } from '../../shard/replica/replica.ts'

interface Mark {
  readonly replica: Replica
  readonly index: number
}

interface Marked extends Mark {
  readonly markedAtMs: number
  /** Null unless the copy was started before its request. */
  early: Promise<Snapshot> | null
}

export const barrierLimits = {
  /** A shard is copied early once this much has changed after the barrier, well before memory forces a checkpoint. */
  earlyBytes: 256 * 1024,
  /** It is also copied early after this time, so that its entries do not stay in the journal. */
  earlyMs: 300_000,
  /** The backup counts as abandoned if it reads nothing from this node for this long. */
  idleMsMax: 600_000,
  /** The next barrier may replace a backup that has been idle this long, because it is often the same backup's next attempt. */
  exclusiveMs: 5_000,
  /** The time that a backup has to request its first shard. */
  startMs: 2_000,
}
const pollMs = 100

/** A short write can change a long row, and records bypass the memtable. */
const changedBytesOf = ({ appliedBytes, state }: Replica) => Math.max(appliedBytes, state.memtableBytes)

/**
 * Keeps the shards that this node marked at a barrier available until the backup requests them, which can take as long as the whole backup.
 * A quiet shard just keeps its checkpoint. An active shard could not keep its later changes in memory for that long, so it is copied to the
 * local disk early. A shard is also copied early if it may be about to leave this node, or if something waits for its next checkpoint, such
 * as a new replica or a full journal.
 */
export class BarrierCopies {
  private readonly clock: Clock
  private readonly copy: (replica: Replica, index: number) => Promise<Snapshot>
  private readonly isAwaited: (replica: Replica) => boolean
  private readonly byShard = new Map<number, Marked>()
  private usedAtMs = 0
  private hasTaken = false
  private isPolling = false
  private isCopying = false

  /** `copy` copies the checkpoint at `index` and lets the replica take later ones. */
  constructor(clock: Clock, copy: BarrierCopies['copy'], isAwaited: BarrierCopies['isAwaited']) {
    this.clock = clock
    this.copy = copy
    this.isAwaited = isAwaited
  }

  /** Whether a backup is reading, or is about to read, shards whose marks a new barrier would discard. */
  get isInUse(): boolean {
    const { exclusiveMs, startMs } = barrierLimits
    return this.byShard.size > 0 && this.clock.now() - this.usedAtMs < (this.hasTaken ? exclusiveMs : startMs)
  }

  /**
   * Replaces all marks of earlier barriers, including those of shards that now have another leader. With frequent backups, those marks
   * would otherwise never count as abandoned.
   */
  mark(marks: readonly Mark[]): void {
    this.discardAll()
    this.hasTaken = false
    for (const { replica, index } of marks) {
      replica.copiedAt = index
      this.byShard.set(replica.group, { replica, index, markedAtMs: this.clock.now(), early: null })
    }
    this.noteUse()
    if (!this.isPolling) this.poll()
  }

  /** Returns null unless the shard is marked at `index`. The caller owns the copy, which fails if the checkpoint is gone. */
  take(shard: number, shardEpoch: number, index: number): Promise<Snapshot> | null {
    this.noteUse()
    const marked = this.byShard.get(shard)
    if (marked?.index !== index || marked.replica.shardEpoch !== shardEpoch) return null
    this.byShard.delete(shard)
    this.hasTaken = true
    return marked.early ?? this.copy(marked.replica, index)
  }

  noteUse(): void {
    this.usedAtMs = this.clock.now()
  }

  discardAll(): void {
    for (const { replica, index, early } of this.byShard.values()) {
      if (replica.copiedAt === index) replica.copiedAt = null
      early?.then(
        snapshot => snapshot.release(),
        () => undefined,
      )
    }
    this.byShard.clear()
  }

  private poll(): void {
    if (this.clock.now() - this.usedAtMs > barrierLimits.idleMsMax) this.discardAll()
    this.isPolling = this.byShard.size > 0
    if (!this.isPolling) return
    this.copyBusiest()
    this.clock.after(pollMs, () => this.poll())
  }

  /** Makes one early copy at a time. A failure is reported when the backup requests that shard. */
  private copyBusiest(): void {
    if (this.isCopying) return
    const oldMs = this.clock.now() - barrierLimits.earlyMs
    const [busiest] = [...this.byShard.values()]
      .filter(
        ({ early, replica, index }) => early === null && (replica.state.checkpointed?.index ?? 0) >= index,
      )
      .filter(
        ({ replica, markedAtMs }) =>
          changedBytesOf(replica) >= barrierLimits.earlyBytes ||
          markedAtMs < oldMs ||
          this.isAwaited(replica),
      )
      .sort((a, b) => changedBytesOf(b.replica) - changedBytesOf(a.replica))
    if (busiest === undefined) return
    this.isCopying = true
    const next = () => {
      this.isCopying = false
      this.copyBusiest()
    }
    busiest.early = this.copy(busiest.replica, busiest.index)
    busiest.early.then(next, next)
  }
}
