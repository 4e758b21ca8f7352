import {
  type DataKind,
  dataKindOf,
  type KeyPositions,
  type ResultKind,
} from '../../base/api/command-facts.ts'
import type { Sharding } from '../../base/api/slot.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import type { Random } from '../../base/lib/prng.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { RowMeter } from '../keyspace/rows/overlay.ts'
import type { EventRule } from './redis/events.ts'
import type { RedisValue, ReplyShape } from './redis/value.ts'
import type { Rights } from './rights.ts'
import type { Budget } from './scripts/engine.ts'
import type { SubscriberCounts } from './scripts/receivers.ts'

/**
 * A command is metadata plus functions. The help, the CLI, the client and every protocol know a command only through
 * this definition. After adding or changing one, run `npm run generate` and `npm run docs`.
 */
export interface Command {
  /** In uppercase. */
  readonly name: string
  /** What the command works on. It follows from the name. */
  readonly dataKind: DataKind
  /** One sentence without a period, for the help, the docs and the client's method. */
  readonly summary: string
  /** The arguments in the notation of the Redis documentation: `key value [EX seconds | …] [NX | XX]`. */
  readonly usage: string
  /** The number of arguments, including the key. */
  readonly arity: { readonly min: number; readonly max: number }
  /**
   * Which arguments are keys. `gather`, `across` or transactions/spanning.ts defines how the command runs if they are in
   * several shards.
   */
  readonly keys: KeyPositions
  /** For `keys: 'stored'`: returns the destination key, if an option names one. */
  readonly destination?: (args: readonly Bytes[]) => Bytes | undefined
  readonly access: 'read' | 'write'
  /** The rights that a caller needs. If absent, `auth/rules/needs.ts` derives them from `access`, `keys` and `across`. */
  readonly rights?: Rights | ((args: readonly Bytes[]) => Rights)
  /**
   * The result of the client's generated method (test/generate). It is needed where the shape of the Redis reply does not
   * imply it. `count` is the result if the optional count is given, and an uppercase key is an option that gets a method
   * of its own, such as `sortStore`. `custom` marks a method that is written by hand in client/commands/table.ts.
   */
  readonly returns?: ResultKind | 'custom' | ({ readonly default: ResultKind } & Record<string, ResultKind>)
  /** The keyspace notifications of a write. `write()` defaults it to the command's name in lowercase. */
  readonly events?: EventRule
  /** The command's Redis metadata and reply shape. Absent if Redis has no such command. */
  readonly redis?: RedisFacts
  /** The feature level that introduced the command, or the options among its arguments (machine/release.ts). The default is 1. */
  readonly since?: number | ByArguments<number>
  /**
   * True for writes that only remove rows, and `later` for those that lead to a removal but may take some space first. Both are
   * still accepted when disks are nearly full (shard/loop/full-disk.ts). A step of a transaction decides by the commands that it carries.
   */
  readonly frees?: true | 'later' | ByArguments<boolean>
  /** True for a write that deletes data in bulk. Its result has `stampMs`, for the event log (auth/attributed-service.ts). */
  readonly destroys?: true
  /**
   * True if the reply contains data that the command removed. The session stores such a reply in full, so that a retry
   * can return it. A step of a transaction decides by the commands that it carries.
   */
  readonly takes?: true | ByArguments<boolean>
  /** True for a write that returns data it does not remove. The reply may be longer than a session stores. */
  readonly isReplyLong?: true
  /** Whether this write uses only its declared keys and returns a plain success, whatever they hold. */
  readonly isBlind?: (args: readonly Bytes[]) => boolean
  /** True for a write that may be sent again without a session, because a duplicate does no harm. */
  readonly isIdempotent?: true
  /** True if the command may access keys that it does not declare. It may then meet any lock in its shard. */
  readonly touchesAnyKey?: true
  /** The lock that the command takes instead of those of its keys. Such a command can be in a transaction across shards. */
  readonly lockOf?: (args: readonly Bytes[]) => string
  /**
   * The work beyond what the arguments list (shared/work.ts). It is `unbounded` if it grows with the stored data: one node then runs
   * the command, off the main thread if it is long. A number estimates the elements that a write visits. The function must not throw.
   */
  readonly work?: 'unbounded' | ByArguments<number | 'unbounded'>
  /**
   * How replicas pause within a write (shared/element-slices.ts). A write that is equivalent to one call per element describes its list of
   * elements. A write that finds its elements in the data provides a variant of `run` that pauses after each slice.
   */
  readonly slices?: ElementList | PausableRun
  /** For a command that draws from the collection at its first key: `run` in increments. See `drawing`. */
  readonly draws?: PausableRun
  /**
   * Set if an argument holds many values. The value limit then applies to each of them, not to the argument. Stored `elements` may
   * also exceed the limit of an entry, like the HSET that wrote them.
   */
  readonly bundles?: 'values' | 'elements'
  /** True for commands that only the cluster proposes. Clients cannot call them. */
  readonly isInternal?: boolean
  /** With `isInternal`: a node builds the command for a client and routes it like any call. */
  readonly isRouted?: boolean
  /**
   * False if the reply depends on the node or on the time. Such a command cannot share an entry with other operations,
   * and such a read cannot be in an entry at all.
   */
  readonly mayBeAtomic?: false
  /** Whether a read on one shard uses state that is only in the leader's memory, so that no follower may serve it. */
  readonly needsLeader?: (args: readonly Bytes[]) => boolean
  /** For a command that contains other commands: returns the operations of its entry. `run` is not called. */
  readonly operations?: (args: readonly Bytes[]) => readonly { command: string; args: readonly Bytes[] }[]
  /** With `operations`: each one succeeds or fails without affecting the others (server/exec.ts). */
  readonly isIndependent?: true
  /** True if a failure of this command fails its whole entry, even one of independent operations. */
  readonly isGuard?: true
  /** Combines the replies of the shards that a call was scattered to, in the order of the call's keys. */
  readonly gather?: (parts: readonly GatherPart[], args: readonly Bytes[]) => Reply
  /** With `preconditions`: whether these parts fill the reply, so that the remaining ones are left to the next call. */
  readonly isPageFull?: (parts: readonly GatherPart[], args: readonly Bytes[]) => boolean
  /**
   * For a write with `gather` whose part in one shard can fail on its own: reads that fail in the same cases. Across
   * shards they run first, so that the command takes effect in all shards or in none.
   */
  readonly preconditions?: (args: readonly Bytes[]) => readonly { command: string; args: readonly Bytes[] }[]
  /**
   * How the command runs if its keys are in several shards (shared/across.ts). `read` only reads them, `stored`
   * replaces the destination, `updated` also reads the destination, and `pop` runs on the first key that is not empty.
   */
  readonly across?: 'read' | 'stored' | 'updated' | 'pop'
  /** With `across`: the members of its sources that the command needs. Without it, they are read whole. */
  readonly excerpt?: (args: readonly Bytes[]) => Excerpt
  /** For `keys: 'shard-by-shard'`: returns the first step. `level` is as in `PrepareContext`. Throws RoundhouseError. */
  readonly plan?: (args: readonly Bytes[], sharding: Sharding, random: Random, level?: number) => Plan
  /**
   * Validates what it can without the state or the clock. It runs on the node that receives the call, so that a
   * malformed call is not forwarded. `level` is that of the entry if a script makes the call. Throws RoundhouseError.
   */
  readonly check?: (args: readonly Bytes[], database: number, level: number) => void
  /**
   * Runs once, on the leader, before the entry is created: it makes relative times absolute and draws random numbers.
   * `run` receives the arguments that it returns. Throws RoundhouseError.
   */
  readonly prepare?: (args: readonly Bytes[], context: PrepareContext) => readonly Bytes[]
  /**
   * A write must be deterministic: the same rows, arguments, timestamp and index produce the same rows and reply on
   * every replica. A read changes nothing. If it throws RoundhouseError, nothing in the entry is applied, and the
   * error's facts are stored in the session. Changing those facts, even their wording, therefore needs a feature level.
   */
  readonly run: (keyspace: Keyspace, args: readonly Bytes[], inner?: InnerRunner) => Reply
}

