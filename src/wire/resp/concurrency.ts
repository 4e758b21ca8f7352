/**
 * Decides which commands of a pipeline may overlap. Those that take their position as they start can, because the node keeps that
 * order: across shards (node/total-order), or only in each shard (node/routing/call-order.ts). Every other command waits for its
 * predecessors and blocks its successors.
 */

import { isBlockingRead } from '../../base/api/redis-streams/read-arguments.ts'
import { slotOf } from '../../base/api/slot.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { needsPauses } from '../../cluster/node/routing/packed-writes.ts'
import type { ScriptMode } from '../../cluster/node/scripts/ports.ts'
import { type Command, returnsStoredData } from '../../core/commands/command.ts'
import { usesDatabase } from '../../core/commands/shared/databases.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import { isScan } from '../../core/commands/shared/numeric-cursors.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { type ConcurrencyClass, exclusiveClass, exclusiveWorkClass, localClass } from '../shared/pipeline.ts'
import type { RespClient } from './client.ts'
import { withKnownPosition } from './cursors.ts'
import { type RedisRequest, scriptsAcrossGroup } from './ports.ts'

const readClass: ConcurrencyClass = { group: 'keys', returnsData: true }
const writeClass: ConcurrencyClass = { group: 'keys', returnsData: false }
/** The group of the scripts that could still use a key of another shard, where a later command would overtake them. */
const scripts = 'scripts'
const script = { returnsData: true }
const scriptClasses: Readonly<Record<ScriptMode, ConcurrencyClass>> = {
  'one-shard': { group: 'keys', otherGroup: scripts, ...script },
  'one-shard-so-far': { group: scripts, ...script },
  across: { group: scriptsAcrossGroup, ...script },
  alone: exclusiveWorkClass,
}

/** Inside MULTI these run at once instead of being queued. */
export const neverQueued: ReadonlySet<string> = new Set([
  'MULTI',
  'EXEC',
  'DISCARD',
  'WATCH',
  'QUIT',
  'RESET',
])

const fixedClasses: ReadonlyMap<string, ConcurrencyClass> = new Map([
  ...['MULTI', 'DISCARD', 'UNWATCH'].map(name => [name, localClass] as const),
  // A message waits for earlier calls by itself (node/routing/publish-ticket.ts).
  ...['PUBLISH', 'SPUBLISH'].map(name => [name, writeClass] as const),
])

/** The plans of other commands, such as KEYS, return to a shard, and would then see the commands behind them. */
const oneStepPerShard: ReadonlySet<string> = new Set(['SCAN', 'RANDOMKEY'])

export function concurrencyOf({ name, known, args }: RedisRequest, client: RespClient): ConcurrencyClass {
  const { transaction, database } = client
  if (transaction !== null) {
    if (!neverQueued.has(name)) return localClass
    if (name === 'EXEC' && !transaction.isOneEntry) return exclusiveWorkClass
    if (name === 'EXEC') return transaction.hasScripts ? scriptClasses['one-shard'] : readClass
  }
  const mayWait = known?.isOwn === true || isBlockingRead(name, args)
  if (needsPauses(args)) return mayWait ? exclusiveClass : exclusiveWorkClass
  const fixed = fixedClasses.get(name)
  if (fixed !== undefined) return fixed
  // StackExchange.Redis selects its database again after every transaction.
  if (name === 'SELECT' && args.length === 1 && parseSafeInteger(args[0]!) === database) return localClass
  if (mayWait) return exclusiveClass
  const command = known?.command
  if (command === undefined || command.keys === 'none') return localClass
  if (command.keys === 'script') return scriptClassOf(command, args, client)
  if (!reachesShardsAtOnce(command, args, database)) return exclusiveWorkClass
  if (isScan(name) && withKnownPosition(client, name, args) === null) return exclusiveWorkClass
  return command.access === 'read' || returnsStoredData(command) ? readClass : writeClass
}

function scriptClassOf(
  command: Command,
  args: readonly Bytes[],
  { database, dispatcher, isOrderTotal }: RespClient,
): ConcurrencyClass {
  if (database !== 0) return scriptClasses['one-shard']
  // A script without keys finds its shard only by running.
  if (keysOf(command, args).length === 0) return exclusiveWorkClass
  return scriptClasses[isOrderTotal ? 'one-shard' : dispatcher.options.node.scripts.modeOf(command, args)]
}

function reachesShardsAtOnce(command: Command, args: readonly Bytes[], database: number): boolean {
  if (database !== 0 && usesDatabase(command))
    return command.plan === undefined || oneStepPerShard.has(command.name)
  if (command.plan !== undefined || command.keys === 'catalogue' || command.keys === 'every-shard')
    return false
  if (command.across === undefined) return true
  try {
    return new Set(keysOf(command, args).map(key => slotOf(key))).size === 1
  } catch {
    // The command is malformed, which it reports when it runs.
    return false
  }
}
