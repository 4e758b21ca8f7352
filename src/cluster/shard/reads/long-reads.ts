/**
 * The confirmed reads and the stale reads that are too long for the main thread. Each runs in another thread on a snapshot of the rows, so the
 * shard's writes continue. The snapshot may be later than the confirmation: it is still from within the call.
 */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import { mayBeLarge } from '../../../core/commands/command.ts'
import type { ReadJob } from '../../../core/commands/effects/job.ts'
import { decodeResult } from '../../../core/commands/shared/entry-result.ts'
import type { LeaderRunsOptions } from '../jobs/leader-runs.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import { latenessOf, type Read, settledOf } from '../writes/proposal.ts'

/**
 * The most long reads of one replica, including those that wait for a thread. Beyond it, each client may still have one. Reads that
 * their reply bounds are never rejected.
 */
export const longReadsMax = 256
/** A replica stays busy after a read for as long as the read has taken, up to this time. */
const afterReadMsMax = 1_000

interface LongReadsOptions extends Pick<LeaderRunsOptions, 'longRunner' | 'clock' | 'delays'> {
  /** See `ReadJob`. */
  readonly removals?: Float64Array
  /** The read must be served again once the rows are whole, and its time is in the log if `needsClock` is true. */
  readonly serveAgain: (read: Read, needsClock: boolean) => void
}

export class LongReads {
  private readonly replica: ReplicaView
  private readonly options: LongReadsOptions
  /** Each with the function that cancels its run. */
  private readonly running = new Map<Read, () => void>()
  /** A read keeps the time of its first run. With a later one, it could meet another new expiry in every run. */
  private readonly times = new WeakMap<Read, number>()
  private busyUntilMs = Number.NEGATIVE_INFINITY

  constructor(replica: ReplicaView, options: LongReadsOptions) {
    this.replica = replica
    this.options = options
  }

  get count(): number {
    return this.running.size
  }

  /** The leader's clock for a read that has been started before. */
  timeOf(read: Read): number | undefined {
    return this.times.get(read)
  }

  start(read: Read, wallNowMs: number, role: 'leader' | 'follower' | 'stale' = 'leader'): void {
    const isStale = role === 'stale'
    const { replica, running } = this
    const { group, id, state: rows } = replica
    const { longRunner, serveAgain, clock, delays, removals } = this.options
    // An earlier read of this turn may have halted the replica.
    if (replica.halted !== null || this.isFullFor(read)) {
      const facts = { what: `long reads in shard ${group}`, max: longReadsMax }
      const error = replica.halted === null ? new RoundhouseError('OVERLOADED', facts) : replica.notLeader()
      read.settle({ ok: false, error, isDefinite: true })
      return
    }
    const { command, args, database = 0, client, claim } = read
    const job: ReadJob = {
      operations: [{ command: command.name, args }],
      database,
      wallNowMs,
      isStale,
      removals,
    }
    const why = `its replica of shard ${group} is applying a large write`
    let hasWaited = false
    const checkRows = () =>
      (hasWaited ? withdrawalOf(read) : null) ??
      (replica.rules.read === 'go' ? null : new RoundhouseError('NOT_READY', { why }))
    this.times.set(read, wallNowMs)
    const sinceMs = clock.now()
    const isBounded = !mayBeLarge(command, args)
    const onSpent = (us: number) => replica.work.noteThread('read', us, read.trace)
    // Transactions, and the writes behind them, must wait neither for a thread nor for the run. The snapshot waits for them instead.
    claim?.release()
    const cancel = longRunner.start(
      {
        group,
        replica: id,
        rows,
        job,
        isBounded,
        client,
        whenReady: claim?.whenUnlocked,
        checkRows,
        onSpent,
      },
      outcome => {
        running.delete(read)
        this.noteEnd(sinceMs)
        delays.end(read.trace, 'execution', group, sinceMs)
        const result = outcome instanceof Error || outcome.needsClock ? null : decodeResult(outcome.result)
        const isForLeader =
          outcome instanceof Error ? isError(outcome, 'NOT_READY') : result?.kind !== 'replies'
        // Only the leader can commit an expiry or wait for a lock. A limit of the thread would end the read there too.
        if (role === 'follower' && isForLeader)
          read.settle({ ok: false, error: replica.notLeader(), isDefinite: true })
        else if (isError(outcome, 'NOT_READY') && withdrawalOf(read) === null && !isStale)
          serveAgain(read, false)
        else if (outcome instanceof Error) {
          if (isError(outcome, 'CORRUPT')) replica.halt(outcome.message)
          read.settle({ ok: false, error: outcome, isDefinite: true })
        } else if (result === null) serveAgain(read, true)
        else read.settle(settledOf(result))
      },
    )
    hasWaited = true
    running.set(read, () => {
      this.noteEnd(sinceMs)
      cancel()
    })
  }

  /**
   * Whether a read runs or has just ended. The deadlines of its caller and of the calls behind it in a pipeline are checked only then,
   * and may have passed meanwhile.
   */
  get isBusy(): boolean {
    return this.running.size > 0 || this.options.clock.now() < this.busyUntilMs
  }

  private noteEnd(sinceMs: number): void {
    const nowMs = this.options.clock.now()
    this.busyUntilMs = Math.max(this.busyUntilMs, nowMs + Math.min(nowMs - sinceMs, afterReadMsMax))
  }

  /** One pipeline can reach the limit by itself, and must not lock out the others. */
  private isFullFor({ command, args, client }: Read): boolean {
    return (
      this.running.size >= longReadsMax &&
      mayBeLarge(command, args) &&
      [...this.running.keys()].some(each => each.client === client)
    )
  }

  /** Cancels the runs, and returns their reads. */
  abort(): Read[] {
    const reads = [...this.running.keys()]
    for (const cancel of this.running.values()) cancel()
    this.running.clear()
    return reads
  }
}

/** Returns the error of a read that no longer needs its thread. */
function withdrawalOf(read: Read): RoundhouseError | null {
  if (read.caller?.signal?.aborted !== true) return latenessOf(read)
  return new RoundhouseError('NOT_READY', { why: 'the caller has gone' })
}
