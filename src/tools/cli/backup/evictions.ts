import { EvictionGuard, type EvictionsOf } from '../../../backup/restore/evictions.ts'
import type { KeyTarget } from '../../../backup/restore/key-writer.ts'
import type { WriteTarget } from '../../../backup/restore/write-back.ts'
import { CallError } from '../../../client/core/call-error.ts'
import type { Nodes } from '../core/connection.ts'

export function evictionsIn(nodes: Nodes): EvictionsOf {
  return async database => {
    const client = await (await nodes.inDatabase(database)).connected()
    try {
      const count = await client.run('DATABASE.EVICTIONS')
      return count === null ? null : Number(count)
    } catch (error) {
      // A cluster with a node of an earlier release has never evicted.
      if (error instanceof CallError && ['UNKNOWN_COMMAND', 'LEVEL_TOO_LOW'].includes(error.code)) return 0
      throw error
    }
  }
}

export const evictionGuardOf = (nodes: Nodes) => new EvictionGuard(evictionsIn(nodes))

/** Admits each database when its first key is loaded. A line without a database goes to `database`. */
export function guardedTarget<Target extends KeyTarget & Pick<WriteTarget, 'inDatabase'>>(
  target: Target,
  guard: EvictionGuard,
  database: number,
): Target {
  // All loads wait for the same promise, which keeps their order.
  let admitted: Promise<void> | undefined
  return {
    ...target,
    async load(keys) {
      admitted ??= guard.admit(database).catch(error => {
        admitted = undefined
        throw error
      })
      await admitted
      return await target.load(keys)
    },
    inDatabase: async other => guardedTarget(await target.inDatabase!(other), guard, other || database),
  }
}
