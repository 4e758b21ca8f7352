/** What both a node and the client know about a command: what it works on, where its keys are, and the type of its result. */
import { splitRead } from './redis-streams/read-arguments.ts'

/** What a command works on. Geo objects, partitioned streams and consumer groups belong to no database, and have no revision. */
export type DataKind = 'key' | 'geo' | 'stream' | 'group'

/** A node has this as `Command.dataKind`. `name` is in uppercase. */
export function dataKindOf(name: string): DataKind {
  if (name.startsWith('GEO.')) return 'geo'
  if (name.startsWith('STREAM.')) return 'stream'
  return name.startsWith('GROUP.') ? 'group' : 'key'
}

/** Which arguments of a command are keys. That decides where the command runs. */
export type KeyPositions =
  /** It has no key and needs no state, so it runs on any node. */
  | 'none'
  | 'first'
  /** The first two. */
  | 'pair'
  | 'all'
  /** The first, the third, and so on. */
  | 'alternate'
  | 'second'
  /** All but the first. */
  | 'behind-first'
  /** The first argument is the number of keys that follow it. */
  | 'counted'
  /** The first argument is a key, and the second is the number of keys that follow it. */
  | 'destination-counted'
  /** The second argument is the number of keys that follow it. There may be none, and empty ones do not count. */
  | 'script'
  /** The first, and the destination that an option may name (`Command.destination`). */
  | 'stored'
  /** The first half of the arguments after STREAMS. The second half has an ID for each. */
  | 'streams'
  /** It has no key and runs once on each shard. */
  | 'every-shard'
  /** It has no key and runs on the shards that `Command.plan` selects. */
  | 'shard-by-shard'
  /** It has no key and runs against the cluster metadata. `Command.run` is not called. */
  | 'catalogue'

/** Returns the keys among `args`, in order. For `stored` it omits the destination, which only the command can find. */
export function keysAmong<Arg extends Uint8Array>(
  args: readonly Arg[],
  keyPositions: KeyPositions,
): readonly Arg[] {
  switch (keyPositions) {
    case 'first':
    case 'stored':
      return args.length <= 1 ? args : [args[0]!]
    case 'pair':
      return args.slice(0, 2)
    case 'all':
      return args
    case 'alternate':
      return args.filter((_, i) => i % 2 === 0)
    case 'second':
      return args.slice(1, 2)
    case 'behind-first':
      return args.slice(1)
    case 'counted':
      return args.slice(1, 1 + countIn(args[0]))
    case 'destination-counted':
      return [...args.slice(0, 1), ...args.slice(2, 2 + countIn(args[1]))]
    case 'streams': {
      const split = splitRead(args)
      return typeof split === 'string' ? [] : split.keys
    }
    case 'script':
      return args.slice(2, 2 + countIn(args[1])).filter(key => key.length > 0)
    case 'none':
    case 'every-shard':
    case 'shard-by-shard':
    case 'catalogue':
      return []
  }
}

const countDigitsMax = 16

/** Returns 0 for an invalid count, which the command itself rejects. */
function countIn(arg: Uint8Array | undefined): number {
  if (arg === undefined || arg.length > countDigitsMax) return 0
  const text = String.fromCharCode(...arg)
  return /^[1-9]\d*$/.test(text) ? Number(text) : 0
}

/** The kinds of result that a client method can have. `ReplyTypes` in client/commands/reply.ts gives each one's type. */
export type ResultKind =
  | 'value'
  | 'data'
  | 'text'
  | 'maybeText'
  | 'integer'
  | 'maybeInteger'
  | 'float'
  | 'maybeFloat'
  | 'boolean'
  | 'done'
  | 'list'
  | 'values'
  | 'maybeList'
  | 'integers'
  | 'maybeIntegers'
  | 'maybeFloats'
  | 'booleans'
  | 'record'
  | 'entries'
  | 'scored'
  | 'maybeScored'
  | 'maybeRanked'
  | 'popped'
  | 'poppedScored'
  | 'versioned'
  | 'positions'
  | 'locations'
  | 'matches'
  | 'script'
  | 'streamEntries'
  | 'streamReads'
  | 'streamInfo'
  | 'streamGroups'
  | 'streamConsumers'
  | 'pendingSummary'
  | 'pendingEntries'
  | 'claimedEntries'
