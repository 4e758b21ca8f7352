/**
 * What a command needs, by its description. Writes need `write` on their keys, and `read` too if their reply reveals what was
 * stored. That is assumed of all writes that are not listed here, so a new command needs too many rights rather than too few.
 */
import type { Command } from '../../commands/command.ts'
import { keysOf } from '../../commands/shared/scatter.ts'
import { commands } from '../../commands/table.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { type Action, type Need, objectOf } from './rights.ts'

/** Writes that need no right to read: their replies say nothing of what was stored. */
const writeOnlyCommands = new Set(
  [
    'SET MSET MSETNX SETNX SETEX PSETEX APPEND SETRANGE DEL UNLINK EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST',
    'HSET HSETNX HMSET HDEL LPUSH RPUSH LPUSHX RPUSHX LINSERT LSET LTRIM LREM SADD SREM PFADD GEOADD',
    'ZADD ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX',
  ].flatMap(line => line.split(' ')),
)
/** Options with which they return what was stored. */
const optionsThatRead: Readonly<Record<string, readonly string[]>> = { SET: ['GET', 'IFEQ'], ZADD: ['INCR'] }

/** A group by its streams' ids; null: the command does not name them. `all`: it shows or ends what others do. */
export interface GroupNeed {
  readonly streams: readonly number[]
  readonly extent: 'these' | 'any' | 'all'
}

export type CommandNeeds =
  | { readonly kind: 'objects'; readonly needs: readonly Need[] }
  | { readonly kind: 'group'; readonly need: GroupNeed }
  /** The records of a partition, by its stream's id. */
  | { readonly kind: 'stream'; readonly action: Action; readonly stream: number; readonly isAppend: boolean }
  /** It runs others. */
  | { readonly kind: 'several'; readonly operations: readonly { command: string; args: readonly Bytes[] }[] }
  /** Its answer is names of keys or namespaces: those that the caller may not read are left out. */
  | { readonly kind: 'names'; readonly of: 'key' | 'geo' }

const allKeys = 'key:*'

/**
 * Of commands with one key, the first argument, that need the same whatever the others are: looked up and not worked out,
 * for most calls are such. undefined: `needsOf` knows.
 */
export function firstKeyActions(name: string, args: readonly Bytes[]): readonly Action[] | undefined {
  if (args.length === 0) return undefined
  return name === 'SET' && args.length === 2 ? writing : plain.get(name)
}

const writing: readonly Action[] = ['write']
const plain: ReadonlyMap<string, readonly Action[]> = new Map(
  [...commands.values()]
    .filter(
      ({ name, keys, operations, isInternal }) =>
        keys === 'first' &&
        operations === undefined &&
        isInternal !== true &&
        optionsThatRead[name] === undefined &&
        !/\.|^SORT/.test(name),
    )
    .map(command => [command.name, actionsOn(command)]),
)

/** What a command does with its only key, without options. */
function actionsOn({ name, access }: Command): readonly Action[] {
  if (access === 'read' || name === 'KEY.GUARD' || name === 'KEY.WATCH') return ['read']
  return writeOnlyCommands.has(name) ? writing : ['read', 'write']
}

/** null: there is no such command, which is refused with better words elsewhere. */
export function needsOf(name: string, args: readonly Bytes[]): CommandNeeds | null {
  const command = commands.get(name) ?? commands.get(name.toUpperCase())
  if (command === undefined || command.isInternal === true || args.length < command.arity.min) return null
  if (command.operations !== undefined) return { kind: 'several', operations: command.operations(args) }
  if (command.name.startsWith('GROUP.')) return { kind: 'group', need: groupNeed(command.name, args) }
  if (command.name.startsWith('STREAM.')) return streamNeed(command.name, args)
  if (command.name === 'FENCE.SET') return objects(['admin'], 'cluster')
  if (command.name === 'GEO.FENCE.CREATE') {
    const needs = [
      { action: 'write', object: objectOf('geo', args[0]!) },
      { action: 'admin', object: objectOf('stream', args[2]!) },
    ] as const
    return { kind: 'objects', needs }
  }
  if (command.name === 'GEO.LIST') return { kind: 'names', of: 'geo' }
  if (command.name.startsWith('GEO.'))
    return objects([command.access], objectOf('geo', args[0] ?? new Uint8Array()))
  if (command.name === 'SCAN' || command.name === 'KEYS') return { kind: 'names', of: 'key' }
  if (command.keys === 'none') return { kind: 'objects', needs: [] }
  if (command.keys === 'every-shard' || command.keys === 'shard-by-shard')
    return objects([command.access], allKeys)
  return { kind: 'objects', needs: keyNeeds(command, args) }
}

