import { amount } from '../../lib/plural.ts'
import type { DoublingStatus } from '../placement.ts'

/** `doubling 8 shards to 16, 40% copied`, for the CLI and the web UI. */
export function doublingText({
  shardCount,
  targetShardCount,
  phase,
  percent,
  waitsFor,
}: DoublingStatus): string {
  const target = targetShardCount > 2 * shardCount ? ` on the way to ${targetShardCount}` : ''
  return [
    `doubling ${amount(shardCount, 'shard')} to ${2 * shardCount}${target}`,
    phase === 'due' || phase === 'preparing' ? `${percent}% copied` : 'switching',
    ...(waitsFor === undefined ? [] : [`waiting for ${waitsFor}`]),
  ].join(', ')
}
