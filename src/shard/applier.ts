import { Durations } from '../lib/durations.ts'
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
 * Whoever reads the replica calls `catchUp` first, and so sees what it would have seen otherwise.
 */
export class Applier {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly onProgress: (replica: Replica) => void
  /** Entries since the start. */
  count = 0
  /** Of one replica's entries that were applied together. */
  readonly durations = new Durations()

  constructor(options: HostOptions, loop: Loop, onProgress: (replica: Replica) => void) {
    this.options = options
    this.loop = loop
    this.onProgress = onProgress
  }

  /** The end of a turn. `isDue`: what that replica has gathered may wait no longer. */
  run(dirty: readonly Replica[], isDue: (replica: Replica) => boolean): void {
    const nowMs = this.options.clock.now()
    for (const replica of dirty) {
      if (replica.halted !== null || replica.isInstalling) continue
      const isThrough =
        (this.mayGather(replica, nowMs) && !isDue(replica)) || this.apply(replica, nowMs + applyBudgetMs)
      replica.serveReads()
      if (replica.halted === null && (!isThrough || replica.raft.hasReady())) this.loop.touch(replica)
    }
  }

  /** Somebody is about to read the replica's rows or changes. */
  catchUp(replica: Replica): void {
    const nowMs = this.options.clock.now()
    const hasGathered = replica.hasCommitted && this.mayGather(replica, nowMs)
    replica.readAtMs = nowMs
    if (!hasGathered || replica.halted !== null || replica.isInstalling || this.loop.isStopped) return
    try {
      this.apply(replica, Number.POSITIVE_INFINITY)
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
  private apply(replica: Replica, untilMs: number): boolean {
    if (!replica.hasCommitted) return true
    const { clock } = this.options
    const before = replica.appliedIndex
    const beganMs = clock.now()
    const isThrough = replica.applyCommitted(untilMs)
    if (replica.appliedIndex > before) {
      this.durations.observe('', clock.now() - beganMs)
      this.count += replica.appliedIndex - before
      this.onProgress(replica)
    }
    return isThrough
  }
}
