/**
 * Assigns each instant of a call to exactly one cause, so that the parts add up to its duration. Spans overlap: a call waits for
 * several shards at once, and a leader reports what happened during a round trip. `rankOf` decides between them.
 */
import { type Cause, causes, type Span, spanOf } from '../../shard/loop/delays.ts'

export interface Timeline {
  readonly fromMs: number
  readonly toMs: number
  /** The call's own spans. */
  readonly own: readonly Span[]
  /** What held up its shards and its node meanwhile. */
  readonly shared: readonly Span[]
}

export interface Segment extends Pick<Span, 'cause' | 'shard' | 'node'> {
  us: number
}

/** The lowest rank wins. */
function rankOf({ cause, shard, node }: Span, isOwn: boolean): number {
  const isReported = node !== null && cause !== 'network'
  if (isOwn) return isReported || cause === 'share' ? 0 : cause === 'execution' ? 2 : 4
  // An entry that is held back has not started to execute.
  if (node === null && (cause === 'checkpoint' || cause === 'cold_read')) return 1
  // A node that does not run cannot notice that a wait has ended.
  if (cause === 'busy_node' && shard === null) return 3
  // Both are also symptoms of the other causes.
  return cause === 'network' || cause === 'throttle' ? 6 : 5
}

/** Returns the segments in order. Time without a span was spent in a queue, or in steps that were each too short for one. */
export function segmentsOf({ fromMs, toMs, own, shared }: Timeline): Segment[] {
  const ranked = [
    ...own.map(span => ({ span, rank: rankOf(span, true) })),
    ...shared.map(span => ({ span, rank: rankOf(span, false) })),
  ]
  // Of parallel waits, the one that ended last has held up the call.
  ranked.sort((a, b) => a.rank - b.rank || Math.min(b.span.toMs, toMs) - Math.min(a.span.toMs, toMs))
  const ends = [toMs]
  for (const { span } of ranked)
    for (const ms of [span.fromMs, span.toMs]) if (ms > fromMs && ms < toMs) ends.push(ms)
  const segments: Segment[] = []
  let atMs = fromMs
  let atUs = 0
  for (const endMs of ends.sort((a, b) => a - b)) {
    const found = ranked.find(({ span }) => span.fromMs <= atMs && span.toMs >= endMs)?.span
    const { cause = 'earlier_calls', shard = null, node = null } = found ?? {}
    // Rounding the boundaries instead of the lengths keeps the sum exact.
    const us = durationUsOf(fromMs, endMs) - atUs
    const last = segments.at(-1)
    if (last?.cause === cause && last.shard === shard && last.node === node) last.us += us
    else if (us > 0) segments.push({ cause, shard, node, us })
    atMs = endMs
    atUs += us
  }
  return segments
}

export const durationUsOf = (fromMs: number, toMs: number) => Math.round((toMs - fromMs) * 1_000)

/**
 * A leader's account of a forwarded call, in order: pairs of a cause's index and microseconds. While `top` runs, the call's cost
 * follows as an unpaired number.
 */
export function reportOf(timeline: Timeline): number[] {
  return segmentsOf(timeline).flatMap(({ cause, us }) => [causes.indexOf(cause), us])
}

export const hasSpans = (report: readonly number[] | undefined): boolean =>
  report !== undefined && report.length > 1

export const costInReport = (report: readonly number[] | undefined): number =>
  report !== undefined && report.length % 2 === 1 ? report.at(-1)! : 0

/** Places a report in the middle of its round trip. It has only durations, so the clocks of the nodes need not agree. */
export function spansOfReport(report: readonly number[], { shard, node, fromMs, toMs }: Span): Span[] {
  const totalMs = report.reduce((sum, each, i) => sum + (i % 2) * each, 0) / 1_000
  const spans: Span[] = []
  let atMs = fromMs + Math.max(0, toMs - fromMs - totalMs) / 2
  for (let i = 0; i + 1 < report.length; i += 2) {
    // A later release may know more causes.
    const cause: Cause = causes[report[i]!] ?? 'earlier_calls'
    const span = spanOf(cause, shard, atMs, atMs + report[i + 1]! / 1_000, node)
    spans.push(span)
    atMs = span.toMs
  }
  return spans
}
