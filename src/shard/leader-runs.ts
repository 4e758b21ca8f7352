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
import { read } from '../commands/command.ts'
import { chunksMax, entriesOf } from '../commands/effects/entry.ts'
import { onlyResult, rejectionOf } from '../commands/effects/job.ts'
import { done } from '../commands/shared/replies.ts'
import { isError, RoundhouseError } from '../errors.ts'
import {
  BatchRunner,
  type BatchRunnerOptions,
  type LongWrite,
  type QueuedWrites,
  rejectForSpace,
} from './batch-runner.ts'
import { ComputedBatch } from './computed-batch.ts'
import type { LongRunner } from './ports.ts'
import { type Settled, settledOf, type UncommittedBudget, type Write } from './proposal.ts'
import type { ReplicaView } from './replica-view.ts'

export const leaderRunLimits = {
  /** The time that all shards of a node may spend on batches in one turn. */
  turnMs: 10,
  /** The chunks of one shard that may be uncommitted. */
  chunksBytesMax: 2 * 1024 * 1024,
  /** How long effects wait for the log to accept their next entry. A long run has usually outlived its caller's deadline. */
  stalledMsMax: 10_000,
} as const

export interface LeaderRunsOptions extends BatchRunnerOptions {
  readonly longRunner: LongRunner
  /** Schedules a turn for the replica. */
  readonly touch: () => void
}

export interface WriteQueue extends QueuedWrites {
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
  /** When `next` started to wait, on the monotonic clock. */
  sinceMs: number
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
  private readonly batches: BatchRunner
  private phase: Phase = idle

  constructor(replica: ReplicaView, options: LeaderRunsOptions, queue: WriteQueue) {
    this.replica = replica
    this.options = options
    this.queue = queue
    this.batches = new BatchRunner(replica, options, queue)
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
    const bytesMax = Math.min(leaderRunLimits.chunksBytesMax, raft.config.maxUncommittedEntriesSize)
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
    let long: LongWrite | null
    try {
      long = this.batches.fill(batch, untilMs)
    } catch (error) {
      if (!isError(error, 'CORRUPT')) throw error
      // Halting rejects the writes of the current phase.
      this.phase = { kind: 'confirming', batch }
      replica.halt(error.message)
      return
    }
    if (long !== null) this.startLong(long)
    else if (batch.writes.length > 0) this.finish(batch, replica.appliedIndex, null)
  }

  private startLong({ write, job: short }: LongWrite): void {
    const { replica } = this
    const { longRunner, table, touch } = this.options
    // Readers see the revisions of the chunks first, so the write must have a higher one.
    const job = { ...short, revision: short.revision + chunksMax }
    const { appliedIndex, group, id, state: rows } = replica
    const phase: Phase = { kind: 'long', write, cancel: () => {} }
    this.phase = phase
    phase.cancel = longRunner.start({ group, replica: id, rows, job }, outcome => {
      if (this.phase !== phase) return
      const isFailed = outcome instanceof Error
      if (isError(outcome, 'CORRUPT')) return replica.halt(outcome.message)
      if (isError(outcome, 'STORAGE_FAILED')) return this.queue.rejectQueued(outcome)
      this.phase = idle
      touch()
      const effects = isFailed ? onlyResult(rejectionOf(outcome, job.revision), true) : outcome
      if (!effects.isFreeing && this.queue.isOutOfSpace()) return rejectForSpace(write, group)
      const batch = new ComputedBatch(job.nowMs, job.revision)
      batch.add(write, effects, table)
      // A failure does not depend on the rows. If it were outdated, a script that was killed would run again.
      const index = isFailed ? replica.raft.lastIndex : appliedIndex
      this.finish(batch, index, replica.raft.raft.config.maxSizePerMsg)
    })
  }

  /** `index` is the last entry that the batch has seen. */
  private finish(batch: ComputedBatch, index: number, chunkBytes: number | null): void {
    if (batch.needsEntry) {
      const origin = { index, term: this.replica.raft.term, isFreeing: batch.isFreeing }
      const entries = entriesOf(origin, batch, chunkBytes)
      this.phase = {
        kind: 'sending',
        batch,
        entries,
        next: entries.next(),
        sinceMs: this.options.clock.now(),
      }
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
      // The disks' reserves are not meant for a whole large write. The next entry deletes the chunks so far.
      if (isLast !== true && !phase.batch.isFreeing && this.queue.isOutOfSpace()) {
        for (const write of this.abort()) rejectForSpace(write, this.replica.group)
        return
      }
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
        phase.sinceMs = this.options.clock.now()
        this.replica.noteBusy()
      }
    }
  }

  /** Fails a batch that cannot be sent. A leader stays in office while its followers respond, even if they store nothing. */
  expire(nowMs: number): void {
    const { phase } = this
    if (phase.kind !== 'sending' || nowMs < phase.sinceMs + leaderRunLimits.stalledMsMax) return
    const why = `the call timed out waiting for space in the log of shard ${this.replica.group}`
    // The later writes must not overtake those of the batch.
    this.queue.rejectQueued(new RoundhouseError('NOT_READY', { why }))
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
    if (phase.kind === 'long') phase.cancel()
    return phase.kind === 'long' ? [phase.write] : 'batch' in phase ? phase.batch.callers : []
  }
}
