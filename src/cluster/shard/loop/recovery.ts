import { isError } from '../../../base/errors.ts'
import type { JournalRecord, ReplicaRecovery } from '../ports.ts'
import { type Configuration, decodeConfiguration, startOf } from '../replica/configuration.ts'
import type { Replica } from '../replica/replica.ts'
import type { HostOptions, Loop } from './host-options.ts'
import type { JournalWriter } from './journal-writer.ts'
import type { Replicas, StartingPoint } from './replicas.ts'

/** The delay before retrying files that were unreadable at startup. */
const unreadableRetryMs = 2_000
/** A replica that cannot finish its replay, for example on a full disk, keeps the node out of service for at most this long. */
export const replayMsMax = 30_000

/**
 * Decides at startup whether to open, quarantine or later retry each replica on disk.
 *
 * A replica that has lost a vote or an acknowledged entry must never participate again: its group could elect two
 * leaders or lose a committed write. A replica whose files are temporarily unreadable is treated as down.
 */
export class Recovery {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly journal: JournalWriter
  private readonly replicas: Replicas
  private readonly onOpen: (replica: Replica) => void
  /** The commit indexes that the journal had at startup, until they are applied. */
  private readonly replaying = new Map<Replica, number>()
  private replayUntilMs = 0
  /** The deletions that an earlier process did not finish. A replica with one of their IDs must wait for them. */
  readonly erasures: Promise<void>[] = []

  constructor(
    options: HostOptions,
    loop: Loop,
    journal: JournalWriter,
    replicas: Replicas,
    onOpen: (replica: Replica) => void,
  ) {
    this.options = options
    this.loop = loop
    this.journal = journal
    this.replicas = replicas
    this.onOpen = onOpen
  }

  /** Opens the replicas on disk. Must be called once, before any method of the host. */
  recover(recoveries: readonly ReplicaRecovery[]): void {
    const found: { readonly recovery: ReplicaRecovery; readonly start: StartingPoint }[] = []
    for (const recovery of recoveries)
      this.guard(recovery, () => {
        const start = this.examine(recovery)
        if (start !== null) found.push({ recovery, start })
      })
    this.journal.write()
    for (const { recovery, start } of found.sort((a, b) => a.start.id - b.start.id))
      this.open(recovery, start)
    for (const { start } of found) {
      const replica = this.replicas.get(start.id)
      if (replica !== undefined) this.replaying.set(replica, start.hardState.commit)
    }
    this.replayUntilMs = this.options.clock.now() + replayMsMax
    this.loop.wake()
  }

  /**
   * Whether entries that were committed before the start remain to be applied. The replay needs no other node, but with a cold page cache
   * it takes seconds, during which calls wait behind the entries and their disk reads.
   */
  get isReplaying(): boolean {
    const isLate = this.options.clock.now() >= this.replayUntilMs
    for (const [replica, commit] of this.replaying) {
      const isGone = replica.halted !== null || this.replicas.get(replica.id) !== replica
      // A parent never applies what follows its last entry.
      if (!isLate && !isGone && replica.children === null && replica.appliedIndex < commit) return true
      this.replaying.delete(replica)
    }
    return false
  }

  /** Keeps one replica's failure from preventing the others from starting. */
  private guard(recovery: ReplicaRecovery, work: () => void): void {
    try {
      work()
    } catch (error) {
      if (isError(error, 'CORRUPT')) this.quarantine(recovery, error.message)
      else if (isError(error, 'STORAGE_FAILED'))
        this.retryLater(recovery, `${error.facts.what}: ${error.facts.why}`)
      else throw error
    }
  }

  private open(recovery: ReplicaRecovery, start: StartingPoint): void {
    this.guard(recovery, () => {
      const replica = this.replicas.open(start)
      this.replicas.unreadable.delete(start.id)
      this.onOpen(replica)
    })
  }

  /** Retries instead of quarantining. Quarantine is permanent, so correlated disk errors could cost all replicas. */
  private retryLater(recovery: ReplicaRecovery, why: string): void {
    const { replica: id, configuration } = recovery
    const { log, clock } = this.options
    const isWaiting = () => !this.loop.isStopped && this.replicas.unreadable.has(id)
    log.error('a replica cannot be read; retrying', { replica: id, why })
    const { group = null, doublings = 0 } = configuration === null ? {} : decodeConfiguration(configuration)
    this.replicas.unreadable.set(id, { group, shardEpoch: doublings, recovery, why })
    const retry = () => {
      if (!isWaiting()) return
      this.guard(recovery, () => {
        const start = this.examine(recovery)
        if (start === null) return
        const open = () => isWaiting() && this.open(recovery, start)
        // The reset for an unfinished install must be in the journal before Raft reads the log.
        if (this.journal.isQueued(id))
          this.journal.afterNextWrite(error => error === null && this.loop.complete(open))
        else open()
      })
    }
    clock.after(unreadableRetryMs, () => this.loop.complete(retry))
  }