type PausableRun = (keyspace: Keyspace, args: readonly Bytes[]) => Pausable<Reply>
type ByArguments<Value> = (args: readonly Bytes[]) => Value

/** Returns the value of a field for one call. */
export function given<Value extends number | string | boolean>(
  field: Value | ByArguments<Value> | undefined,
  args: readonly Bytes[],
): Value | undefined {
  return typeof field === 'function' ? field(args) : field
}

/** Whether the operation leads to free space. */
export function isFreeing(command: Command | undefined, args: readonly Bytes[]): boolean {
  return Boolean(given<boolean | 'later'>(command?.frees, args))
}

export function mayBeLarge({ work }: Command, args: readonly Bytes[]): boolean {
  return given(work, args) === 'unbounded'
}

/** Whether the reply of a write contains stored data. */
export function returnsStoredData({ takes, isReplyLong }: Command): boolean {
  return takes === true || isReplyLong === true
}

/** Whether one of the operations `destroys`. */
export function destroys(operations: readonly { readonly command: string }[], table: CommandTable): boolean {
  for (const { command } of operations) if (table.get(command)?.destroys === true) return true
  return false
}

/** By default the first argument is the key, and the number of arguments follows from `usage`. */
type Description = Omit<Command, 'access' | 'dataKind' | Defaulted> & Partial<Pick<Command, Defaulted>>
type Defaulted = 'arity' | 'keys'

