/**
 * Runs scripts and other potentially long writes at the leader, and replicates their effects (commands/effects).
 *
 * A replica has one batch at a time. It starts when every entry of the log is applied, and all later writes wait until it
 * has ended. A batch is therefore computed from the rows that it will be applied to, and the writes keep their order.
 *
 * ```
 *  idle ─┬─ short writes run here ─┬─ sending ── committing ─┬─ idle
 *        └─ long: one write runs ──┴─ confirming ────────────┘
 *           in another thread         (nothing has changed)
 * ```
 */
import { type CommandTable, read } from '../commands/command.ts'
import { entriesOf, piecesMax } from '../commands/effects/entry.ts'
import { type Effects, effectsLevel, type Job } from '../commands/effects/job.ts'
import { JobRunner } from '../commands/effects/runner.ts'
import type { Envelope } from '../commands/machine/envelope.ts'
import { isLargeWrite } from '../commands/machine/large-writes.ts'
import type { StateMachine } from '../commands/machine/machine.ts'
import { unloadEngine } from '../commands/scripts/engine.ts'
import { Outlasted, shortRun } from '../commands/scripts/supervision.ts'
import { done } from '../commands/shared/replies.ts'
import { isError, RoundhouseError } from '../errors.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import { ComputedBatch, mayShareBatch, onlyResult, rejectionOf, runsAtLeader } from './computed-batch.ts'
import type { LongRunner } from './ports.ts'
import { type Settled, settledOf, type UncommittedBudget, type Write, withdraw } from './proposal.ts'
import type { ReplicaView } from './replica-view.ts'

export const leaderRunLimits = {
  /** The time that all shards of a node may spend on batches in one turn. */
  turnMs: 5,
  batchWritesMax: 256,
  /** The size of a batch's entry, in multiples of Raft's message size. A larger write is sent in pieces of that size. */
  batchMessagesMax: 4,
  /** The pieces of one shard that may be uncommitted. */
  piecesBytesMax: 2 * 1024 * 1024,
} as const

export interface LeaderRunsOptions {
  readonly machine: StateMachine
  readonly table: CommandTable
  readonly clock: Clock
  readonly log: Logger
  readonly longRunner: LongRunner
  /** Schedules a turn for the replica. */
  readonly touch: () => void
}

/** The private parts of the replica's writes. */
export interface WriteQueue {
  readonly queued: () => Write[]
  /** Throws the rejection of `Command.prepare`. */
  readonly envelopeOf: (write: Write, stampMs: number) => Envelope
  readonly isOutOfSpace: () => boolean
  readonly onProposed: (index: number, batch: ComputedBatch) => void
  readonly rejectQueued: (error: RoundhouseError) => void
  /** The node has too much uncommitted data. */
  readonly waitForSpace: () => void
}

interface Sending {
  readonly kind: 'sending'
  readonly batch: ComputedBatch
  readonly entries: ReturnType<typeof entriesOf>
  next: IteratorResult<Uint8Array, Uint8Array>
}

type Phase =
  | { readonly kind: 'idle' }
  | { readonly kind: 'long'; readonly write: Write; cancel: () => void }
  | Sending
  | { readonly kind: 'committing'; readonly index: number }
  | { readonly kind: 'confirming'; readonly batch: ComputedBatch }

const idle: Phase = { kind: 'idle' }

const confirmation = read({
  name: 'CONFIRM',
  summary: 'Reads nothing',
  usage: '',
  keys: 'none',
  run: () => done,
})

export class LeaderRuns {
  private readonly replica: ReplicaView
  private readonly options: LeaderRunsOptions
  private readonly queue: WriteQueue
  private runner: JobRunner | null = null
  private phase: Phase = idle
  /** The write that has turned out to be too long or too large for a batch. */
  private long: Write | null = null

  constructor(replica: ReplicaView, options: LeaderRunsOptions, queue: WriteQueue) {
    this.replica = replica
    this.options = options
    this.queue = queue
  }

  get isIdle(): boolean {
    return this.phase.kind === 'idle'
  }

  get isRunning(): boolean {
    return this.phase.kind === 'long'
  }

  /** A write is running or being sent, so nothing else should enter the log. */
  get isBusy(): boolean {
    return this.isRunning || this.phase.kind === 'sending'
  }

  /** Whether a batch can start: nothing in the log can change the rows anymore. */
  get mayStart(): boolean {
    return this.isIdle && this.replica.appliedIndex === this.replica.raft.lastIndex
  }