  /** Returns the replica's starting point, or null if it is destroyed or quarantined. */
  private examine(recovery: ReplicaRecovery): StartingPoint | null {
    const { replica, configuration } = recovery
    if (configuration !== null && decodeConfiguration(configuration).isDestroyed === true) {
      const erased = this.replicas.erase(replica)
      erased.catch((error: Error) =>
        this.options.log.warn(`destroy ${replica} failed`, { error: error.message }),
      )
      this.erasures.push(erased)
      return null
    }
    const found = startingPointOf(recovery, this.options)
    if (typeof found === 'string') {
      this.quarantine(recovery, found)
      return null
    }
    if (found.reset !== null) this.journal.add(found.reset)
    return found.start
  }

  /** Quarantines a replica whose rows were found corrupt, so that it is replaced. */
  declareLost(id: number, reason: string): void {
    const unreadable = this.replicas.unreadable.get(id)
    if (unreadable === undefined) this.replicas.get(id)?.halt(reason)
    else this.quarantine(unreadable.recovery, reason)
  }

  private quarantine(recovery: ReplicaRecovery, reason: string): void {
    const { replica: id, configuration: bytes } = recovery
    let configuration: Configuration | null = null
    try {
      // If the journal's configuration is damaged, use the checkpoint's. The quarantine must be persisted: the next
      // start might find the checkpoint but no trace of the damage, and would let the replica vote.
      configuration =
        bytes === null
          ? (startOf(null, this.options.state.open(id).checkpointed)?.configuration ?? null)
          : decodeConfiguration(bytes)
    } catch {
      // The group stays unknown. That is safe: a replica without a checkpoint or configuration is never opened.
    }
    this.replicas.quarantine(id, configuration, reason)
  }
}

/** Returns a replica's starting point and any journal record to write first, or the reason to quarantine it. */
function startingPointOf(
  recovery: ReplicaRecovery,
  { journal, state }: HostOptions,
): { readonly start: StartingPoint; readonly reset: JournalRecord | null } | string {
  const id = recovery.replica
  const noted = recovery.configuration === null ? null : decodeConfiguration(recovery.configuration)
  if (noted?.quarantined !== undefined) return noted.quarantined
  const start = startOf(noted, state.open(id).checkpointed)
  if (start === null) return 'its configuration is lost'
  // Throws CORRUPT if records are missing.
  state.open(id).openRecords()
  const { configuration, applied } = start
  const { damaged, snapshotPoint, lastIndex, hardState } = recovery
  if (damaged !== null && damaged.to > applied.index + 1)
    return damaged.to > lastIndex + 1
      ? `its log is damaged from entry ${damaged.from} on`
      : `entries ${damaged.from} to ${damaged.to - 1} of its log are damaged`
  // The commit index is written with the entries that it covers, so a shorter log has lost acknowledged entries.
  if (hardState.commit > Math.max(lastIndex, applied.index))
    return `commit ${hardState.commit} is past its last entry ${lastIndex}`
  if (applied.index < snapshotPoint.index)
    return `its log starts after ${snapshotPoint.index}, but its checkpoint ends at ${applied.index}`
  // The checkpoint's term may be newer, for example when startup is retried after an install's reset was written.
  const after = {
    term: Math.max(hardState.term, applied.term),
    vote: hardState.vote,
    commit: Math.max(hardState.commit, applied.index),
  }
  const term = journal.term(id, applied.index)
  const isUnfinishedInstall =
    applied.index > lastIndex ||
    (term !== undefined && term !== applied.term && hardState.commit < applied.index)
  if (isUnfinishedInstall) {
    // The crash came after a snapshot's rows were durable but before the journal reset, so the log starts after the
    // snapshot. (An ordinary checkpoint is never ahead of the synced log, because only durable entries are applied.)
    const reset = { index: applied.index, term: applied.term }
    const record = { replica: id, hardState: after, entries: [], reset }
    return { start: { id, configuration, applied, hardState: after }, reset: record }
  }
  if (term !== undefined && term !== applied.term)
    return `its log and its checkpoint disagree at entry ${applied.index}`
  if (damaged !== null) {
    // Entries after the damage continue the checkpoint only if the log had committed that far. Otherwise a snapshot may
    // have replaced this log.
    if (term === undefined && hardState.commit < applied.index && applied.index < lastIndex)
      return `entry ${applied.index} of its log, where its checkpoint ends, is damaged`
    // The checkpoint covers these entries and has its own term. Drop the damaged ones so that they are never read.
    journal.compact(id, applied.index, applied.term)
  }
  return { start: { id, configuration, applied, hardState: after }, reset: null }
}
