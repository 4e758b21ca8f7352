/** Estimates how long moves take. */
import { shareMin } from '../../../base/transfer/bulk-share.ts'
import type { Survey } from './next-sizes.ts'

/** About what a node of two cores receives without clients (docs/reference/benchmarks.md). */
const typicalBytesPerSecond = 32 * 1024 * 1024
/** The time that even empty replicas take for their configuration changes. */
const overheadSeconds = 2

/** What a node receives without and with clients. */
export function copySpeeds(bytesPerSecondMax: number) {
  return {
    bytesPerSecond: Math.min(bytesPerSecondMax, typicalBytesPerSecond),
    busyBytesPerSecond: Math.round(Math.min(bytesPerSecondMax, shareMin * typicalBytesPerSecond)),
  }
}

/** Nodes receive in parallel, each at its own pace, so the one that receives the most decides. */
export function copySeconds(
  moves: readonly { readonly to: string | null; readonly bytes: number }[],
  bytesPerSecond: number,
): number {
  const received = new Map<string, number>()
  for (const { to, bytes } of moves) if (to !== null) received.set(to, (received.get(to) ?? 0) + bytes)
  return moves.length === 0
    ? 0
    : overheadSeconds + Math.ceil(Math.max(0, ...received.values()) / bytesPerSecond)
}

/** The size of each shard's largest replica. Those that are still being filled are smaller. */
export function shardSizes({ reports }: Survey): Map<number, number> {
  const sizes = new Map<number, number>()
  for (const { shards } of reports.values())
    for (const [shard, flushedBytes, bytes = flushedBytes] of shards)
      sizes.set(shard, Math.max(sizes.get(shard) ?? 0, bytes))
  return sizes
}
