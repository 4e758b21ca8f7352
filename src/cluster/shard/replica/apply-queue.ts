import { stallMsMin, type TurnBudget, turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { followsChunks } from '../../../core/commands/effects/entry.ts'
import { nameOfEntry } from '../../../core/commands/machine/entry-name.ts'
import type { StateMachine } from '../../../core/commands/machine/machine.ts'
import { splitLimits } from '../../../core/commands/machine/split-batch.ts'
import type { Entry, Message } from '../../../core/raft/types.ts'
import type { Journal } from '../ports.ts'
import { type BackgroundBudget, isBackgroundEntry } from '../upkeep/background.ts'
import type { Sweeps } from '../upkeep/sweeps.ts'
import { type ColdWritesOptions, LoadingEntries } from '../writes/cold-writes.ts'
import type { Writes } from '../writes/writes.ts'
import type { Marks } from './marks.ts'

import type { ReplicaView } from './replica-view.ts'

/** The most increments of a large or sliced write in one turn, however little time they take. */
const incrementsMax = 16
/** The most bytes that a follower may batch (applier.ts), counting 1 KiB of overhead per entry. */
const gatheredBytesMax = 64 * 1024

interface Committed {
  readonly entries: readonly Entry[]
  readonly responses: readonly Message[]
  next: number
}

interface QueueOwner extends ReplicaView {
  readonly isPartial: boolean
  readonly unwrittenBytes: number
  readonly waitsForDeadlines: boolean
  readonly marks: Marks
  readonly sweeps: Sweeps
  readonly writes: Writes
}

interface ApplyQueueOptions extends ColdWritesOptions {
  readonly machine: StateMachine
  readonly journal: Journal
  /** Applies the next entry, or its next increment. */
  readonly apply: (entry: Entry) => void
}

/** The committed entries of one replica that are not applied yet, and how many of them a turn applies. */
export class ApplyQueue {
  /** The last `apply` stopped in front of a background entry. */
  isAtBackground = false
  /** Set when entries are queued. The applier clears it. */
  hasArrivals = false
  /** Total size of the entries queued since the queue was last empty. */
  gatheredBytes = 0
  private readonly queue: Committed[] = []
  private readonly replica: QueueOwner
  private readonly options: ApplyQueueOptions
  private readonly loadingEntries: LoadingEntries
  private readonly turnBudget: TurnBudget
  /** The latest reading of the clock. It starts as a double so that V8 does not deoptimize on the first timestamp. */
  private seenMs = Number.NEGATIVE_INFINITY

  constructor(replica: QueueOwner, options: ApplyQueueOptions) {
    this.replica = replica
    this.options = options
    this.turnBudget = turnBudgetOf(options.clock)
    this.loadingEntries = new LoadingEntries(replica, options, {
      entries: () => this.entries(),
      isRehearsed: index => replica.writes.isRehearsed(index),
    })
  }

  get hasEntries(): boolean {
    return this.queue.length > 0
  }

  /** The size of the entry that is applied next, or 0. */
  get nextBytes(): number {
    const committed = this.queue[0]
    return committed?.entries[committed.next]?.data.length ?? 0
  }

  get isLoading(): boolean {
    return this.loadingEntries.isLoading
  }

  private *entries(): Generator<Entry> {
    for (const { entries, next } of this.queue) for (let i = next; i < entries.length; i++) yield entries[i]!
  }

  /** True for a follower without pending requests whose queued entries are few and change no configuration. */
  get mayApplyLater(): boolean {
    // Otherwise Raft would wait for the batch to be applied, and the batch for more entries: one batch per heartbeat.
    if (this.replica.raft.raft.log.isApplyingPaused) return false
    return (
      this.gatheredBytes < gatheredBytesMax && !this.replica.raft.isLeader && !this.replica.waitsForDeadlines
    )
  }

  push(entries: readonly Entry[], responses: readonly Message[]): void {
    if (!this.hasEntries) this.gatheredBytes = 0
    for (const { kind, data } of entries)
      this.gatheredBytes += kind === 'normal' && !followsChunks(data) ? 1024 + data.length : gatheredBytesMax
    this.queue.push({ entries, responses, next: 0 })
    this.hasArrivals = true
  }

  /** Drops the entries without applying them. */
  drop(): void {
    for (const committed of this.queue.splice(0))
      for (const response of committed.responses) this.replica.raft.step(response)
  }

  /** The queued entries are applied without waiting for further ones. */
  hurry(): void {
    this.gatheredBytes = gatheredBytesMax
  }

  /** See `Replica.applyCommitted`. */
  apply(untilMs: number, budget: BackgroundBudget | null): boolean {
    this.isAtBackground = false
    const { replica } = this
    const { machine, clock, journal } = this.options
    const firstIndex = replica.appliedIndex
    // A backlog of large writes would otherwise end every turn within one, and so hold up all reads and checkpoints.
    const wasPartial = replica.isPartial
    const bytesMax = replica.unwrittenBytes + splitLimits.incrementBytesMax
    let increments = 0
    this.seenMs = clock.now()
    if (replica.marks.pausedAt !== null || machine.awaitedLoad !== null) return true
    for (let committed = this.queue[0]; committed !== undefined; committed = this.queue[0]) {
      while (committed.next < committed.entries.length) {
        if (replica.appliedIndex > firstIndex && (wasPartial || this.isSpent(untilMs, bytesMax))) return false
        const entry = committed.entries[committed.next]!
        // To Raft this is a slow state machine.
        if (!replica.isPartial && this.loadingEntries.holds(entry)) return true
        if (entry.kind !== 'normal' || !isBackgroundEntry(entry.data)) this.options.apply(entry)
        else if (budget !== null && !budget.isSpent) this.applyBackground(entry, budget)
        else {
          this.isAtBackground = true
          return false
        }
        this.noteTime(entry)
        if (replica.isPartial) {
          if (machine.awaitedLoad !== null) return true
          if (this.seenMs >= untilMs || ++increments === incrementsMax) return false
          continue
        }
        if (replica.halted === null && replica.appliedIndex < entry.index) {
          if (this.isSpent(untilMs, bytesMax) || ++increments === incrementsMax) return false
          continue
        }
        committed.next++
        if (replica.rules.apply === 'reject' || replica.marks.pausedAt !== null) return true
      }
      this.queue.shift()
      for (const response of committed.responses) replica.raft.step(response)
      // Only locally durable entries are applied (raft-log.ts), so released entries can be reread from disk.
      journal.release(replica.id, replica.raft.doneIndex)
    }
    return true
  }

  private noteTime({ kind, data }: Entry): void {
    const startMs = this.seenMs
    this.seenMs = this.options.clock.now()
    if (this.seenMs - startMs < stallMsMin) return
    const name = kind === 'normal' ? nameOfEntry(data) : 'a change of replicas'
    this.turnBudget.note(`${name} in shard ${this.replica.group}`, startMs, this.seenMs)
  }

  /** The applier checks the node's memory between two calls of `apply`. */
  private isSpent(untilMs: number, bytesMax: number): boolean {
    return this.seenMs > untilMs || this.replica.unwrittenBytes > bytesMax
  }

  private applyBackground(entry: Entry, budget: BackgroundBudget): void {
    const isOwnSweep = entry.index === this.replica.sweeps.inFlightAt
    const elapsedMs = budget.spend(() => this.options.apply(entry))
    if (isOwnSweep) this.replica.sweeps.last.elapsedMs = elapsedMs
    // The backlog may be gone now. The next write could start a new one, which must not inherit its age.
    this.replica.sweeps.backlogMs()
  }
}
