import type { CatchUp } from '../catch-up/catch-up.ts'
import type { HostLimits, HostOptions } from '../loop/host-options.ts'
import type { Replicas } from '../loop/replicas.ts'
import { initialIndex } from '../replica/configuration.ts'
import type { Replica } from '../replica/replica.ts'

/** Beyond this size, a log costs a new replica more to apply than a snapshot costs to install. */
const replayedBytesMax = 256 * 1024
const firstEntryIndex = initialIndex + 1

/**
 * Decides how much of a replica's checkpointed log the journal retains. The fuller the journal, the less:
 *
 *     below half of its budget    the latest `entriesRetained` entries, and all that a member (catch-up.ts) or an archive needs
 *     within its budget           the entries that a member or an archive needs
 *     at its budget               the protected entries, those that a follower not yet behind lacks, and as many other needed ones as fit
 *     on a nearly full disk       the first two kinds, while they take less than is free: a move needs them to finish
 *
 * Every replica retains entries for an archive, because any of them may lead next. They are never protected: a slow archive gets a gap.
 */
export class Compactor {
  private readonly options: HostOptions
  private readonly limits: HostLimits
  private readonly replicas: Replicas
  private readonly catchUp: CatchUp
  /** Replicas that retain checkpointed entries only because another member or an archive lacks them. */
  private readonly waiting = new Set<Replica>()

  constructor(options: HostOptions, limits: HostLimits, replicas: Replicas, catchUp: CatchUp) {
    this.options = options
    this.limits = limits
    this.replicas = replicas
    this.catchUp = catchUp
  }

  /** Compacts the replica's log, except for its latest `retained` checkpointed entries and those that others need. */
  compact(replica: Replica, retained = this.limits.entriesRetained): void {
    const indexMin = this.isTooLongToReplay(replica) ? firstEntryIndex : 0
    const index = Math.max(checkpointOf(replica) - retained, indexMin)
    const neededAfter = this.neededAfter(replica)
    if (neededAfter < index) this.waiting.add(replica)
    else this.waiting.delete(replica)
    this.compactThrough(replica, Math.min(index, neededAfter))
  }

  /** Releases what other members have received since the last compaction, also in shards that have become idle. */
  retry(): void {
    for (const replica of this.waiting)
      if (this.replicas.get(replica.id) === replica && replica.halted === null) this.compact(replica)
      else this.waiting.delete(replica)
  }

  /** Frees the journal's oldest segment as far as checkpoints allow. Returns the replicas whose checkpoints would free more. */
  relieve(): Replica[] {
    const { journal } = this.options
    const wanted: Replica[] = []
    for (const id of journal.oldestSegmentUsers()) {
      const replica = this.replicas.get(id)
      if (replica === undefined || replica.halted !== null) continue
      // Compact first. Under steady writes a replica is always ahead of its checkpoint, and would never free entries.
      this.compact(replica, 0)
      if (checkpointOf(replica) < this.neededAfter(replica)) wanted.push(replica)
    }
    // Only the oldest entries go.
    for (const { replica: id, index } of journal.overflow(id => this.isProtected(id))) {
      const replica = this.replicas.get(id)
      if (replica === undefined || replica.halted !== null) continue
      this.compactThrough(replica, Math.min(index, this.keptAfter(replica)))
      if (checkpointOf(replica) < Math.min(index, this.keptAfter(replica))) wanted.push(replica)
    }
    return wanted
  }

  /** Whether the journal is at its budget and needs the space of this replica's entries. */
  overflows(id: number): boolean {
    return this.options.journal.overflow(each => this.isProtected(each)).some(({ replica }) => replica === id)
  }

  /** Drops the entries up to `index` that a checkpoint covers, whichever member needs them. */
  compactThrough(replica: Replica, index: number): void {
    const { journal } = this.options
    const through = Math.min(index, checkpointOf(replica))
    if (through < journal.firstIndex(replica.id)) return
    const term = journal.term(replica.id, through)
    if (term !== undefined) journal.compact(replica.id, through, term)
  }

  /** Such a log loses its first entry, which only a new replica needs. That replica then gets a snapshot. */
  private isTooLongToReplay({ id, raft }: Replica): boolean {
    return raft.firstIndex === firstEntryIndex && this.options.journal.bytesAfter(id, 0) > replayedBytesMax
  }

  private isProtected(id: number): boolean {
    const replica = this.replicas.get(id)
    return replica !== undefined && this.keptAfter(replica) <= replica.raft.firstIndex
  }

  private neededAfter(replica: Replica): number {
    if (this.isDiskShort) return this.keptAfter(replica)
    const { neededAfter, protectedAfter } = this.catchUp.retentionOf(replica)
    const oldest = checkpointOf(replica) - this.limits.neededEntriesMax
    const archived = this.options.archivedIndex?.(replica) ?? Number.POSITIVE_INFINITY
    return Math.min(
      Math.max(Math.min(neededAfter, archived), oldest),
      protectedAfter || Number.POSITIVE_INFINITY,
    )
  }

  private keptAfter(replica: Replica): number {
    const { journal, freeSpace } = this.options
    const index = this.catchUp.keptAfter(replica)
    if (!this.isDiskShort || index >= checkpointOf(replica)) return index
    return journal.bytesAfter(replica.id, index) < freeSpace!.freeBytes() ? index : Number.POSITIVE_INFINITY
  }

  private get isDiskShort(): boolean {
    return this.options.freeSpace?.isNearlyFull(this.options.nodeId) === true
  }
}

function checkpointOf(replica: Replica): number {
  return replica.state.checkpointed?.index ?? 0
}
