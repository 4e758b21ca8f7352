import type { KeyPlaces, ResultKind } from '../api/command-facts.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { Bytes } from '../lib/bytes.ts'
import type { Random } from '../lib/prng.ts'
import type { EventRule } from './redis/events.ts'
import type { RedisFacts } from './redis/facts.ts'
import type { Rights } from './rights.ts'

/**
 * A command is data plus functions. Help, CLI and every wire know a command from this description alone; a new command
 * is one definition in the file of its data type.
 */
export interface Command {
  /** Upper case. */
  readonly name: string
  /** One line for help. */
  readonly summary: string
  /** Arguments as people write them: `key value [EX seconds | …] [NX | XX]`. */
  readonly usage: string
  /** Number of arguments, the key among them. */
  readonly arity: { readonly min: number; readonly max: number }
  /**
   * Which arguments are keys, and so where the command runs. Several keys must be in one slot, unless `gather` says how to
   * put shards' replies together, or `across` how else.
   */
  readonly keys: KeyPlaces
  /** stored: the key that the result goes to, as an option names it. */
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
  /**
   * Fields and members among the arguments of a command of the first releases: in an entry long ones need feature level 3
   * (element-names.ts).
   */
  readonly names?: (args: readonly Bytes[]) => readonly Bytes[]
  /** What Redis says of it beside all this, and how its wire answers; absent: Redis has no such command. */
  readonly redis?: RedisFacts
  /** Feature level of the first release that has it (release.ts); absent: 1. */
  readonly since?: number
  /** The level that a call with these arguments needs, where that is more: an option that came later. */
  readonly sinceOf?: (args: readonly Bytes[]) => number
  /** True for writes that only take rows away: they go on while disks are nearly full. */
  readonly frees?: boolean
  /**
   * True where the reply holds what is gone from the keyspace: a session keeps all of it for the client that asks
   * again.
   */
  readonly takes?: boolean
  /** True where a write answers with data that stays where it is, perhaps with more than a session keeps. */
  readonly isReplyLong?: boolean
  /** True where an argument holds many values: each is within the limits, and the argument as long as a call may be. */
  readonly isPacked?: boolean
  /** True for what only the cluster itself proposes: clients can't call it. */
  readonly isInternal?: boolean
  /** False: never one of several operations, nor a read inside an entry: what it answers is of one node or one moment. */
  readonly mayBeAtomic?: false
  /** Of a call that stands for others: the operations of its entry. `run` is not called. */
  readonly operations?: (args: readonly Bytes[]) => readonly { command: string; args: readonly Bytes[] }[]
  /**
   * Of such a call: each of the operations is applied or refused by itself, and does not keep others from it
   * (server/exec.ts).
   */
  readonly isIndependent?: true
  /** Where it is refused its whole entry is, also an independent one's. */
  readonly isGuard?: true
  /** Joins the replies of the shards of a command that was scattered, in the order of the call's keys. */
  readonly gather?: (parts: readonly GatherPart[], args: readonly Bytes[]) => Reply
  /**
   * How it runs where its keys are in several shards (shared/across.ts): read, and where it writes, stored: its
   * destination is made anew · updated: what that holds counts too · pop: at the first key that has anything.
   */
  readonly across?: 'read' | 'stored' | 'updated' | 'pop'
  /** shard-by-shard: whom to ask first. Throws RoundhouseError. */
  readonly plan?: (args: readonly Bytes[], shardCount: number, random: Random) => Plan
  /**
   * Validates the arguments as far as that needs neither state nor clock. Runs on the node that receives the call, so that a
   * malformed one is not forwarded. Throws RoundhouseError.
   */
  readonly check?: (args: readonly Bytes[]) => void
  /**
   * Runs once, on the leader, before the entry is made: relative times become absolute, random numbers are drawn. `run` gets
   * the arguments that this returns. Throws RoundhouseError for what can be refused without the state.
   */
  readonly prepare?: (args: readonly Bytes[], context: PrepareContext) => readonly Bytes[]
  /**
   * Write: changes the keyspace, deterministically: the same rows, arguments, stamp and index give the same rows and
   * reply on every replica. Read: changes nothing. Throws RoundhouseError to refuse: nothing of the entry is applied.
   */
  readonly run: (keyspace: Keyspace, args: readonly Bytes[]) => Reply
}

/** Defaults: the first argument is the key, and the number of arguments follows from `usage`. */
type Description = Omit<Command, 'access' | Defaulted> & Partial<Pick<Command, Defaulted>>
type Defaulted = 'arity' | 'keys'

export const read = (about: Description): Command => describe('read', about)
export const write = (about: Description): Command => describe('write', about)

function describe(access: Command['access'], about: Description): Command {
  return { access, keys: 'first', arity: arityOf(about.usage), events: about.name.toLowerCase(), ...about }
}

/** Brackets mark optional arguments, of which there may be several; of `A | B` one is given. */
function arityOf(usage: string): Command['arity'] {
  let required = usage
  while (required.includes('[')) required = required.replaceAll(/\[[^[\]]*\]/g, '')
  const min = required.replaceAll(/ \| \S+/g, '').match(/[^\s…]+/g)?.length ?? 0
  return { min, max: required === usage ? min : Number.POSITIVE_INFINITY }
}

export interface PrepareContext {
  /**
   * The stamp that the entry will carry, ms since 1970: the leader's wall clock, or the log clock where that is ahead.
   */
  readonly wallMs: number
  readonly random: Random
}

/** One shard's part of a scattered call. `positions` are the places of its keys among the call's keys. */
export interface GatherPart {
  readonly positions: readonly number[]
  readonly reply: Reply
}

/** For a call that visits shards in steps: which to ask next, concurrently, and how to combine their replies. */
export interface Plan {
  /** `command` where it is another than the call's. */
  readonly ask: readonly {
    readonly shard: number
    readonly command?: string
    readonly args: readonly Bytes[]
  }[]
  /** Replies in the order of `ask`. */
  readonly next: (replies: readonly Reply[]) => Plan | Reply
}

export type Reply =
  | { readonly kind: 'nil' }
  | { readonly kind: 'value'; readonly value: Bytes }
  /** `integer` is Redis's integer reply where the seeds' form is a bool (HSET). */
  | { readonly kind: 'success'; readonly success: boolean; readonly integer?: number }
  /** 64 bits, signed, exact: a number where that is safe, a bigint beyond (see integer.ts). */
  | { readonly kind: 'count'; readonly count: number | bigint }
  | { readonly kind: 'list'; readonly items: readonly ListItem[]; readonly cursor?: Bytes }

/** `key` is absent in lists of values (an empty field is a field); `value` is absent for a missing one. */
export interface ListItem {
  readonly key?: Bytes
  readonly value?: Bytes
}
