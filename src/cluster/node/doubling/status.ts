/** Shows a doubling as a part of the rebalancing, so that everything that waits for moves also waits for it. */
import type { DoublingStatus } from '../../../base/api/placement.ts'
import { reorderedFence, reorderText } from '../../../core/metadata/fence-ranges.ts'
import { type ClusterMetadata, memberIdsOf } from '../../../core/metadata/metadata.ts'
import type { RebalanceStatus } from '../control/ports.ts'
import { automaticDoubling, type DueDoubling, dueDoubling } from './due.ts'

/** A healthy doubling also waits at times, such as for its children to start or for a move to end, but never this long. */
const usualWaitMs = 5_000

/** Distinguishes a wait that blocks a doubling from one that is a normal step. */
export class DoublingWait {
  private current: { readonly step: string; readonly sinceMs: number } | null = null
  private checkedMs = 0

  /** Called once per heartbeat. */
  check(metadata: ClusterMetadata, isMoving: boolean, nowMs: number): void {
    const { doubling } = metadata
    this.checkedMs = nowMs
    // A hold that fails is part of the wait for a pause.
    if (doubling?.phase === 'holding') return
    const step = stepOf(metadata, isMoving)
    if (doubling?.waitsFor === undefined) this.current = null
    else if (this.current?.step !== step) this.current = { step, sinceMs: nowMs }
  }

  isLasting(metadata: ClusterMetadata | null, isMoving: boolean): boolean {
    const { current } = this
    if (metadata === null || current?.step !== stepOf(metadata, isMoving)) return false
    return this.checkedMs - current.sinceMs >= usualWaitMs
  }
}

/** The recorded reason can outlast the moves that it names, so the wait is timed again whenever moves start or end. */
const stepOf = ({ doublings, doubling }: ClusterMetadata, isMoving: boolean) =>
  `${doublings} ${doubling?.phase} ${isMoving}`

export function withDoubling(
  moves: RebalanceStatus,
  metadata: ClusterMetadata | null,
  isWaitLasting = true,
): RebalanceStatus {
  const recorded = metadata && doublingOf(metadata)
  if (recorded === null) return moves
  const doubling = isWaitLasting ? recorded : { ...recorded, waitsFor: undefined }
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
  if (metadata === null || doublingOf(metadata) !== null) return undefined
  const isSmall = memberIdsOf(metadata.nodes).length <= metadata.settings.replicationFactor
  const due = dueDoubling(metadata, isSmall ? 0 : undefined) ?? undefined
  const fence = due && reorderedFence(metadata.fences?.fences, metadata.settings.shardCount, due.shardCount)
  return fence ? { ...due, cause: `${due.cause}, but with more shards, ${reorderText(fence)}` } : due
}
