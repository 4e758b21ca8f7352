/** Linearizable reads whose only purpose is the revision that comes with the reply. */
import { slotsOfShard, tagOfSlot } from '../../../base/api/slot.ts'
import { fromLatin1 } from '../../../base/lib/bytes.ts'
import { writeKeyCursor } from '../../../core/commands/shared/cursor.ts'
import type { Target } from '../../../core/keyspace/watch/changes.ts'
import { type Call, plainCall } from '../ports.ts'

/**
 * Waits for no transaction, because it reads a key that belongs to another shard and is never locked here. Nodes of every
 * release understand it.
 */
export function positionRead(shard: number, shardCount: number, timeoutMs: number): Call {
  const foreignKey = tagOfSlot(slotsOfShard((shard + 1) % shardCount, shardCount).from)
  return { ...plainCall('EXISTS', [fromLatin1(foreignKey)], timeoutMs), shard }
}

/** Waits for the transactions that are about to write a key of the target, which may have been acknowledged already. */
export function positionReadAfter(target: Target, shard: number, timeoutMs: number): Call {
  if (target.kind === 'key') return { ...plainCall('EXISTS', [fromLatin1(target.key)], timeoutMs), shard }
  const pattern = `${target.prefix.replace(/[\\*?[]/g, '\\$&')}*`
  const options = ['MATCH', pattern, 'COUNT', '1'].map(fromLatin1)
  return { ...plainCall('SCAN', [writeKeyCursor({ shard, after: null }), ...options], timeoutMs), shard }
}
