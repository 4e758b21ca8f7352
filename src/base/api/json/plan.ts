/** The JSON form of a rebalancing plan, shared by the CLI (`-o json`) and the HTTP API. */
import type { PlanRebalanceResponse } from '../../gen/roundhouse/v1/admin.ts'
import { snakeJson } from './snake.ts'

export function planJson(plan: PlanRebalanceResponse): Record<string, unknown> {
  const moves = plan.moves.map(({ shardId, fromNodeId, toNodeId, bytes }) => ({
    shardId,
    from: fromNodeId || null,
    to: toNodeId || null,
    bytes,
  }))
  return snakeJson({ ...plan, moves })
}