function objects(wanted: readonly Action[], object: string): CommandNeeds {
  return { kind: 'objects', needs: wanted.map(action => ({ action, object })) }
}

function keyNeeds(command: Command, args: readonly Bytes[]): Need[] {
  const names = keysOf(command, args).map(key => objectOf('key', key))
  const needs = (wanted: readonly Action[], those: readonly string[]) =>
    those.flatMap(object => wanted.map(action => ({ action, object })))
  const { name, access, keys, across } = command
  // They also read keys that a pattern makes of the elements.
  const looksElsewhere =
    name.startsWith('SORT') && args.slice(1).some(arg => ['BY', 'GET'].includes(wordOf(arg)))
  const elsewhere = looksElsewhere ? needs(['read'], [allKeys]) : []
  if (access === 'read' || name === 'KEY.GUARD' || name === 'KEY.WATCH')
    return [...needs(['read'], names), ...elsewhere]
  const [first, ...others] = names
  if (first === undefined) return needs(['read', 'write'], [allKeys])
  if (keys === 'stored') return [...needs(['read'], [first]), ...needs(['write'], others), ...elsewhere]
  // Their destination is the first; it counts where it is updated.
  if (across === 'stored') return [...needs(['write'], [first]), ...needs(['read'], others)]
  if (across === 'updated') return [...needs(['read', 'write'], [first]), ...needs(['read'], others)]
  if (name === 'COPY') return [...needs(['read'], [first]), ...needs(['write'], others)]
  if (keys === 'pair') return [...needs(['read', 'write'], [first]), ...needs(['write'], others)]
  const isBlind =
    writeOnlyCommands.has(name) && !args.slice(1).some(arg => optionsThatRead[name]?.includes(wordOf(arg)))
  return needs(isBlind ? ['write'] : ['read', 'write'], names)
}

/** Values are not looked through for options. */
function wordOf(arg: Bytes): string {
  return arg.length > 8 ? '' : toLatin1(arg).toUpperCase()
}

function groupNeed(name: string, args: readonly Bytes[]): GroupNeed {
  const every = (from: number, step: number) =>
    args.filter((_, i) => i >= from && (i - from) % step === 0).map(text => Number(toLatin1(text)))
  switch (name) {
    case 'GROUP.JOIN':
      return { streams: every(4, 2), extent: 'these' }
    case 'GROUP.COMMIT':
      return { streams: every(3, 3), extent: 'these' }
    case 'GROUP.RESET':
      return {
        streams: every(args[1] !== undefined && wordOf(args[1]) === 'FORCE' ? 2 : 1, 3),
        extent: 'these',
      }
    case 'GROUP.OFFSETS':
      return args.length > 1 ? { streams: every(1, 1), extent: 'these' } : { streams: [], extent: 'all' }
    case 'GROUP.LIST':
      return args.length > 0 ? { streams: every(0, 1), extent: 'these' } : { streams: [], extent: 'all' }
    // They name a member, an id that only its owner knows.
    case 'GROUP.HEARTBEAT':
    case 'GROUP.LEAVE':
      return { streams: [], extent: 'any' }
  }
  return { streams: [], extent: 'all' }
}

function streamNeed(name: string, args: readonly Bytes[]): CommandNeeds {
  const stream = Number(toLatin1(args[1] ?? new Uint8Array()))
  const of = (action: Action, isAppend = false): CommandNeeds => ({
    kind: 'stream',
    action,
    stream,
    isAppend,
  })
  if (name === 'STREAM.APPEND' || name === 'STREAM.BATCH') return of('produce', true)
  if (['STREAM.READ', 'STREAM.SEEK', 'STREAM.INFO'].includes(name)) return of('consume')
  if (['STREAM.TRIM', 'STREAM.COPY', 'STREAM.PLACE'].includes(name))
    return of('admin', name === 'STREAM.COPY')
  return objects(['admin'], 'stream:*')
}