export const read = (about: Description): Command => describe('read', about)
export const write = (about: Description): Command => describe('write', about)

/**
 * Every command has every field, in this order. V8 then gives all of them one shape, and reading a field stays fast in code
 * that handles many different commands. The type makes the list complete.
 */
// biome-ignore format: a list of names
const blank: Record<keyof Command, undefined> = {
  name: undefined, summary: undefined, usage: undefined, arity: undefined, keys: undefined, access: undefined,
  events: undefined, run: undefined, dataKind: undefined, destination: undefined, rights: undefined, returns: undefined,
  redis: undefined, since: undefined, frees: undefined, destroys: undefined, takes: undefined, isReplyLong: undefined,
  isBlind: undefined, isIdempotent: undefined, touchesAnyKey: undefined, lockOf: undefined, work: undefined, slices: undefined,
  draws: undefined, bundles: undefined, isInternal: undefined, isRouted: undefined, mayBeAtomic: undefined, needsLeader: undefined,
  operations: undefined, isIndependent: undefined, isGuard: undefined, gather: undefined, isPageFull: undefined, preconditions: undefined,
  across: undefined, excerpt: undefined, plan: undefined, check: undefined, prepare: undefined,
}

function describe(access: Command['access'], about: Description): Command {
  const defaults = {
    access,
    dataKind: dataKindOf(about.name),
    keys: 'first',
    arity: arityOf(about.usage),
    events: about.name.toLowerCase(),
  } as const
  return Object.assign({ ...blank } as object, defaults, about)
}

/** Brackets mark any number of optional arguments, and `A | B` counts as one argument. */
function arityOf(usage: string): Command['arity'] {
  let required = usage
  while (required.includes('[')) required = required.replaceAll(/\[[^[\]]*\]/g, '')
  const min = required.replaceAll(/ \| \S+/g, '').match(/[^\s…]+/g)?.length ?? 0
  return { min, max: required === usage ? min : Number.POSITIVE_INFINITY }
}

/** The arguments after the key and the options. */
export interface ElementList {
  /** The arguments per element. */
  readonly width: number
  /** Returns the position of the first element. Absent: 1. */
  readonly startOf?: (args: readonly Bytes[]) => number
  /** The reply is that of the last call, instead of the sum of all. */
  readonly isReplyLast?: true
}

export interface CommonMembers {
  /** The size of the whole source. */
  readonly size: number
  /** The members, in byte order. For a sorted set, the values are the scores. */
  readonly items: readonly ListItem[]
}

export type Excerpt =
  /** The members that all sources have. */
  | {
      readonly kind: 'intersection'
      /** The number of common members that suffices. 0 means no limit. */
      readonly limit?: number
      /** Replaces `Command.run`. A command that stores returns the members to store, with scores for a sorted set. */
      readonly reply: (commonIn: (key: Bytes) => CommonMembers) => Reply
    }
  /** The members of the first source. */
  | { readonly kind: 'difference' }
  /** The members of a sorted set that a read returns, and `center`. `args` replace those of the call. */
  | {
      readonly kind: 'search'
      readonly search: { readonly command: string; readonly args: readonly Bytes[] }
      readonly center?: Bytes
      readonly args?: readonly Bytes[]
    }

