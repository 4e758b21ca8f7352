/**
 * The operations that cover every database. The caller needs rights only for the databases that are in use. A policy that names only
 * database 0 therefore keeps working until another database is written, and never gives access to that other database.
 */

import { shardOfDatabase, singleShardDatabases } from '../../base/api/databases.ts'
import { type Call, type CallResult, execute, plainCall } from '../../cluster/node/ports.ts'
import { stoppedEarly } from '../../cluster/node/routing/call-outcome.ts'
import type { Service } from '../../cluster/node/service.ts'
import { databaseSizes, sizesIn } from '../../core/commands/server/databases.ts'
import { keyObject, type Rights } from './rules/rights.ts'

const timeoutMs = 10_000

/**
 * Returns the databases in a shard that were ever written. Returns an empty list if the caller may read every database that the shard can
 * hold.
 */
export async function usedDatabasesOf(service: Service, shard: number, rights: Rights): Promise<number[]> {
  const sharding = service.sharding()
  const isHidden = (database: number) =>
    shardOfDatabase(database, sharding) === shard && !rights.may('read', keyObject(database, '*'))
  return singleShardDatabases.some(isHidden) ? [...(await sizesOf(service, shard)).keys()] : []
}

/**
 * Runs FLUSHALL for a caller that may write all of database 0. If the caller may not flush another database that has keys, nothing is
 * deleted.
 */
export async function flushPermitted(
  service: Service,
  call: Call,
  rights: Rights,
  deny: (action: string, object: string) => never,
): Promise<CallResult> {
  const mayFlush = (database: number) => rights.may('write', keyObject(database, '*'))
  if (singleShardDatabases.every(mayFlush)) return execute(service, call)
  const filled = [...(await sizesOf(service, null))]
    .filter(([, keys]) => keys > 0)
    .map(([database]) => database)
  for (const database of filled) if (!mayFlush(database)) deny('write', keyObject(database, '*'))
  try {
    // With one FLUSHDB per database, a forbidden database stays untouched even if it received keys after the check.
    for (const database of filled) await execute(service, { ...call, command: 'FLUSHDB', database })
    return await execute(service, { ...call, command: 'FLUSHDB', database: 0 })
  } catch (error) {
    throw stoppedEarly('FLUSHALL', error)
  }
}

async function sizesOf(service: Service, shard: number | null): Promise<Map<number, number>> {
  return sizesIn((await execute(service, { ...plainCall(databaseSizes.name, [], timeoutMs), shard })).reply)
}
