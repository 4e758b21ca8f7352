/** The calls that preview or change the placement. A change responds when it is committed, and the status shows its progress. */

import { planJson } from '../../base/api/json/plan.ts'
import { pinJson } from '../../base/api/json/status.ts'
import type { RebalancePlan } from '../../base/api/placement.ts'
import { parseNewNode, pinRoles, replicationFactorMax } from '../../base/api/placement.ts'
import { shardCountMax } from '../../base/api/slot.ts'
import { invalid } from '../../base/errors.ts'
import type { PlanRebalanceResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'
import { adminChange } from '../auth/operation.ts'
import type { AdminCalls } from './call.ts'
import { flag, integer, list, nodeId, required, shard, text } from './parameters.ts'
import { statusMessage } from './status-messages.ts'

const factor = integer(1, replicationFactorMax)
const count = integer(1, shardCountMax)
const pinsJson = (_response: unknown, _request: unknown, status: () => ClusterStatus) =>
  statusMessage(status()).pins.map(pinJson)

export const placementCalls = {
  planRebalance: {
    need: 'status',
    audit: null,
    routes: [
      {
        method: 'GET',
        path: '/rebalance/plan',
        summary: 'Returns what a change would move, as `rebalance plan -o json` does',
        parameters: {
          add: list('add', 'Comma-separated nodes to add, each as ID or ID:ZONE', parseNewNode),
          remove: list('remove', 'Comma-separated nodes to remove', String),
          replicationFactor: factor('replication_factor', 'A new replication factor'),
          shardCount: count('shard_count', 'A new shard count'),
        },
        json: planJson,
      },
    ],
    run: ({ add, remove, replicationFactor = null, shardCount }, { placement }) =>
      placement.preview({ add, remove, replicationFactor, shardCount }).then(planMessage),
  },
  setReplicationFactor: {
    need: 'admin',
    audit: ({ replicationFactor }) => `replication-factor ${replicationFactor}`,
    event: ({ replicationFactor }) => adminChange(`the replication factor was set to ${replicationFactor}`),
    routes: [
      {
        method: 'POST',
        path: '/replication-factor',
        summary: 'Changes the replication factor',
        parameters: {
          replicationFactor: required(
            factor('factor', `The new replication factor, from 1 to ${replicationFactorMax}`),
          ),
          allowLowering: flag('allow_lowering', 'true confirms that shards may lose replicas'),
          allowUnderReplicated: flag(
            'allow_under_replicated',
            'true allows a rise above the number of nodes',
          ),
          force: flag('force', 'true proceeds even if that breaks the rule on disk space or zones'),
        },
        json: (_, { replicationFactor }) => ({ replication_factor: replicationFactor }),
      },
    ],
    async run(
      { replicationFactor, allowLowering, allowUnderReplicated, force = false },
      { placement },
      { session },
    ) {
      await placement.setFactor(
        {
          factor: replicationFactor,
          allowLowering,
          allowUnderReplicated,
          isForced: force,
        },
        session,
      )
      return {}
    },
  },
  setShardCount: {
    need: 'admin',
    audit: ({ shardCount = 'auto' }) => `shard-count ${shardCount}`,
    event: ({ shardCount = 'auto' }) => adminChange(`the shard count was set to ${shardCount}`),
    routes: [
      {
        method: 'POST',
        path: '/shard-count',
        summary: 'Doubles the shards until there are this many, or lets the cluster choose the count',
        parameters: {
          shardCount: count('count', 'A power of two. The current count cancels a doubling'),
          auto: flag('auto', 'true, in place of a count, lets the cluster double its shards as it grows'),
          force: flag('force', 'true proceeds even if that breaks the rule on the order of fence events'),
        },
        json: (_, { shardCount = null, auto }) => ({ shard_count: shardCount, auto }),
      },
    ],
    async run({ shardCount, auto, force }, { placement }, { session }) {
      if (auto === (shardCount !== undefined)) throw invalid('shard count', 'either a count or auto')
      await placement.setShardCount(shardCount ?? 'auto', session, force)
      return {}
    },
  },
  moveShard: {
    need: 'admin',
    audit: ({ shardId, role, toNodeId: to, fromNodeId: from }) =>
      `move ${role || 'replica'} of shard ${shardId}${from && ` from ${from}`} to ${to}`,
    event({ shardId, role, toNodeId: to, fromNodeId: from }) {
      const what = `${role === 'leader' ? 'the leader' : 'a replica'} of shard ${shardId} was pinned to ${to}`
      const change =
        from === '' ? adminChange(what, to) : adminChange(`${what} in place of ${from}`, from, to)
      return { ...change, shard: shardId }
    },
    routes: [
      {
        method: 'POST',
        path: '/pins/:shard',
        summary: 'Moves a replica or the leader of a shard, pins it there, and returns all pins',
        parameters: {
          toNodeId: required(nodeId('to', 'The destination node')),
          fromNodeId: nodeId(
            'from',
            'The node that gives up its replica; all replicas of the shard are then pinned',
          ),
          role: text('role', 'replica (the default) or leader'),
          shardId: shard('shard'),
        },
        json: pinsJson,
      },
    ],
    async run({ shardId, role: given, toNodeId, fromNodeId }, { placement }, { session }) {
      if (shardId === undefined || toNodeId === '') throw invalid('move', 'shard_id and to_node_id')
      const role = pinRoles.find(each => each === (given || 'replica'))
      if (role === undefined) throw invalid(`role '${given}'`, pinRoles.join(' or '))
      await placement.move({ shard: shardId, role, to: toNodeId, from: fromNodeId || null }, session)
      return {}
    },
  },
  unpinShard: {
    need: 'admin',
    audit: ({ shardId, all }) => (all ? 'unpin all shards' : `unpin shard ${shardId}`),
    event: ({ shardId, all }) => ({
      ...adminChange(all ? 'all shards were unpinned' : `shard ${shardId} was unpinned`),
      shard: shardId,
    }),
    routes: [
      { method: 'DELETE', path: '/pins', summary: 'Unpins all shards', fixed: { all: true }, json: pinsJson },
      {
        method: 'DELETE',
        path: '/pins/:shard',
        summary: 'Unpins a shard, and returns the remaining pins',
        parameters: { shardId: shard('shard') },
        json: pinsJson,
      },
    ],
    async run({ shardId = null, all }, { placement }, { session }) {
      if (all === (shardId !== null)) throw invalid('unpin', 'either shard_id or all')
      await placement.unpin(shardId, session)
      return {}
    },
  },
} satisfies Partial<AdminCalls>

function planMessage({ moves, nodes, bytes, brokenRules, ...plain }: RebalancePlan): PlanRebalanceResponse {
  return {
    ...plain,
    brokenRules: [...brokenRules],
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
      doublingBytes: node.doublingBytes === undefined ? undefined : BigInt(node.doublingBytes),
    })),
  }
}