  get maySend(): boolean {
    if (this.phase.kind !== 'sending') return false
    const { uncommittedBytes, raft } = this.replica.raft
    const bytesMax = Math.min(leaderRunLimits.piecesBytesMax, raft.config.maxUncommittedEntriesSize)
    return uncommittedBytes === 0 || uncommittedBytes + this.phase.next.value.length <= bytesMax
  }

  /** Runs writes from the front of the queue: at least one, and no further ones after `untilMs`. */
  start(untilMs: number): void {
    const { replica } = this
    const stampMs = replica.stampMs()
    if (stampMs === null) {
      this.queue.rejectQueued(replica.clockUnknown())
      return
    }
    const batch = new ComputedBatch(stampMs, this.options.machine.revision + 1)
    this.runner ??= new JobRunner(replica.state, this.options.table)
    try {
      this.runner.start()
      this.fill(batch, this.runner, untilMs)
    } catch (error) {
      if (!isError(error, 'CORRUPT')) throw error
      // Halting rejects the writes of the current phase.
      this.phase = { kind: 'confirming', batch }
      replica.halt(error.message)
      return
    } finally {
      this.runner.end()
    }
    if (batch.writes.length > 0) this.finish(batch, replica.appliedIndex, null)
  }

  private fill(batch: ComputedBatch, runner: JobRunner, untilMs: number): void {
    const { table, clock } = this.options
    const bytesMax = leaderRunLimits.batchMessagesMax * this.replica.raft.raft.config.maxSizePerMsg
    const isOutOfSpace = this.queue.isOutOfSpace()
    for (let write = this.queue.queued()[0]; write !== undefined; write = this.queue.queued()[0]) {
      const isFirst = batch.writes.length === 0
      const isShared = mayShareBatch(write, table)
      if (!isShared && (!isFirst || !runsAtLeader(write, table))) return
      const job = this.jobOf(write, batch, isOutOfSpace)
      if (job === null) continue
      const effects =
        this.resultInSession(write, job) ??
        (write === this.long || isLargeWrite(job.operations) ? null : this.runShort(runner, job))
      if (
        effects === null ||
        (effects.isFinal && effects.changes.length + effects.result.length > bytesMax)
      ) {
        this.long = write
        if (isFirst) this.startLong(this.queue.queued().shift()!, job)
        return
      }
      this.queue.queued().shift()
      if (this.isRejectedForSpace(write, effects, job)) continue
      runner.keep()
      batch.add(write, effects, table)
      const isFull = batch.bytes >= bytesMax || batch.writes.length === leaderRunLimits.batchWritesMax
      if (isFull || !isShared || clock.now() >= untilMs) return
    }
  }

  /** Returns null if the write was rejected and has left the queue. */
  private jobOf(write: Write, batch: ComputedBatch, isOutOfSpace: boolean): Job | null {
    try {
      if (write.isWithdrawn?.() === true) {
        withdraw(this.queue.queued().shift()!)
        return null
      }
      const { timestampMs: nowMs, nextRevision: revision } = batch
      const envelope = this.queue.envelopeOf(write, nowMs)
      const { operations, isIndependent = false, database = 0, level = effectsLevel } = envelope
      const { logClockMs } = this.options.machine
      const { term } = this.replica.raft
      return { operations, isIndependent, database, level, revision, term, nowMs, logClockMs, isOutOfSpace }
    } catch (error) {
      if (!isError(error)) throw error
      this.queue.queued().shift()!.settle({ ok: false, error, isDefinite: true })
      return null
    }
  }

  /** Returns null unless the session has already applied or rejects the write. */
  private resultInSession({ session }: Write, { nowMs, revision }: Job): Effects | null {
    const check = session === null ? null : this.options.machine.checkSession(session, nowMs)
    if (check === null || check.kind === 'new') return null
    return onlyResult(check.kind === 'repeated' ? check.result : rejectionOf(check.error, revision), false)
  }

  /** Returns null if the job is too long for the main thread. */
  private runShort(runner: JobRunner, job: Job): Effects | null {
    const { clock, log } = this.options
    try {
      return runner.run(
        job,
        shortRun(() => clock.now()),
      )
    } catch (error) {
      if (error instanceof Outlasted) return null
      if (isError(error)) throw error
      // Nothing outside the runner has changed, and no other replica repeats the fault, so only this call fails.
      log.error('a script or command failed unexpectedly', {
        group: this.replica.group,
        error: (error as Error).stack,
      })
      unloadEngine()
      const failure = new RoundhouseError('SCRIPT_ERROR', {
        text: 'ERR internal error: the leader logged the cause',
      })
      return onlyResult(rejectionOf(failure, job.revision), true)
    }
  }

