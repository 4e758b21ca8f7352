/**
 * Decides how many of the waiting calls of a pipeline form the next batch. A node uses it for a Redis connection
 * (cluster/node/total-order), and the client for its own pipelines (client/commands/pipeline-order.ts).
 *
 * A batch that is rejected has applied nothing, so its calls run again in smaller batches, and finally alone.
 */

export interface BatchLimits {
  readonly callsMax: number
  readonly bytesMax: number
}

export interface PlannedCall {
  /** Set by `isolate`, or by the caller if it needs something that a batch cannot give. */
  mustRunAlone: boolean
}

export interface CallSize {
  readonly mayJoinBatch: boolean
  /** The estimated work, in the unit of `unitsMax`. */
  readonly units: number
  readonly bytes: number
}

/** After a rejection, the size of batches grows by this factor each time that calls have started. */
const growth = 1.25

export class BatchPlanner {
  private readonly limits: BatchLimits
  private readonly unitsMax: number
  private callsMax: number
  /** The totals of the batch that is being planned. */
  private calls = 0
  private units = 0
  private bytes = 0

  constructor(limits: BatchLimits, unitsMax: number) {
    this.limits = limits
    this.unitsMax = unitsMax
    this.callsMax = limits.callsMax
  }

  /** Returns whether the next call joins the batch. The first that does not ends it, and runs alone if the batch is empty. */
  admits({ mustRunAlone }: PlannedCall, { mayJoinBatch, units, bytes }: CallSize): boolean {
    this.calls++
    this.units += units
    this.bytes += bytes
    const fits =
      this.calls <= this.callsMax && this.units <= this.unitsMax && this.bytes <= this.limits.bytesMax
    return fits && mayJoinBatch && !mustRunAlone
  }

  /** Must be called whenever calls start, also if one runs alone. */
  noteStarted(): void {
    this.calls = this.units = this.bytes = 0
    this.callsMax = Math.min(this.limits.callsMax, this.callsMax * growth)
  }

  noteRejected(batch: readonly PlannedCall[]): void {
    this.shrinkTo(batch.length / 2)
  }

  shrinkTo(calls: number): void {
    this.callsMax = calls
  }

  /** Forgets all rejections, because their calls have ended. */
  reset(): void {
    this.callsMax = this.limits.callsMax
  }

  /** For calls that another batch would not help, such as those of one that has timed out. */
  isolate(calls: readonly PlannedCall[]): void {
    for (const call of calls) call.mustRunAlone = true
  }
}
