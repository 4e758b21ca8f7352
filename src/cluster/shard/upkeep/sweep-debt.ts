/**
 * Makes writes pay for sweeping. While a shard is behind, its leader puts sweeps into the log in front of further writes:
 * one row of sweeping for each row that was written.
 *
 * A sweep removes only rows that a write has created, whatever their type and whether they expired or were deleted. A shard
 * that is behind therefore removes rows at least as fast as it gains them. Writes are applied in log order, so clients
 * that outrun the sweeps are slowed down to their pace. The periodic sweeps (sweep-scheduler.ts) remove the rest.
 */

/** The size of one sweep. It takes a few milliseconds, and is large enough that its entry costs little. */
export const paidSweepRows = 128
/** Writes pay only for a backlog of this age. A younger one would not fill the sweeps. */
const backlogMsMin = 1_000

/** The parts of a state machine that the debt depends on. */
interface Sweepable {
  readonly rowsWritten: number
  nextExpiry(): number | null
}

export class SweepDebt {
  private readonly machine: Sweepable
  /** The part of `rowsWritten` that is paid for or forgiven. */
  private settledRows = 0
  /** Since when the shard has had rows to sweep, in Unix milliseconds. */
  private behindSinceMs: number | null = null

  constructor(machine: Sweepable) {
    this.machine = machine
  }

  /** A new leader does not pay for the writes of its predecessor. */
  reset(): void {
    this.settledRows = this.machine.rowsWritten
    this.behindSinceMs = null
  }

  /** Returns how long the oldest row has been waiting for a sweep, or null if none is due. */
  backlogMs(nowMs: number): number | null {
    const dueMs = this.machine.nextExpiry()
    if (dueMs === null || dueMs > nowMs) this.behindSinceMs = null
    // The rows of deleted collections have no due time, so they count from when they were first noticed.
    else this.behindSinceMs = dueMs > 0 ? dueMs : (this.behindSinceMs ?? nowMs)
    return this.behindSinceMs === null ? null : nowMs - this.behindSinceMs
  }

  get hasGarbage(): boolean {
    return this.machine.nextExpiry() === 0
  }

  get isOwed(): boolean {
    return this.machine.rowsWritten - this.settledRows >= paidSweepRows
  }

  /** Proposes the sweeps that are owed. `propose` returns false if the log is full, and the rest then stays owed. */
  pay(nowMs: number, propose: (rows: number) => boolean): void {
    if ((this.backlogMs(nowMs) ?? 0) < backlogMsMin) this.settledRows = this.machine.rowsWritten
    while (this.isOwed && propose(paidSweepRows)) this.settledRows += paidSweepRows
  }
}
