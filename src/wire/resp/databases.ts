/** The numbered databases on the Redis ports. */
import { isDatabase } from '../../base/api/databases.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { execute, plainCall } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import { databaseSizes, sizesIn } from '../../core/commands/server/databases.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import type { RespClient } from './client.ts'
import type { CountedKeys } from './expiry-counts.ts'
import { describe, type OwnCommand, plain } from './own-command.ts'
import { ok, RespError } from './values.ts'

export const databaseCommands: readonly OwnCommand[] = [
  plain(
    describe('move 3 1 1 1 write fast', 'generic', 'Fails, because databases are in different shards'),
    () => {
      throw new RespError(
        'ERR MOVE is not supported, because databases are in different shards: write the key in the other database, then delete it here',
      )
    },
  ),
  plain(
    describe('select 2 0 0 0 loading stale fast', 'connection', 'Selects a database from 0 to 15'),
    (client, [index]) => {
      client.database = selectable(client, index!)
      return ok
    },
  ),
  plain(
    describe('swapdb 3 0 0 0 write fast', 'server', 'Fails, because databases are in different shards'),
    () => {
      throw new RespError(
        'ERR SWAPDB is not supported, because databases are in different shards: point clients at the other database instead',
      )
    },
  ),
]

/** Returns the database that SELECT would switch to. Throws Redis's errors. */
export function selectable({ mode }: RespClient, index: Bytes): number {
  const database = parseSafeInteger(index)
  if (database === undefined) throw new RespError('ERR value is not an integer or out of range')
  if (database === 0) return 0
  if (mode === 'cluster') throw new RespError('ERR SELECT is not allowed in cluster mode')
  if (!isDatabase(database)) throw new RespError('ERR DB index is out of range')
  return database
}

/** Counts the keys of the databases 1 to 15 that are not empty and that the caller may read. */
export async function keyCountsByDatabase(service: Service, timeoutMs: number): Promise<CountedKeys[]> {
  const sizes = await execute(service, plainCall(databaseSizes.name, [], timeoutMs))
  return [...sizesIn(sizes.reply)]
    .filter(([, keys]) => keys > 0)
    .map(([database, keys]) => ({ database, keys }))
}
