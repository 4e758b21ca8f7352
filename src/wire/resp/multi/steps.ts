/**
 * Groups the commands of a transaction into steps, each of which is atomic. No call spans two databases, so each database has its
 * own step. Commands of different databases cannot affect each other's replies, once FLUSHALL is replaced with a FLUSHDB for each.
 */

import { singleShardDatabases } from '../../../base/api/databases.ts'
import { databaseSizes, sizesIn } from '../../../core/commands/server/databases.ts'
import type { RespClient } from '../client.ts'
import { RespError } from '../values.ts'
import { checkKeyless, requireAllKeys } from './keyless.ts'
import { type DataCommand, mayWrite } from './queued.ts'

export interface Step {
  readonly database: number
  readonly commands: readonly DataCommand[]
  /** Whether it is one command on all keys, with no watched key to guard. It then runs as it does outside MULTI. */
  readonly isPlain: boolean
}

/** A watched database comes first, so that nothing has been applied if its keys have changed. */
export function byDatabase(commands: readonly DataCommand[], watched: readonly number[]): Step[] {
  const groups = new Map<number, DataCommand[]>(watched.map(database => [database, []]))
  for (const command of commands) {
    if (!groups.has(command.database)) groups.set(command.database, [])
    groups.get(command.database)!.push(command)
  }
  const steps = [...groups]
    .filter(([, group]) => group.length > 0)
    .map(([database, group]) => ({
      database,
      commands: group,
      isPlain: group.length === 1 && group[0]!.kind === 'keyless' && !watched.includes(database),
    }))
  checkWatchable(steps, watched)
  return steps
}

/** Like `byDatabase`, with commands on all keys. Throws if a step cannot hold one. It changes the selected database. */
export async function stepsOf(
  client: RespClient,
  given: readonly DataCommand[],
  watched: readonly number[],
): Promise<Step[]> {
  const isSingle = given.length === 1 && watched.length === 0
  const steps = byDatabase(isSingle ? given : await withFlushPerDatabase(client, given), watched)
  for (const { database, commands, isPlain } of steps) {
    client.database = database
    if (!isPlain) await checkKeyless(client, commands)
  }
  return steps
}

/** Only the first step that writes can fail for a watched key, so another client's change before a later step would be overwritten. */
function checkWatchable(steps: readonly Step[], watched: readonly number[]): void {
  const [first, second] = steps.filter(
    ({ database, commands }) =>
      watched.includes(database) && commands.some(each => each.kind === 'keyed' && mayWrite(each)),
  )
  if (second !== undefined)
    throw new RespError(
      `ERR WATCH cannot protect writes in both databases ${first!.database} and ${second.database}: watch the keys of one`,
    )
}

async function withFlushPerDatabase(
  client: RespClient,
  commands: readonly DataCommand[],
): Promise<readonly DataCommand[]> {
  const flush = commands.find(({ name }) => name === 'FLUSHALL')
  if (flush === undefined) return commands
  for (const database of [0, ...singleShardDatabases]) requireAllKeys(client, flush, database)
  const sizes = sizesIn(await client.dispatcher.call(client, databaseSizes, []))
  const filled = [...sizes].filter(([, size]) => size > 0).map(([database]) => database)
  // The transaction's own databases come first, so that the others keep their keys if it is rejected.
  const databases = [...new Set([...commands.map(({ database }) => database), 0, ...filled])]
  return commands.flatMap(command =>
    command.name === 'FLUSHALL'
      ? databases.map(database => ({ ...command, name: 'FLUSHDB', database }))
      : command,
  )
}
