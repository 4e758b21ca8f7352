/** No call spans two databases, so a transaction is atomic only if all its commands and watched keys are in one. */

import { singleShardDatabases } from '../../../base/api/databases.ts'
import { databaseSizes, sizesIn } from '../../../core/commands/server/databases.ts'
import type { RespClient } from '../client.ts'
import { RespError } from '../values.ts'
import { requireAllKeys } from './keyless.ts'
import type { DataCommand } from './queued.ts'

/** Returns the database of these commands, of which there is at least one. Throws if they or the watched keys are in several. */
export function databaseOf(commands: readonly DataCommand[], watched: Iterable<number>): number {
  const first = commands[0]!.database
  const other = commands.find(({ database }) => database !== first)?.database
  const second = other ?? [...watched].find(database => database !== first)
  if (second === undefined) return first
  throw new RespError(
    `ERR a transaction cannot be atomic in both databases ${first} and ${second}, so nothing was applied: use and watch the keys of one`,
  )
}

/** Replaces FLUSHALL with FLUSHDB. Throws if another database than that of the commands has keys. */
export async function withFlushOfOne(
  client: RespClient,
  commands: readonly DataCommand[],
): Promise<readonly DataCommand[]> {
  const flush = commands.find(({ name }) => name === 'FLUSHALL')
  if (flush === undefined) return commands
  for (const database of [0, ...singleShardDatabases]) requireAllKeys(client, flush, database)
  for (const [database, size] of sizesIn(await client.dispatcher.call(client, databaseSizes, [])))
    if (size > 0 && database !== flush.database)
      throw new RespError(
        `ERR a transaction in database ${flush.database} cannot flush database ${database} atomically, so nothing was applied: call FLUSHALL outside MULTI`,
      )
  return commands.map(command => (command.name === 'FLUSHALL' ? { ...command, name: 'FLUSHDB' } : command))
}
