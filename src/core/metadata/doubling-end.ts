/** How a doubling ends. */
import { amount } from '../../base/lib/plural.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { appendEvent } from './event-log/append.ts'
import type { ClusterRow } from './metadata.ts'
import { childrenKey } from './rows.ts'

/** A later doubling assigns other IDs, so it never meets what a canceled one has left on a node. */
export function ended(keyspace: Keyspace, { doubling: _, ...cluster }: ClusterRow): ClusterRow {
  keyspace.deleteKey(childrenKey)
  return cluster
}

/** From now on, the count changes only on request. A doubling that has not changed it yet is canceled. */
export function withFixedCount(
  keyspace: Keyspace,
  { isShardCountAuto: _, ...cluster }: ClusterRow,
  cause: string,
): ClusterRow {
  if (cluster.doubling === undefined || cluster.doubling.phase === 'splitting') return cluster
  const message = `the doubling of ${amount(cluster.settings.shardCount, 'shard')} was canceled`
  appendEvent(keyspace, { kind: 'doubling_canceled', message, cause })
  return ended(keyspace, cluster)
}
