/** Shows a doubling as a part of the rebalancing, so that everything that waits for moves also waits for it. */
import type { DoublingStatus } from '../../../base/api/placement.ts'
import { type ClusterMetadata, memberIdsOf } from '../../../core/metadata/metadata.ts'
import type { RebalanceStatus } from '../control/ports.ts'
import { automaticDoubling, type DueDoubling, dueDoubling } from './due.ts'

export function withDoubling(moves: RebalanceStatus, metadata: ClusterMetadata | null): RebalanceStatus {
  const doubling = metadata && doublingOf(metadata)
  if (doubling === null) return moves
  if (moves.state !== 'idle') return { ...moves, doubling }
  if (doubling.waitsFor === undefined) return { ...moves, doubling, state: 'running' }
  const blockedBy = `the doubling of the shards waits for ${doubling.waitsFor}`
  return { ...moves, doubling, state: 'blocked', blockedBy, movesBlocked: 0 }
}

function doublingOf(metadata: ClusterMetadata): DoublingStatus | null {
  const { shardCount } = metadata.settings
  const due = automaticDoubling(metadata)
  if (due !== null)
    return { shardCount, targetShardCount: 2 * shardCount, phase: 'due', percent: 0, cause: due.cause }
  if (metadata.doubling === undefined) return null
  const { targetCount, phase, percent, waitsFor, cause } = metadata.doubling
  const before = phase === 'splitting' ? shardCount / 2 : shardCount
  return { shardCount: before, targetShardCount: targetCount, phase, percent, waitsFor, cause }
}

/** What an operator should request. While every node holds every shard, a small count is a valid choice for faster writes. */
export function shardCountAdvice(metadata: ClusterMetadata | null): DueDoubling | undefined {
  if (metadata === null || metadata.isShardCountAuto || metadata.doubling !== undefined) return undefined
  const isSmall = memberIdsOf(metadata.nodes).length <= metadata.settings.replicationFactor
  const due = dueDoubling(metadata, isSmall ? 0 : undefined) ?? undefined
  if (due === undefined || !metadata.fences?.fences.length) return due
  return { ...due, cause: `${due.cause}; the consumers of fence events must catch up before a doubling` }
}
