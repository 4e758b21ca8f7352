/** The per-second metrics of all nodes. Rows of the same second are added, and latencies are computed from the sum. */
import type { SecondRow } from '../../../base/api/json/cluster-view.ts'
import { durationBoundsMs } from '../../../base/lib/durations.ts'

const secondsMax = 300
/** A row holds reads, writes and failures, followed by the latency histogram. */
const bucketsAt = 3

export class Seconds {
  /** Rows by node and second. */
  private readonly nodes = new Map<string, Map<number, readonly number[]>>()

  /** `second` is the time of the last row. */
  add(node: string, second: number, rows: readonly (readonly number[])[]): void {
    const own = this.nodes.get(node) ?? new Map<number, readonly number[]>()
    this.nodes.set(node, own)
    rows.forEach((row, i) => {
      own.set(second - rows.length + 1 + i, row)
    })
    for (const old of own.keys()) {
      if (old > second - secondsMax) break
      own.delete(old)
    }
  }

  /** Discards the rows of all other nodes. */
  keep(nodes: ReadonlySet<string>): void {
    for (const node of this.nodes.keys()) if (!nodes.has(node)) this.nodes.delete(node)
  }

  /** The last second that a node has reported, or 0. */
  lastOf(node: string): number {
    return Math.max(0, ...[...(this.nodes.get(node)?.keys() ?? [])].slice(-1))
  }

  /** The `count` seconds up to `last`, oldest first. Seconds without reports are omitted. */
  rows(last: number, count: number): SecondRow[] {
    const found: SecondRow[] = []
    for (let second = last - count + 1; second <= last; second++) {
      const sum: number[] = []
      for (const own of this.nodes.values())
        own.get(second)?.forEach((value, i) => {
          sum[i] = (sum[i] ?? 0) + value
        })
      const [reads, writes, failures] = sum
      if (reads === undefined || writes === undefined || failures === undefined) continue
      const buckets = sum.slice(bucketsAt)
      found.push([second, reads, writes, failures, quantile(buckets, 0.5), quantile(buckets, 0.99)])
    }
    return found
  }
}

/** A quantile in ms with three digits, interpolated linearly within its bucket. Null for an empty histogram. */
export function quantile(buckets: readonly number[], share: number): number | null {
  const total = buckets.reduce((sum, each) => sum + each, 0)
  if (total === 0) return null
  let before = 0
  for (const [i, count] of buckets.entries()) {
    if (before + count >= share * total && count > 0) {
      const from = durationBoundsMs[i - 1] ?? 0
      const to = durationBoundsMs[i] ?? from
      return Number((from + ((to - from) * (share * total - before)) / count).toPrecision(3))
    }
    before += count
  }
  return durationBoundsMs.at(-1)!
}