export interface PrepareContext {
  /** The entry's timestamp in Unix milliseconds: the leader's wall clock, or the log clock if that is ahead. */
  readonly wallMs: number
  readonly random: Random
  /** Present if every replica prepares the call, as in a piece or a script. */
  readonly level?: number
}

/** One shard's part of a scattered call. `positions` are the indexes of its keys among the call's keys. */
export interface GatherPart {
  readonly positions: readonly number[]
  readonly reply: Reply
}

/** One step of a call that visits shards in steps: the shards to query concurrently, and how to continue. */
export interface Plan {
  /** `command` is set if it differs from the command of the call. */
  readonly request: readonly {
    readonly shard: number
    readonly command?: string
    readonly args: readonly Bytes[]
  }[]
  /** Receives the replies in the order of `request`, and returns the next step or the final reply. */
  readonly next: (replies: readonly Reply[]) => Plan | Reply
}

export type Reply =
  | { readonly kind: 'nil' }
  | { readonly kind: 'value'; readonly value: Bytes }
  /** `integer` is Redis's reply for a command that returns a boolean to GOKV clients (HSET). */
  | { readonly kind: 'success'; readonly success: boolean; readonly integer?: number }
  /** An exact signed 64-bit integer: a number if that is safe, otherwise a bigint (shared/integer.ts). */
  | { readonly kind: 'count'; readonly count: number | bigint }
  | { readonly kind: 'list'; readonly items: readonly ListItem[]; readonly cursor?: Bytes }
  /** A reply with several levels, in Redis's types (redis/nested.ts). It requires feature level 4. */
  | { readonly kind: 'nested'; readonly value: RedisValue }

/** `key` is absent in a list of values; an empty key is an empty field. `value` is absent if the value is missing. */
export interface ListItem {
  readonly key?: Bytes
  readonly value?: Bytes
  /** Only in a page of KEY.LIST, which no session stores and no node forwards. */
  readonly facts?: KeyFacts
}

export interface KeyFacts {
  readonly type: string
  /** The revision of the key's last change. */
  readonly revision: number
  readonly expiresAtMs: number | null
}

export type RedisGroup =
  | 'generic'
  | 'string'
  | 'hash'
  | 'list'
  | 'set'
  | 'sorted-set'
  | 'bitmap'
  | 'hyperloglog'
  | 'geo'
  | 'stream'
  | 'pubsub'
  | 'transactions'
  | 'connection'
  | 'server'
  | 'scripting'
  | 'cluster'

/**
 * The Redis metadata of a command. Together with its definition, it yields COMMAND, COMMAND DOCS and the ACL
 * categories.
 */
export interface RedisFacts {
  /** The Redis version that introduced the command. */
  readonly since: string
  readonly group: RedisGroup
  /** Separated by spaces. `write`, `readonly` and `movablekeys` are derived from `access` and `keys`. */
  readonly flags?: string
  /** The flags of each key specification, separated by commas, if the rest of the definition does not imply them (key-specs.ts). */
  readonly keyFlags?: string
  /** The shape can depend on the arguments: LPOP returns an array if it has a count. */
  readonly reply: ReplyShape | ((args: readonly Bytes[]) => ReplyShape)
  /** Builds a reply that no shape describes. It returns null to use the shape. */
  readonly value?: (reply: Reply, args: readonly Bytes[]) => RedisValue | null
  /** For a command whose first argument is a subcommand: their names in uppercase. HELP is implied. */
  readonly subcommands?: readonly string[]
  /** Overrides `Command.arity` if the command has forms that Redis does not have. */
  readonly arity?: Command['arity']
  /** Rejects such forms if the number of arguments does not identify them. Throws RoundhouseError. */
  readonly check?: (args: readonly Bytes[]) => void
}

export type CommandTable = ReadonlyMap<string, Command>

/** Lets a script run commands as part of the current entry or read. machine/inner-calls.ts implements it. */
export interface InnerRunner {
  budget: Budget | null
  readonly mayStoreScripts: boolean
  readonly isDatabaseFull: boolean
  /** Known only to a run at the leader. Without it, PUBLISH returns 0. */
  readonly subscribers: SubscriberCounts | undefined
  /** A script was stored, or has called a write command that does more than remove data. */
  hasAddedData: boolean
  run(keyspace: Keyspace, command: Command, args: readonly Bytes[], meter: RowMeter | null): Reply
}
