import { Durations } from '../../../base/lib/durations.ts'
import type { HostOptions, Loop } from '../loop/host-options.ts'
import type { BackgroundBudget } from '../upkeep/background.ts'
import type { Replica } from './replica.ts'

/** A replica whose turn has come may use this much time for its entries, and again for its reads, whatever is left. */
const sliceMsMin = 0.5
/** An entry of this size can hold a command with a thousand arguments, which can take a whole turn. */
const largeEntryBytes = 12 * 1024
/** A smaller entry is probably that of a single small call. */
const lightEntryBytes = 1024
/** A call that arrives in the backlog moves its shard to the front this often, which gets it past a few large calls. */
const earlySlicesMax = 4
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
  noteApplied(replica: Replica): void
}

const mayApply = ({ rules }: Replica) => rules.apply === 'go' || rules.apply === 'finish'

const isLight = ({ applyQueue, reads }: Replica) => applyQueue.nextBytes < lightEntryBytes && reads.isLight

/** Returns whether entries were committed or reads confirmed since the last call. */
function takeArrivals({ applyQueue, reads }: Replica): boolean {
  const hasArrivals = applyQueue.hasArrivals || reads.hasArrivals
  applyQueue.hasArrivals = reads.hasArrivals = false
  return hasArrivals
}

