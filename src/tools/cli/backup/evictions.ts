import { EvictionGuard, type EvictionsOf } from '../../../backup/restore/evictions.ts'
import type { KeyTarget } from '../../../backup/restore/key-writer.ts'
import type { WriteTarget } from '../../../backup/restore/write-back.ts'
import type { Nodes } from '../core/connection.ts'

export function evictionsIn(nodes: Nodes): EvictionsOf {
  return async database => {
    const client = await (await nodes.inDatabase(database)).connected()
    const count = await client.run('DATABASE.EVICTIONS')
    return count === null ? null : Number(count)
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
