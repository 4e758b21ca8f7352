/** The methods of roundhouse.v1.Admin that preview or change the placement. */
import { type PinRole, pinRoles } from '../../api/placement.ts'
import { RoundhouseError } from '../../errors.ts'
import {
  AdminService,
  MoveShardRequest,
  MoveShardResponse,
  PlanRebalanceRequest,
  PlanRebalanceResponse,
  SetReplicationFactorRequest,
  SetReplicationFactorResponse,
  UnpinShardRequest,
  UnpinShardResponse,
} from '../../gen/roundhouse/v1/admin.ts'
import { encodeMessage } from '../../net/grpc/proto-io.ts'
import type { Preview } from '../../node/cluster/ports.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { Handlers } from './call.ts'
import { rawMethod, unaryOf } from './method.ts'

export const placementMethods = {
  planRebalance: rawMethod(AdminService.planRebalance, PlanRebalanceRequest),
  setReplicationFactor: rawMethod(AdminService.setReplicationFactor, SetReplicationFactorRequest),
  moveShard: rawMethod(AdminService.moveShard, MoveShardRequest),
  unpinShard: rawMethod(AdminService.unpinShard, UnpinShardRequest),
}

export function placementHandlers({ onUnexpected }: ProtocolOptions): Handlers<typeof placementMethods> {
  const unary = unaryOf(onUnexpected)
  return {
    planRebalance: unary<PlanRebalanceRequest>(async ({ add, remove, replicationFactor = null }, service) =>
      encodeMessage(
        PlanRebalanceResponse,
        planMessage(await service.placement.preview({ add, remove, replicationFactor })),
      ),
    ),
    setReplicationFactor: unary<SetReplicationFactorRequest>(async (request, service) => {
      const { replicationFactor: factor, allowLowering, allowUnderReplicated } = request
      await service.placement.setFactor({ factor, allowLowering, allowUnderReplicated })
      return encodeMessage(SetReplicationFactorResponse, {})
    }),
    moveShard: unary<MoveShardRequest>(async ({ shardId, role, toNodeId, fromNodeId }, service) => {
      if (shardId === undefined || toNodeId === '')
        throw new RoundhouseError('INVALID_ARGUMENT', { what: 'move', accepted: 'shard_id and to_node_id' })
      const from = fromNodeId || null
      await service.placement.move({ shard: shardId, role: roleOf(role), to: toNodeId, from })
      return encodeMessage(MoveShardResponse, {})
    }),
    unpinShard: unary<UnpinShardRequest>(async ({ shardId = null, all }, service) => {
      if (all === (shardId !== null))
        throw new RoundhouseError('INVALID_ARGUMENT', { what: 'unpin', accepted: 'either shard_id or all' })
      await service.placement.unpin(shardId)
      return encodeMessage(UnpinShardResponse, {})
    }),
  }
}

/** An empty role means `replica`. */
export function roleOf(text: string): PinRole {
  const role = pinRoles.find(each => each === (text || 'replica'))
  if (role !== undefined) return role
  throw new RoundhouseError('INVALID_ARGUMENT', { what: `role '${text}'`, accepted: pinRoles.join(' or ') })
}

export function planMessage({ moves, nodes, bytes, ...plain }: Preview): PlanRebalanceResponse {
  return {
    ...plain,
    bytes: BigInt(bytes),
    moves: moves.map(move => ({
      shardId: move.shard,
      fromNodeId: move.from ?? '',
      toNodeId: move.to ?? '',
      bytes: BigInt(move.bytes),
    })),
    nodes: nodes.map(node => ({
      ...node,
      bytesBefore: BigInt(node.bytesBefore),
      bytesAfter: BigInt(node.bytesAfter),
    })),
  }
}
