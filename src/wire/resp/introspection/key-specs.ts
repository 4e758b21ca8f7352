/** Key specifications, from which Redis 7 clients find the keys of a call and learn what happens to them. */
import type { Command } from '../../../core/commands/command.ts'
import type { RedisCommandInfo } from '../../../core/commands/redis/facts.ts'
import { byName } from './by-name.ts'

export interface KeySpec {
  readonly flags: readonly string[]
  /** Where the search for keys starts. The name of the command is at index 0. */
  readonly beginSearch:
    | { readonly type: 'index'; readonly index: number }
    | { readonly type: 'keyword'; readonly keyword: string; readonly startfrom: number }
    | { readonly type: 'unknown' }
  /** Positions are relative to that start. */
  readonly findKeys:
    | { readonly type: 'range'; readonly lastkey: number; readonly keystep: number; readonly limit: number }
    | { readonly type: 'keynum'; readonly keynumidx: 0; readonly firstkey: 1; readonly keystep: 1 }
    | { readonly type: 'unknown' }
}

type Location = Omit<KeySpec, 'flags'>

/** `RedisFacts.keyFlags` for subcommands and the protocol's own commands, which have no definition in the command table. */
const ownFlags = byName({
  RO: 'watch memory|usage object|encoding object|freq object|idletime object|refcount',
  'RW insert': 'xgroup|create xgroup|createconsumer',
  'RW delete': 'xgroup|delconsumer xgroup|destroy',
  'RW access delete': 'blpop brpop bzpopmax bzpopmin blmpop bzmpop',
  'RW access delete,RW insert': 'blmove brpoplpush',
  'RW access update': 'move',
  not_key: 'spublish ssubscribe sunsubscribe',
})

const range = (lastkey: number, keystep = 1, limit = 0) =>
  ({ type: 'range', lastkey, keystep, limit }) as const

/** `lastIndex` counts from the end if it is negative. */
const at = (index: number, lastIndex = index, step = 1): Location => ({
  beginSearch: { type: 'index', index },
  findKeys: range(lastIndex < 0 ? lastIndex : lastIndex - index, step),
})

/** The argument at `index` is the number of keys that follow it. */
const counted = (index: number): Location => ({
  beginSearch: { type: 'index', index },
  findKeys: { type: 'keynum', keynumidx: 0, firstkey: 1, keystep: 1 },
})

const after = (keyword: string, startfrom: number, findKeys = range(0)): Location => ({
  beginSearch: { type: 'keyword', keyword, startfrom },
  findKeys,
})

/** A client must call COMMAND GETKEYS. */
const unknown: Location = { beginSearch: { type: 'unknown' }, findKeys: { type: 'unknown' } }

/** `command` is undefined if the protocol implements the command itself. */
export function keySpecsOf(info: RedisCommandInfo, command: Command | undefined): KeySpec[] {
  const flags = (command?.redis?.keyFlags ?? ownFlags.get(info.name) ?? derivedFlags(info, command)).split(
    ',',
  )
  const locations = locationsOf(info, command, flags.length > 1)
  return locations.map((location, i) => ({ flags: (flags[i] ?? flags.at(-1)!).split(' '), ...location }))
}

function derivedFlags({ flags }: RedisCommandInfo, command: Command | undefined): string {
  if (flags.includes('readonly')) return 'RO access'
  if (command === undefined) return 'RW update'
  const { keys, across, frees, takes, rights } = command
  if (keys === 'stored') return 'RO access,OW update'
  if (across === 'stored') return 'OW update,RO access'
  if (across === 'updated') return 'RW access insert,RO access'
  if (keys === 'pair') return 'RW access delete,RW insert'
  if (frees === true) return takes === true ? 'RW access delete' : 'RW delete'
  // A write declares rights if its reply reveals no stored data. Those of a script cover the commands that it calls.
  return rights === undefined || keys === 'script' ? 'RW access update' : 'RW update'
}

/** With `isFirstSpecial`, the first key has a specification of its own. */
function locationsOf(
  info: RedisCommandInfo,
  command: Command | undefined,
  isFirstSpecial: boolean,
): Location[] {
  const { name, arity, flags, firstKey, lastKey, keyStep } = info
  if (name === 'sort_ro') return [at(1), unknown]
  switch (command?.keys) {
    case 'counted':
      return [counted(1)]
    case 'destination-counted':
      return [at(1), counted(2)]
    case 'streams':
      // The shortest call ends with STREAMS, a key and an ID. The keys are the first half of the rest.
      return [after('STREAMS', -arity - 3, range(-1, 1, 2))]
    case 'stored':
      if (name === 'sort') return [at(1), unknown, unknown]
      return [at(1), after('STORE', -arity), after('STOREDIST', -arity)]
  }
  // Scripts and blocking pops have one argument before their count.
  if (flags.includes('movablekeys')) return [counted(2)]
  if (firstKey === 0) return []
  return isFirstSpecial ? [at(firstKey), at(firstKey + 1, lastKey)] : [at(firstKey, lastKey, keyStep)]
}
