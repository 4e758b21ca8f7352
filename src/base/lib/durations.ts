/** Latency histograms for Prometheus, keyed by operation name. They are cheap enough to update for every command. */

/** Inclusive upper bounds of the buckets. One extra bucket counts longer durations. */
export const durationBoundsMs = [
  0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000,
] as const
/** Bounds for operations that can take minutes. */
export const longDurationBoundsMs = [
  10, 50, 100, 500, 1_000, 5_000, 10_000, 30_000, 60_000, 300_000, 1_800_000,
] as const

export interface DurationCounts {
  /** The count in each bucket, not cumulative. */
  readonly buckets: Float64Array
  sumMs: number
}

export class Durations {
  /** One histogram per name. The number of distinct names must be small. */
  readonly counts = new Map<string, DurationCounts>()
  readonly boundsMs: readonly number[]

  constructor(boundsMs: readonly number[] = durationBoundsMs) {
    this.boundsMs = boundsMs
  }

  observe(name: string, ms: number): void {
    const { boundsMs } = this
    let counts = this.counts.get(name)
    if (counts === undefined) {
      counts = { buckets: new Float64Array(boundsMs.length + 1), sumMs: 0 }
      this.counts.set(name, counts)
    }
    let bucket = 0
    while (bucket < boundsMs.length && ms > boundsMs[bucket]!) bucket++
    counts.buckets[bucket]!++
    counts.sumMs += ms
  }
}