/**
 * Applies committed entries and serves the reads that wait for them.
 *
 * A follower without readers batches a few entries, for at most one heartbeat interval. With writes spread over many
 * shards, every entry would otherwise miss the CPU cache; in a batch, only the first does. Raft just sees a slow state
 * machine. A reader calls `catchUp` first, so it never observes the delay.
 *
 * A replica that does not finish in time joins the *backlog*, whose members take turns after all others. A shard with
 * little work therefore never waits for the whole queue of another. A call on many shards puts them all into the backlog at once.
 * The member with the latest arrival goes first, so a small call then waits only for the part in its own shard.
 * New work that is not light follows those members, because one piece or page can use up a turn.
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
  /** The members of the backlog that have got entries or reads lately, the latest one last, with their early slices. */
  private readonly arrived = new Map<Replica, number>()
  /** Replicas that have stopped in this turn with time left, for example so that a checkpoint can come between two large entries. */
  private readonly resting = new Set<Replica>()
  /** The replicas with new work that is not light. It is empty between turns. */
  private readonly heavy: Replica[] = []
  private isBacklogOwed = false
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

  /** Runs at the end of a turn, until about `untilMs`. `isDue` returns true if a replica's batch may not wait any longer. */
  run(dirty: readonly Replica[], isDue: (replica: Replica) => boolean, untilMs: number): void {
    const isShortOfMemory = this.memtables.holdsUpApply
    if (!isShortOfMemory) this.excessBytes = 0
    const nowMs = this.options.clock.now()
    this.seenMs = nowMs
    if (this.resting.size > 0) this.resting.clear()
    // New work leaves half of the time to the backlog.
    const newUntilMs = Math.max(nowMs + sliceMsMin, this.backlog.size === 0 ? untilMs : (nowMs + untilMs) / 2)
    if (!isShortOfMemory) this.heldSinceMs = nowMs
    else if (nowMs - this.heldSinceMs < heldMsMax) for (const replica of this.held.keys()) replica.noteBusy()
    const released = isShortOfMemory || this.held.size === 0 ? [] : [...this.held.keys()]
    for (const replica of released) this.unhold(replica)
    const isShared = dirty.length > 1
    // Released replicas run in this turn. By the next one, another checkpoint could hold them again.
    for (const replica of released.length === 0 ? dirty : new Set([...released, ...dirty])) {
      if (!mayApply(replica)) continue
      const isWaiting = this.backlog.size > 0 && this.backlog.has(replica)
      const mayWait = !isWaiting && this.mayGather(replica, nowMs) && !isDue(replica) && !isShortOfMemory
      if (mayWait) this.finish(replica, true, newUntilMs)
      else if (!isWaiting && isShared && !isLight(replica)) this.heavy.push(replica)
      else if (!isWaiting) this.start(replica, newUntilMs)
      if (takeArrivals(replica) && this.backlog.size > 0 && this.backlog.has(replica)) {
        this.arrived.delete(replica)
        this.arrived.set(replica, earlySlicesMax)
      }
    }
    if (this.arrived.size > 0) this.runArrived(newUntilMs)
    if (this.heavy.length > 0) this.startHeavy(newUntilMs)
    if (this.backlog.size > 0) this.runBacklog(untilMs)
  }

  private startHeavy(untilMs: number): void {
    for (const replica of this.heavy.splice(0)) {
      if (!mayApply(replica)) continue
      if (replica.applyQueue.nextBytes < largeEntryBytes) this.start(replica, untilMs)
      else {
        // The small calls that were synced together with it get their replies first, at the end of this turn.
        this.backlog.add(replica)
        this.resting.add(replica)
      }
    }
  }

  private start(replica: Replica, untilMs: number): void {
    if (this.seenMs <= untilMs) this.advance(replica, untilMs, null)
    else if (replica.hasCommitted || replica.reads.isWaiting) this.backlog.add(replica)
    else this.finish(replica, true, untilMs)
  }

  private advance(replica: Replica, untilMs: number, budget: BackgroundBudget | null): void {
    const isThrough = this.applyOrHold(replica, untilMs, budget)
    if (!isThrough && this.seenMs < untilMs) this.resting.add(replica)
    this.finish(replica, isThrough, untilMs)
  }

  /** Returns true if nothing more can be applied now. */
  private applyOrHold(replica: Replica, untilMs: number, budget: BackgroundBudget | null): boolean {
    if (!replica.hasCommitted) return true
    // To Raft this is a slow state machine. The listeners' node touches the replica until it can continue.
    if (replica.awaitsListeners) {
      replica.noteBusy()
      return true
    }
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

  private runArrived(untilMs: number): void {
    for (const [replica, slices] of [...this.arrived].reverse()) {
      if (this.seenMs > untilMs) break
      if (this.resting.has(replica)) continue
      if (slices > 1) this.arrived.set(replica, slices - 1)
      else this.arrived.delete(replica)
      this.resume(replica, untilMs)
      this.loop.touch(replica)
    }
  }

  private runBacklog(untilMs: number): void {
    const waiting = [...this.backlog]
    const members = waiting.filter(each => !this.resting.has(each))
    // After a turn in which the backlog got no time, its first member runs in any case.
    const isOwed = this.isBacklogOwed
    this.isBacklogOwed = true
    for (const [i, replica] of members.entries()) {
      if (this.seenMs > untilMs && (i > 0 || !isOwed)) break
      this.isBacklogOwed = false
      this.resume(replica, this.seenMs + (untilMs - this.seenMs) / (members.length - i))
    }
    // This schedules the next turn, and shows the checkpointer what was applied.
    for (const replica of waiting) this.loop.touch(replica)
    for (const replica of this.backlog) replica.noteBusy()
  }

  private resume(replica: Replica, untilMs: number): void {
    this.backlog.delete(replica)
    if (mayApply(replica)) this.advance(replica, Math.max(untilMs, this.seenMs + sliceMsMin), null)
    if (!this.backlog.has(replica)) this.arrived.delete(replica)
    this.seenMs = this.options.clock.now()
  }

  get hasBacklog(): boolean {
    return this.backlog.size > 0
  }

  /** Committed background entries are waiting for a later turn. */
  get isBehind(): boolean {
    return this.deferred.size > 0
  }

  forget(replica: Replica): void {
    this.deferred.delete(replica)
    this.unhold(replica)
    this.backlog.delete(replica)
    this.arrived.delete(replica)
  }

  /** Applies background entries until about `untilMs`. */
  applyDeferred(untilMs: number): void {
    if (this.budget.isSpent) {
      this.budget.wakeWhenRefilled()
      return
    }
    // Clients wait behind the entries of leaders. Leaders and followers go first in alternate turns, so that a backlog
    // of followers delays a leader by one turn at most, and followers do not starve.
    const rank = (replica: Replica) => Number(replica.isLeader !== this.areLeadersFirst)
    for (const replica of [...this.deferred].sort((a, b) => rank(a) - rank(b))) {
      if (this.budget.isSpent) break
      this.deferred.delete(replica)
      if (!mayApply(replica)) continue
      this.advance(replica, untilMs, this.budget)
      // Writes can wait behind seconds of sweeps that an earlier, large write has paid for (sweep-debt.ts).
      if (replica.hasCommitted) replica.noteBusy()
      // The checkpointer must see what was applied, also if the replica was not dirty in this turn.
      this.loop.touch(replica)
      if (this.seenMs > untilMs) break
    }
    this.areLeadersFirst = !this.areLeadersFirst || !this.isBehind
    if (this.isBehind) this.budget.wakeWhenRefilled()
  }

  private finish(replica: Replica, isThrough: boolean, untilMs: number): void {
    const areReadsServed = replica.reads.serveApplied(Math.max(untilMs, this.seenMs + sliceMsMin))
    this.seenMs = Math.max(this.seenMs, replica.reads.servedMs)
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
    this.seenMs = clock.now()
    if (replica.appliedIndex > before || replica.sharingWrites > sharingWrites) {
      this.durations.observe('', this.seenMs - startedMs)
      this.count += replica.appliedIndex - before
      if (replica.isLeader) this.expiredKeys += replica.changes.expiredKeys - expiredBefore
      this.onProgress(replica)
    }
    return isThrough
  }
}
