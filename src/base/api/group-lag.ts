/** A partition's retained offsets. They are null while its shard is unavailable. */
interface OffsetRange {
  readonly start: number | null
  readonly end: number | null
}

/**
 * A consumer group's lag in one partition: the distance from its committed offset to the end. A group that has committed
 * nothing, or an offset that retention has passed, resumes at the start. Returns null if the range is unknown.
 */
export function partitionLag({ start, end }: OffsetRange, committed: number | null): number | null {
  return end === null ? null : Math.max(0, end - Math.max(start ?? 0, committed ?? 0))
}

/** The lag over all partitions whose range is known. */
export function totalLag(lags: readonly (number | null)[]): number {
  return lags.reduce<number>((sum, lag) => sum + (lag ?? 0), 0)
}
