/** What both halves of the queues suite need to know about Roundhouse and Redis. */
import { shardOfDatabase } from '../../../../src/base/api/databases.ts'
import { shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import type { OwnCluster, OwnNode } from '../../../../src/tools/bench/own-cluster.ts'
import { RealRedis } from '../../../core/commands/redis/real-redis.ts'

/** Returns the leader of the shard that holds a queue's waiting jobs. */
export async function leaderOfQueue(cluster: OwnCluster, db: number, queue: string): Promise<OwnNode> {
  const { shards } = await cluster.status()
  const shard =
    db === 0
      ? shardOfSlot(slotOf(Buffer.from(`bull:${queue}:wait`)), shards.length)
      : shardOfDatabase(db, shardingOf({ shardCount: shards.length }))
  return cluster.node(shards.find(({ shardId }) => shardId === shard)!.leader)
}

/** Starts a Redis that syncs every write before it replies. */
export async function durableRedis(...flags: readonly string[]): Promise<RealRedis> {
  const redis = await RealRedis.start('--appendonly', 'yes', '--appendfsync', 'always', ...flags)
  if (redis === null) throw new Error('redis-server is not in PATH')
  return redis
}
