/**
 * Limits the calls that only one node runs: scripts and long commands from feature level 5. No replica repeats such a call,
 * so its limits may depend on clocks and on the node's settings.
 */
import type { RowMeter } from '../../keyspace/rows/overlay.ts'
import type { Supervisor } from '../../lua/budget.ts'

export type { Supervisor }

/** Ends a call that is too long for the main thread. Its writes must be discarded, and it runs again in a script thread. */
export class Outlasted {}

export const shortRunLimits = {
  ms: 10,
  /** A run of fewer steps was probably slowed down by the machine, and a thread would only take longer. It gets more time. */
  fewSteps: 200_000,
  fewStepsMs: 50,
  /** Ends a run if the clock stands still, as the simulator's does. It is several times what fits into `ms`. */
  steps: 5_000_000,
  memoryBytes: 8 * 1024 * 1024,
} as const

/** Returns the supervisor of one call on the main thread. */
export function shortRun(nowMs: () => number): Supervisor {
  return new ShortRun(nowMs)
}

class ShortRun implements Supervisor {
  private readonly nowMs: () => number
  private readonly startMs: number
  private checkedMs: number
  /** The longest time between two checks does not count. It may be a garbage collection, a compilation or another process. */
  private pauseMs = 0
  private steps = 0

  constructor(nowMs: () => number) {
    this.nowMs = nowMs
    this.startMs = this.checkedMs = nowMs()
  }

  check(steps: number): void {
    const nowMs = this.nowMs()
    this.pauseMs = Math.max(this.pauseMs, nowMs - this.checkedMs)
    this.checkedMs = nowMs
    this.steps += steps
    const { ms, fewSteps, fewStepsMs, steps: stepsMax } = shortRunLimits
    const msMax = this.steps < fewSteps ? fewStepsMs : ms
    if (nowMs - this.startMs - this.pauseMs > msMax || this.steps > stepsMax) throw new Outlasted()
  }

  reserve(bytes: number): void {
    if (bytes > shortRunLimits.memoryBytes) throw new Outlasted()
  }
}

/** About 2,000 rows, a megabyte, or a millisecond or two of a script. */
const briefStepsMax = 256 * 1024

/** Supervises a run whose result is discarded, and which only serves to learn what the call will need. It reads no clock. */
export class BriefRun implements Supervisor {
  steps = 0

  check(steps: number): void {
    this.steps += steps
    if (this.steps > briefStepsMax) throw new Outlasted()
  }

  reserve(bytes: number): void {
    if (bytes > shortRunLimits.memoryBytes) throw new Outlasted()
  }
}

/** A row counts as this many bytes more than it has, and four bytes take about one step. */
const rowBytes = 512
const bytesBetweenChecks = 256 * rowBytes

/** What the meters of this thread have seen since their user reset it. It serves to estimate load, and no result depends on it. */
export const visited = { rows: 0, bytes: 0 }

/** Lets a supervisor interrupt a single command that visits many rows. */
export class SupervisedRows implements RowMeter {
  private readonly supervisor: Supervisor
  protected bytes = 0

  constructor(supervisor: Supervisor) {
    this.supervisor = supervisor
  }

  read(bytes: number): void {
    visited.rows++
    visited.bytes += bytes
    this.bytes += rowBytes + bytes
    if (this.bytes < bytesBetweenChecks) return
    const steps = this.bytes >> 2
    this.bytes = 0
    this.supervisor.check(steps)
  }

  write(bytes: number): void {
    this.read(bytes)
  }

  scan(): void {
    this.read(0)
  }

  skip(bytes: number): void {
    this.read(bytes)
  }
}

/** The meter of a read that nothing may interrupt. */
export const unsupervisedRows: RowMeter = new SupervisedRows({ check() {}, reserve() {} })

/**
 * Ends a read of the main thread that turns out to be long, without changing its limits. One instance serves any number of reads
 * in turn, and a read of a few rows costs neither an allocation nor a reading of the clock.
 */
export class ReadMeter extends SupervisedRows {
  private readonly late: LateShortRun

  constructor(nowMs: () => number) {
    const late = new LateShortRun(nowMs)
    super(late)
    this.late = late
  }

  /** Must be called before each read. */
  restart(): this {
    this.bytes = 0
    this.late.run = null
    return this
  }
}

/** A short run that starts at its first check. */
class LateShortRun implements Supervisor {
  run: ShortRun | null = null
  private readonly nowMs: () => number

  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  check(steps: number): void {
    this.run ??= new ShortRun(this.nowMs)
    this.run.check(steps)
  }

  reserve(): void {}
}
