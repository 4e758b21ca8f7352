import { Durations } from '../../../base/lib/durations.ts'
import { scriptRunSteps, scriptSteps, scriptStepsMax } from '../../../core/commands/scripts/engine.ts'
import type { HostOptions, Loop } from '../loop/host-options.ts'
import type { BackgroundBudget } from '../upkeep/background.ts'
import type { Replica } from './replica.ts'

/** The time that one turn may spend on replicas with new work. Each can still apply one entry until `turnMsMax`. */
const applyBudgetMs = 10
const turnMsMax = 50
/** The backlog gets as much time in a turn as the node has spent otherwise since the last one, but at least this much. */
const backlogMsMin = 4
/** Calls do not time out while they wait for a checkpoint to free memory, unless that takes this long. */
const heldMsMax = 60_000
/** The share of the memtables' limit that each replica may use even if the limit is reached. */
const smallShare = 1 / 1024
/** The share that they may add together, because a small entry can rewrite a large value. */
const excessShare = 1 / 4
/** A follower applies without delay for this long after a read. Watches and blocked consumers read every second. */
const readMs = 5_000

/** The memtables of all replicas (upkeep/checkpointer.ts). */
interface Memtables {
  readonly holdsUpApply: boolean
  exceeds(fractionOfLimit: number): boolean
  noteApplied(replica: Replica): void
}

const mayApply = ({ rules }: Replica) => rules.apply === 'go' || rules.apply === 'finish'

/**
 * Applies committed entries and serves the reads that wait for them.
 *
 * A follower without readers batches a few entries, for at most one heartbeat interval. With writes spread over many
 * shards, every entry would otherwise miss the CPU cache; in a batch, only the first does. Raft just sees a slow state
 * machine. A reader calls `catchUp` first, so it never observes the delay.
 *
 * A replica that does not finish in time joins the *backlog*, whose members take turns after all others. A shard with
 * little work therefore never waits for the whole queue of another.
 *
 * Background entries (background.ts) are applied after all others of a turn, as far as the turn's budget allows.
 */
export class Applier {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly onProgress: (replica: Replica) => void
  private readonly budget: BackgroundBudget
  private readonly memtables: Memtables
  /** What small replicas have added since memory became short. */
  private excessBytes = 0
  /** Replicas whose next entry is background work, in the order in which they reached it. */
  private readonly deferred = new Set<Replica>()
  /** Replicas whose committed entries wait until a checkpoint has freed memory, each with the end of its span. */
  private readonly held = new Map<Replica, () => void>()
  /** Replicas that ran out of time, the next one first. */
  private readonly backlog = new Set<Replica>()
  private backlogEndedMs = 0
  private heldSinceMs = 0
  /** The latest reading of the clock. */
  private seenMs = 0
  private areLeadersFirst = true
  /** The number of entries applied since startup. */
  count = 0
  /** The expired keys that were removed from shards while this node led them, so each counts on one node. */
  expiredKeys = 0
  /** The time to apply each batch of one replica's entries. */
  readonly durations = new Durations()

  constructor(
    options: HostOptions,
    loop: Loop,
    budget: BackgroundBudget,
    memtables: Memtables,
    onProgress: (replica: Replica) => void,
  ) {
    this.options = options
    this.loop = loop
    this.budget = budget
    this.memtables = memtables
    this.onProgress = onProgress
  }

  /** Runs at the end of a turn. `isDue` returns true if a replica's batch may not wait any longer. */
  run(dirty: readonly Replica[], isDue: (replica: Replica) => boolean): void {
    const isShortOfMemory = this.memtables.holdsUpApply
    if (!isShortOfMemory) this.excessBytes = 0
    const nowMs = this.options.clock.now()
    this.seenMs = nowMs
    if (this.backlog.size === 0) this.backlogEndedMs = nowMs
    if (!isShortOfMemory) this.heldSinceMs = nowMs
    else if (nowMs - this.heldSinceMs < heldMsMax) for (const replica of this.held.keys()) replica.noteBusy()
    const released = isShortOfMemory || this.held.size === 0 ? [] : [...this.held.keys()]
    for (const replica of released) this.unhold(replica)
    // Released replicas run in this turn. By the next one, another checkpoint could hold them again.
    for (const replica of released.length === 0 ? dirty : new Set([...released, ...dirty])) {
      if (!mayApply(replica)) continue
      if (this.backlog.size > 0 && this.backlog.has(replica)) continue
      if (this.mayGather(replica, nowMs) && !isDue(replica) && !isShortOfMemory) this.finish(replica, true)
      else if (this.seenMs - nowMs > turnMsMax) this.backlog.add(replica)
      else this.advance(replica, nowMs + applyBudgetMs, null)
    }
    if (this.backlog.size > 0) this.runBacklog()
    if (this.isBehind) this.applyDeferred()
  }

  private advance(replica: Replica, untilMs: number, budget: BackgroundBudget | null): void {
    this.finish(replica, this.applyOrHold(replica, untilMs, budget))
  }

  /** Returns true if nothing more can be applied now. */
  private applyOrHold(replica: Replica, untilMs: number, budget: BackgroundBudget | null): boolean {
    if (!replica.hasCommitted) return true
    // `run` releases it in every turn in which no checkpoint is awaited, so it sees when the level rises or the wait ends.
    if (replica.awaitsLevel && this.memtables.exceeds(1)) return this.hold(replica)
    const isExempt =
      replica.rules.apply === 'finish' || this.options.freeSpace?.isOfUsers(replica.group) === false
    if (isExempt || !this.memtables.holdsUpApply) return this.apply(replica, untilMs, budget)
    if (this.isSmall(replica)) {
      const { unwrittenBytes } = replica
      const isThrough = this.apply(replica, untilMs, budget)
      this.excessBytes += replica.unwrittenBytes - unwrittenBytes
      return isThrough
    }
    return this.hold(replica)
  }