  private isRejectedForSpace(write: Write, { isFreeing }: Effects, { isOutOfSpace }: Job): boolean {
    if (isFreeing || !isOutOfSpace) return false
    const error = new RoundhouseError('DISK_FULL', { shard: this.replica.group })
    write.settle({ ok: false, error, isDefinite: true })
    return true
  }

  private startLong(write: Write, short: Job): void {
    const { replica } = this
    const { longRunner, table, touch } = this.options
    // Readers see the revisions of the pieces first, so the write must have a higher one.
    const job = { ...short, revision: short.revision + piecesMax }
    const { appliedIndex, group, id, state: rows } = replica
    const phase: Phase = { kind: 'long', write, cancel: () => {} }
    this.phase = phase
    this.long = null
    phase.cancel = longRunner.start({ group, replica: id, rows, job }, outcome => {
      if (this.phase !== phase) return
      const isFailed = outcome instanceof Error
      if (isError(outcome, 'CORRUPT')) return replica.halt(outcome.message)
      if (isError(outcome, 'STORAGE_FAILED')) return this.queue.rejectQueued(outcome)
      this.phase = idle
      touch()
      const effects = isFailed ? onlyResult(rejectionOf(outcome, job.revision), true) : outcome
      if (this.isRejectedForSpace(write, effects, job)) return
      const batch = new ComputedBatch(job.nowMs, job.revision)
      batch.add(write, effects, table)
      // A failure does not depend on the rows. If it were outdated, a script that was killed would run again.
      const index = isFailed ? replica.raft.lastIndex : appliedIndex
      this.finish(batch, index, replica.raft.raft.config.maxSizePerMsg)
    })
  }

  /** `index` is the last entry that the batch has seen. */
  private finish(batch: ComputedBatch, index: number, pieceBytes: number | null): void {
    if (batch.needsEntry) {
      const origin = { index, term: this.replica.raft.term, isFreeing: batch.isFreeing }
      const entries = entriesOf(origin, batch, pieceBytes)
      this.phase = { kind: 'sending', batch, entries, next: entries.next() }
    } else this.confirm(batch)
  }

  /** A leader that has been replaced without knowing it has computed the results from old rows (thesis §6.4). */
  private confirm(batch: ComputedBatch): void {
    const phase: Phase = { kind: 'confirming', batch }
    this.phase = phase
    const settle = (confirmed: Settled) => {
      if (this.phase !== phase) return
      this.options.touch()
      if (!confirmed.ok) return this.queue.rejectQueued(this.replica.notLeader())
      this.phase = idle
      // The revisions that the writes were given stay unused.
      for (const [i, result] of batch.results.entries())
        batch.callers[i]!.settle(
          settledOf({ ...result, revision: Math.min(result.revision, confirmed.index) }),
        )
    }
    const deadline = batch.callers.reduce((latest, each) => Math.max(latest, each.deadline), 0)
    this.replica.enqueueRead({ command: confirmation, args: [], deadline, settle })
  }

  /** Proposes as many entries of the batch as the log has space for. Their bytes are subtracted from `budget`. */
  send(budget: UncommittedBudget): void {
    const { raft } = this.replica
    while (this.maySend) {
      const phase = this.phase as Sending
      const { value, done: isLast } = phase.next
      if (budget.bytesLeft <= 0) {
        this.queue.waitForSpace()
        return
      }
      if (raft.propose(value) !== 'ok') {
        this.queue.rejectQueued(this.replica.notLeader())
        return
      }
      budget.bytesLeft -= value.length
      if (isLast === true) {
        this.phase = { kind: 'committing', index: raft.lastIndex }
        this.queue.onProposed(raft.lastIndex, phase.batch)
      } else {
        phase.next = phase.entries.next()
        this.replica.noteBusy()
      }
    }
  }

  /** Ends the batch whose last entry has been applied. Returns false if it was aborted before. */
  end(index: number): boolean {
    const isCurrent = this.phase.kind === 'committing' && this.phase.index === index
    if (isCurrent) this.phase = idle
    return isCurrent
  }

  /** Ends the batch, and returns its writes unless their last entry has been proposed. They will never be applied. */
  abort(): readonly Write[] {
    const { phase } = this
    this.phase = idle
    this.long = null
    if (phase.kind === 'long') phase.cancel()
    return phase.kind === 'long' ? [phase.write] : 'batch' in phase ? phase.batch.callers : []
  }
}
