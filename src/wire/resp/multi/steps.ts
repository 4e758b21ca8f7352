/**
 * Divides the commands of a transaction into steps, each of which is atomic. Usually there is one.
 *
 * No call spans two databases, so each database has its own step. Commands of different databases cannot affect each other's
 * replies, once FLUSHALL is replaced with a FLUSHDB for each. A command on all keys that its call cannot hold (keyless.ts) is a
 * step of its own, between the commands before and behind it.
 */

import { singleShardDatabases } from '../../../base/api/databases.ts'
import { databaseSizes, sizesIn } from '../../../core/commands/server/databases.ts'
import { keyObject } from '../../auth/rules/rights.ts'
import type { RespClient } from '../client.ts'
import { RespError } from '../values.ts'
import { inlineTest } from './keyless.ts'
import { type DataCommand, isFlush, type Keyless, mayWrite } from './queued.ts'

export type Step =
  | { readonly kind: 'call'; readonly database: number; readonly commands: readonly DataCommand[] }
  | { readonly kind: 'alone'; readonly command: Keyless }

/** A watched database comes first, so that nothing has been applied if its keys have changed. */
export function byDatabase(
  commands: readonly DataCommand[],
  watched: readonly number[],
): (Step & { readonly kind: 'call' })[] {
  const groups = new Map<number, DataCommand[]>(watched.map(database => [database, []]))
  for (const command of commands) {
    if (!groups.has(command.database)) groups.set(command.database, [])
    groups.get(command.database)!.push(command)
  }
  return [...groups]
    .filter(([, group]) => group.length > 0)
    .map(([database, group]) => ({ kind: 'call', database, commands: group }))
}

/** Like `byDatabase`, with commands on all keys. It changes the selected database. */
export async function stepsOf(
  client: RespClient,
  given: readonly DataCommand[],
  watched: readonly number[],
): Promise<Step[]> {
  const isSingle = (commands: readonly DataCommand[]) => commands.length === 1 && watched.length === 0
  if (isSingle(given)) return divided(0, given, () => false)
  const steps: Step[] = []
  for (const stretch of divided(
    0,
    await withFlushPerDatabase(client, given),
    ({ name }) => name !== 'FLUSHALL',
  )) {
    if (stretch.kind === 'alone') steps.push(stretch)
    else
      for (const { database, commands } of byDatabase(stretch.commands, watched)) {
        client.database = database
        const isInline = isSingle(commands) ? () => false : await inlineTest(client, commands)
        for (const step of divided(database, commands, isInline)) steps.push(step)
      }
  }
  return steps
}

export function divided(
  database: number,
  commands: readonly DataCommand[],
  isInline: (command: Keyless) => boolean,
): Step[] {
  const steps: Step[] = []
  let open: DataCommand[] | null = null
  for (const command of commands) {
    if (command.kind === 'keyless' && !isInline(command)) {
      steps.push({ kind: 'alone', command })
      open = null
    } else if (open !== null) open.push(command)
    else {
      open = [command]
      steps.push({ kind: 'call', database, commands: open })
    }
  }
  return steps
}

/**
 * Only the first call that writes can fail for a watched key, so another client's change before a later call would be overwritten. A flush in
 * between deletes that change anyway.
 */
export function checkWatchable(steps: readonly Step[], watched: readonly number[]): void {
  let previous: number | null = null
  for (const step of steps) {
    if (step.kind === 'alone') {
      const { name, database } = step.command
      if (name === 'FLUSHALL' || (isFlush(step.command) && database === previous)) previous = null
    } else if (
      watched.includes(step.database) &&
      step.commands.some(each => each.kind === 'keyed' && mayWrite(each))
    ) {
      if (previous !== null)
        throw new RespError(
          previous === step.database
            ? 'ERR WATCH cannot protect the writes behind this KEYS, SCAN, DBSIZE or RANDOMKEY: move it to the start or end of the transaction'
            : `ERR WATCH cannot protect writes in both databases ${previous} and ${step.database}: watch the keys of one`,
        )
      previous = step.database
    }
  }
}

/** The rules decide the FLUSHALL of a caller with fewer rights as a whole (auth/databases.ts). */
async function withFlushPerDatabase(
  client: RespClient,
  commands: readonly DataCommand[],
): Promise<readonly DataCommand[]> {
  const hasAllRights = (database: number) =>
    (['read', 'write'] as const).every(action => client.principal.allows(action, keyObject(database, '*')))
  if (!commands.some(({ name }) => name === 'FLUSHALL') || ![0, ...singleShardDatabases].every(hasAllRights))
    return commands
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
