/**
 * Decides which commands of a pipeline may overlap. Key commands can, because the router keeps their order on each
 * shard (node/routing/call-order.ts), but only if they reach all of their shards in one step. Every other command waits
 * for its predecessors and blocks its successors.
 *
 * Libraries send unrelated requests through one connection, and a strict order across shards would limit it to one Raft
 * round at a time.
 */
import { isBlockingRead } from '../../api/redis-streams/read-arguments.ts'
import { slotOf } from '../../api/slot.ts'
import type { Command } from '../../commands/command.ts'
import { keysOf } from '../../commands/shared/scatter.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { type ConcurrencyClass, exclusiveClass, localClass } from '../shared/pipeline.ts'
import type { RedisRequest } from './ports.ts'

const readClass: ConcurrencyClass = { group: 'keys', returnsData: true }
const writeClass: ConcurrencyClass = { group: 'keys', returnsData: false }
/** A script may need a second attempt (node/scripts/scripts.ts), which other commands must not overtake. */
const scriptClass: ConcurrencyClass = { group: 'scripts', returnsData: true, firstLimit: 64 }
/** A node delivers the messages of one publisher in order. */
const publishClass: ConcurrencyClass = { group: 'publish', returnsData: false }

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
  ...['PUBLISH', 'SPUBLISH'].map(name => [name, publishClass] as const),
  // Their cursor may have to be looked up at another node before they reach their shard.
  ...['HSCAN', 'SSCAN', 'ZSCAN'].map(name => [name, exclusiveClass] as const),
])

export function concurrencyOf(
  { name, known, args }: RedisRequest,
  transaction: { readonly isOneEntry: boolean } | null,
): ConcurrencyClass {
  if (transaction !== null) {
    if (!neverQueued.has(name)) return localClass
    if (name === 'EXEC' && transaction.isOneEntry) return readClass
  }
  const fixed = fixedClasses.get(name)
  if (fixed !== undefined) return fixed
  if (known?.isOwn === true || isBlockingRead(name, args)) return exclusiveClass
  const command = known?.command
  if (command === undefined || command.keys === 'none') return localClass
  // A script without keys finds its shard only by running.
  if (command.keys === 'script') return keysOf(command, args).length > 0 ? scriptClass : exclusiveClass
  if (!reachesShardsAtOnce(command, args)) return exclusiveClass
  return command.access === 'read' || command.takes === true || command.isReplyLong === true
    ? readClass
    : writeClass
}

function reachesShardsAtOnce(command: Command, args: readonly Bytes[]): boolean {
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