  /** To Raft this is a slow state machine. The entries are in the journal, and their callers wait. */
  private hold(replica: Replica): true {
    if (!this.held.has(replica)) this.held.set(replica, this.loop.delays.start('checkpoint', replica.group))
    return true
  }

  private unhold(replica: Replica): void {
    this.held.get(replica)?.()
    this.held.delete(replica)
  }

  /** A shard that holds and adds next to nothing does not wait, because the checkpoint of a large write takes seconds. */
  private isSmall(replica: Replica): boolean {
    const { memtablesBytesMax = 0 } = this.options
    if (this.excessBytes >= excessShare * memtablesBytesMax) return false
    return replica.unwrittenBytes + replica.applyQueue.gatheredBytes < smallShare * memtablesBytesMax
  }

  private runBacklog(): void {
    const { clock } = this.options
    const startMs = clock.now()
    const untilMs = startMs + Math.min(turnMsMax, Math.max(backlogMsMin, startMs - this.backlogEndedMs))
    const waiting = [...this.backlog]
    for (const replica of waiting) {
      this.backlog.delete(replica)
      if (mayApply(replica)) this.advance(replica, untilMs, null)
      this.backlogEndedMs = this.seenMs = clock.now()
      if (this.seenMs > untilMs) break
    }
    // This schedules the next turn, and shows the checkpointer what was applied.
    for (const replica of waiting) this.loop.touch(replica)
    for (const replica of this.backlog) replica.noteBusy()
  }

  /** Committed background entries are waiting for a later turn. */
  get isBehind(): boolean {
    return this.deferred.size > 0
  }

  forget(replica: Replica): void {
    this.deferred.delete(replica)
    this.unhold(replica)
    this.backlog.delete(replica)
  }

  private applyDeferred(): void {
    if (this.budget.isSpent) {
      this.budget.wakeWhenRefilled()
      return
    }
    // Clients wait behind the entries of leaders. Leaders and followers go first in alternate turns, so that a backlog
    // of followers delays a leader by one turn at most, and followers do not starve.
    const rank = (replica: Replica) => Number(replica.isLeader !== this.areLeadersFirst)
    const stepsBefore = scriptSteps()
    for (const replica of [...this.deferred].sort((a, b) => rank(a) - rank(b))) {
      if (this.budget.isSpent || scriptSteps() - stepsBefore >= scriptStepsMax) break
      this.deferred.delete(replica)
      if (!mayApply(replica)) continue
      this.advance(replica, this.options.clock.now() + applyBudgetMs, this.budget)
      // Writes can wait behind seconds of sweeps that an earlier, large write has paid for (sweep-debt.ts).
      if (replica.hasCommitted) replica.noteBusy()
      // The checkpointer must see what was applied, also if the replica was not dirty in this turn.
      this.loop.touch(replica)
    }
    this.areLeadersFirst = !this.areLeadersFirst || !this.isBehind
    if (this.isBehind) this.budget.wakeWhenRefilled()
  }

  private finish(replica: Replica, isThrough: boolean): void {
    const stepsBefore = scriptRunSteps()
    const areReadsServed = replica.reads.serveApplied(this.seenMs + applyBudgetMs)
    replica.work.steps += scriptRunSteps() - stepsBefore
    if (!areReadsServed) this.seenMs = this.options.clock.now()
    if (replica.halted !== null) return
    const isDeferred = !isThrough && replica.applyQueue.isAtBackground
    if (isDeferred) this.deferred.add(replica)
    const isUnfinished = (!isThrough && !isDeferred) || !areReadsServed
    if (isUnfinished) this.backlog.add(replica)
    if (isUnfinished || replica.raft.hasReady()) this.loop.touch(replica)
  }

  /** Applies delayed entries before the replica's rows or changes are read. */
  catchUp(replica: Replica): void {
    const nowMs = this.options.clock.now()
    const hasGathered = replica.hasCommitted && this.mayGather(replica, nowMs)
    replica.readAtMs = nowMs
    if (!hasGathered || !mayApply(replica) || this.loop.isStopped) return
    try {
      this.applyOrHold(replica, Number.POSITIVE_INFINITY, this.budget)
      this.loop.touch(replica)
    } catch (error) {
      // In a turn, this error would stop the process, but a reader would treat it as a failed request. An entry may be
      // partially applied, so the rows must not be read or checkpointed again.
      replica.halt((error as Error).message, false)
      this.options.onFatal(error as Error)
    }
  }

  /** System groups never count as unread, because the node reads the cluster metadata constantly. */
  isUnread(replica: Replica, nowMs: number): boolean {
    return nowMs - replica.readAtMs >= readMs && this.options.freeSpace?.isOfUsers(replica.group) === true
  }

  private mayGather(replica: Replica, nowMs: number): boolean {
    return replica.applyQueue.mayApplyLater && this.isUnread(replica, nowMs)
  }

  /** Returns true if no entries remain. */
  private apply(replica: Replica, untilMs: number, budget: BackgroundBudget | null): boolean {
    const { clock } = this.options
    const { appliedIndex: before, sharingWrites } = replica
    const expiredBefore = replica.changes.expiredKeys
    const startedMs = clock.now()
    const isThrough = replica.applyCommitted(untilMs, budget)
    this.memtables.noteApplied(replica)
    if (replica.appliedIndex > before || replica.sharingWrites > sharingWrites) {
      this.seenMs = clock.now()
      this.durations.observe('', this.seenMs - startedMs)
      this.count += replica.appliedIndex - before
      if (replica.isLeader) this.expiredKeys += replica.changes.expiredKeys - expiredBefore
      this.onProgress(replica)
    }
    return isThrough
  }
}
