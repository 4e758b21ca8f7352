import { Durations } from '../lib/durations.ts'
import type { BackgroundBudget } from './background.ts'
import type { HostOptions, Loop } from './host-options.ts'
import type { Replica } from './replica.ts'

/** How long a turn may apply entries, ms. */
const applyBudgetMs = 10
/** For so long after somebody read a follower it applies at once. Watches and waiting consumers read it every second. */
const readMs = 5_000

/**
 * Applies committed entries, and serves the reads that waited for them.
 *
 * A follower that nobody reads lets a few entries gather, for one heartbeat at most. Of writes over many shards each would meet
 * its shard's objects outside of the processor's cache; gathered, only the first does. To Raft that is a slow state machine.
 * A reader calls `catchUp` first, and so sees what it would have seen otherwise.
 *
 * Background entries (background.ts) are applied after all others of a turn, as far as the turn's budget allows.
 */
export class Applier {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly onProgress: (replica: Replica) => void
  private readonly budget: BackgroundBudget
  /** Replicas whose next entry is background work, in the order in which they reached it. */
  private readonly deferred = new Set<Replica>()
  /** Replicas whose committed entries wait until a checkpoint has freed memory. */
  private readonly held = new Set<Replica>()
  private areLeadersFirst = true
  /** Entries since the start. */
  count = 0
  /** Of one replica's entries that were applied together. */
  readonly durations = new Durations()

  constructor(
    options: HostOptions,
    loop: Loop,
    budget: BackgroundBudget,
    onProgress: (replica: Replica) => void,
  ) {
    this.options = options
    this.loop = loop
    this.budget = budget
    this.onProgress = onProgress
  }

  /** The end of a turn. `isDue`: what that replica has gathered may wait no longer. */
  run(dirty: readonly Replica[], isDue: (replica: Replica) => boolean, isShortOfMemory = false): void {
    const nowMs = this.options.clock.now()
    const released = isShortOfMemory || this.held.size === 0 ? [] : [...this.held]
    for (const replica of released) this.held.delete(replica)
    // Released replicas run in this turn. By the next one, another checkpoint could hold them again.
    for (const replica of released.length === 0 ? dirty : new Set([...released, ...dirty])) {
      if (replica.halted !== null || replica.isInstalling) continue
      // To Raft this is a slow state machine. The entries are in the journal, and their callers wait.
      if (isShortOfMemory && replica.hasCommitted && this.options.room?.isOfUsers(replica.group) !== false) {
        this.held.add(replica)
        this.finish(replica, true)
        continue
      }
      const isThrough =
        (this.mayGather(replica, nowMs) && !isDue(replica)) ||
        this.apply(replica, nowMs + applyBudgetMs, null)
      this.finish(replica, isThrough)
    }
    if (this.isBehind) this.applyDeferred()
  }

  /** Committed background entries are waiting for a later turn. */
  get isBehind(): boolean {
    return this.deferred.size > 0
  }

  forget(replica: Replica): void {
    this.deferred.delete(replica)
    this.held.delete(replica)
  }

  private applyDeferred(): void {
    // Clients wait behind the entries of leaders. Leaders and followers go first in alternate turns, so that a backlog
    // of followers delays a leader by one turn at most, and followers do not starve.
    const rank = (replica: Replica) => Number(replica.isLeader !== this.areLeadersFirst)
    for (const replica of [...this.deferred].sort((a, b) => rank(a) - rank(b))) {
      if (this.budget.isSpent) break
      this.deferred.delete(replica)
      if (replica.halted !== null || replica.isInstalling) continue
      this.finish(replica, this.apply(replica, this.options.clock.now() + applyBudgetMs, this.budget))
      // The checkpointer must see what was applied, also if the replica was not dirty in this turn.
      this.loop.touch(replica)
    }
    this.areLeadersFirst = !this.areLeadersFirst || !this.isBehind
    if (this.isBehind) this.loop.wake()
  }

  private finish(replica: Replica, isThrough: boolean): void {
    replica.serveReads()
    if (replica.halted !== null) return
    const isDeferred = !isThrough && replica.isAtBackground
    if (isDeferred) this.deferred.add(replica)
    if ((!isThrough && !isDeferred) || replica.raft.hasReady()) this.loop.touch(replica)
  }

  /** Somebody is about to read the replica's rows or changes. */
  catchUp(replica: Replica): void {
    const nowMs = this.options.clock.now()
    const hasGathered = replica.hasCommitted && this.mayGather(replica, nowMs)
    replica.readAtMs = nowMs
    if (!hasGathered || replica.halted !== null || replica.isInstalling || this.loop.isStopped) return
    try {
      this.apply(replica, Number.POSITIVE_INFINITY, this.budget)
      this.loop.touch(replica)
    } catch (error) {
      // In a turn this would end the process; a reader would take it for its own failure. An entry may be half applied: the
      // rows must neither be read nor checkpointed any more.
      replica.halt((error as Error).message, false)
      this.options.onFatal(error as Error)
    }
  }

  private mayGather(replica: Replica, nowMs: number): boolean {
    // The node itself reads the register all the time.
    const isOfUsers = this.options.room?.isOfUsers(replica.group) === true
    return isOfUsers && nowMs - replica.readAtMs >= readMs && replica.mayApplyLater
  }

  /** True when no entry is left. */
  private apply(replica: Replica, untilMs: number, budget: BackgroundBudget | null): boolean {
    if (!replica.hasCommitted) return true
    const { clock } = this.options
    const before = replica.appliedIndex
    const beganMs = clock.now()
    const isThrough = replica.applyCommitted(untilMs, budget)
    if (replica.appliedIndex > before) {
      this.durations.observe('', clock.now() - beganMs)
      this.count += replica.appliedIndex - before
      this.onProgress(replica)
    }
    return isThrough
  }
}
