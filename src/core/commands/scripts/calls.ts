/**
 * The rules of `redis.call`, wherever the script runs: which commands it may use, the access rules and the messages that it
 * publishes. A script can catch and store the error texts, so changing one needs a feature level.
 */

import { isBlockingPop } from '../../../base/api/pubsub/blocking-pops.ts'
import type { Sharding } from '../../../base/api/slot.ts'
import { LimitError, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1, toUpperName } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { LimitExceeded } from '../../lua/budget.ts'
import { type Command, type CommandTable, given, type Reply } from '../command.ts'
import { addsData } from '../eviction/rules.ts'
import { hasSurplusOption, redisError } from '../redis/error.ts'
import { withoutRedundantOptions } from '../redis/redundant-options.ts'
import { redisValue } from '../redis/reply.ts'
import { lacksSubcommand } from '../redis/subcommands.ts'
import type { RedisValue } from '../redis/value.ts'
import { isLimitError } from '../server/limit-errors.ts'
import { integerBytes, parseSafeInteger } from '../shared/integer.ts'
import { withoutLongKeys } from '../shared/long-keys.ts'
import {
  type CursorSearch,
  cursorIndexOf,
  isScan,
  type Scan,
  scanOf,
  threadCursors,
} from '../shared/numeric-cursors.ts'
import { keysOf } from '../shared/scatter.ts'
import { SortPatternError } from '../shared/sort.ts'
import { readDecimalCursor, writeDecimalCursor } from './decimal-cursors.ts'
import type { Program } from './engine.ts'
import { type ScriptNeed, scriptNeedsOf } from './grants.ts'
import type { Meter, ScriptHost } from './redis-library.ts'

/** Where a script's commands run. Whatever a method throws ends the run. */
export interface Backend {
  readonly table: CommandTable
  /** Commands of a later feature level are unknown. */
  readonly level: number
  readonly database: number
  /** Whether the database was full when the call started. Never true in an entry that every replica runs. */
  readonly isDatabaseFull: boolean
  /** The shards of that database. */
  readonly sharding: Sharding
  /** Whether every node understands cursors of 14 digits. */
  readonly hasShortCursors: boolean
  /** The time in ms since 1970. It does not advance during a run. */
  nowMs(): number
  seed(): number
  /** The number of subscribers that a message would reach now. */
  receivers(channel: string, isSharded: boolean): number
  /** Validates and runs a Redis command. Returns its error if it is rejected. */
  run(command: Command, args: readonly Bytes[], meter: Meter): Reply | RoundhouseError
  /** Returns the position of a cursor that this thread does not know. */
  findPosition(search: CursorSearch, meter: Meter): Bytes
  /** Null if the caller may do everything. */
  readonly may: ((need: ScriptNeed) => boolean) | null
  /** The script's declared keys, if the caller wants to know which other keys the script reads. Otherwise null. */
  readonly declaredKeys: readonly Bytes[] | null
}

export interface Message {
  readonly channel: Bytes
  readonly message: Bytes
  readonly isSharded: boolean
}

/** The first FLUSHDB or FLUSHALL of a script. */
export interface ScriptFlush {
  readonly command: string
  /** The log time of the script's entry. */
  readonly stampMs: number
}

/** The undeclared keys of a script's read commands, with one character per byte. */
export type ScriptReads = readonly string[] | 'too many'

const readBytesMax = 1024 * 1024

export interface Evaluated extends Readonly<Pick<ScriptCalls, 'messages' | 'denied' | 'flush'>> {
  readonly value: RedisValue
  readonly reads: ScriptReads
}

/** The costs in steps (lua/budget.ts). */
const callCosts = { command: 600, argument: 60, error: 4_000, message: 2_000, cursorDigit: 20 } as const

/** Redis has these commands, but they concern a connection or the server. */
const notAllowed = new Set(
  `ACL ASKING AUTH BGREWRITEAOF BGSAVE CLIENT CLUSTER COMMAND CONFIG DEBUG DISCARD EXEC FAILOVER FCALL FCALL_RO FUNCTION
  HELLO INFO LASTSAVE LATENCY MODULE MONITOR MULTI PSUBSCRIBE PSYNC PUBSUB PUNSUBSCRIBE QUIT READONLY READWRITE REPLICAOF
  RESET ROLE SAVE SHUTDOWN SLAVEOF SLOWLOG SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE SYNC UNSUBSCRIBE UNWATCH WAIT WAITAOF
  WATCH`.split(/\s+/),
)

const failure = (message: string): RedisValue => ({ kind: 'error', text: `ERR ${message}` })
const wrongArity = failure('Wrong number of args calling Redis command from script')
const unknownCommand = failure('Unknown Redis command called from script')
const notFromScript = failure('This Redis command is not allowed from script')
const notInReadOnly = failure('Write commands are not allowed from read-only scripts.')
const flushesOthers = failure('a script cannot flush other databases: use FLUSHDB')

function arityErrorOf(command: Command, args: readonly Bytes[]): RedisValue {
  return lacksSubcommand(command, args) ? unknownCommand : wrongArity
}

export class ScriptCalls implements ScriptHost {
  private readonly backend: Backend
  private readonly isReadOnly: boolean
  /** As in Redis, a script in a full database may finish once it has called a write command. */
  private rejectsGrowth: boolean
  /** To be published once the script's writes are committed. */
  readonly messages: Message[] = []
  private messageBytes = 0
  /** The first need that the access rules denied, for the audit log. */
  denied: ScriptNeed | null = null
  /** For the event log. */
  flush: ScriptFlush | null = null
  /** The declared keys and those in `reads`. Null if reads are not reported. */
  private readonly knownKeys: Set<string> | null
  private readonly reads: string[] = []
  private readBytes = 0
  /** The last command that exceeded a limit, and the error value that the script received for it. */
  private overLimit: { readonly error: RoundhouseError; readonly text: string } | null = null

  /** Throws OOM. */
  constructor(backend: Backend, program: Program, isReadOnly: boolean) {
    this.backend = backend
    this.knownKeys = backend.declaredKeys && new Set(backend.declaredKeys.map(key => toLatin1(key)))
    this.isReadOnly = isReadOnly || program.isReadOnly
    this.rejectsGrowth = backend.isDatabaseFull && !this.isReadOnly && program.allowsOom !== true
    // A script that declares its flags is rejected like a command that adds data, together with its transaction.
    if (this.rejectsGrowth && program.allowsOom === false)
      throw new LimitError('OOM', { database: backend.database })
  }

  seed(): number {
    return this.backend.seed()
  }

  call(words: readonly Bytes[], meter: Meter): RedisValue {
    meter.spend(callCosts.command + callCosts.argument * words.length)
    const name = nameOf(words)
    const given = words.slice(1)
    const args =
      this.backend.level >= featureLevels.repeatedOptions ? withoutRedundantOptions(name, given) : given
    const command = this.find(name)
    if (command === undefined) return this.callOther(name, args, meter)
    const { min, max } = command.redis!.arity ?? command.arity
    const isCurrent = this.backend.level >= featureLevels.scriptErrors
    const hasRedis74Forms = this.backend.level >= featureLevels.redis74Forms
    if (hasRedis74Forms && hasSurplusOption(command, args)) return failure('syntax error')
    if (args.length < min || args.length > max) return isCurrent ? arityErrorOf(command, args) : wrongArity
    if (command.redis!.group === 'scripting') return notFromScript
    if (!hasRedis74Forms && wouldBlock(name, args))
      return failure(`${name.toLowerCase()} command is not allowed with BLOCK option from scripts`)
    if (this.backend.may !== null) {
      const rejection = this.authorize(scriptNeedsOf(command, args), meter)
      if (rejection !== null) return rejection
    }
    if (this.isReadOnly && command.access === 'write') return notInReadOnly
    if (this.rejectsGrowth && addsData(command)) {
      meter.spend(callCosts.error)
      return {
        kind: 'error',
        text: redisError(new RoundhouseError('OOM', { database: this.backend.database })),
      }
    }
    if (command.access === 'write') this.rejectsGrowth = false
    // A script's rows and grants are those of one database.
    if (name === 'FLUSHALL' && (this.backend.database !== 0 || this.backend.may !== null))
      return flushesOthers
    const scan = isScan(name) ? scanOf(name, args, this.backend.database) : null
    if (scan !== null) {
      const at = cursorIndexOf(scan.command)
      args[at] = this.positionOf(scan, args[at]!, meter)
    }
    const reply = this.backend.run(
      command,
      isCurrent ? withoutLongKeys(name, args, this.backend.table) : args,
      meter,
    )
    // A failed read counts too, because the script's result may depend on the error.
    if (command.access === 'read') this.noteReads(command, args, reply)
    if (!(reply instanceof Error)) {
      // The flush is part of the outcome, which a session stores, so recording it needs a feature level.
      if (command.destroys && this.backend.level >= featureLevels.restoreTimes)
        this.flush ??= { command: name, stampMs: this.backend.nowMs() }
      return redisValue(command, args, scan === null ? reply : this.withCursor(scan, reply))
    }
    meter.spend(callCosts.error)
    const text = !isCurrent && reply instanceof SortPatternError ? reply.frozenText : redisError(reply)
    if (this.backend.level >= featureLevels.limitsRejectAll && isLimitError(reply))
      this.overLimit = { error: reply, text }
    return { kind: 'error', text }
  }

  /** Throws the error of a command that exceeded a limit, if the script ended with it. Its writes must then be undone. */
  finish(value: RedisValue): Evaluated {
    const { overLimit } = this
    if (overLimit !== null && value.kind === 'error' && value.text.startsWith(overLimit.text))
      throw overLimit.error
    const reads = this.readBytes > readBytesMax ? 'too many' : this.reads
    return { value, messages: this.messages, denied: this.denied, flush: this.flush, reads }
  }

  private noteReads(command: Command, args: readonly Bytes[], reply: Reply | RoundhouseError): void {
    const { knownKeys } = this
    // Any other error may mean that the arguments name no keys.
    if (knownKeys === null || (reply instanceof Error && reply.code !== 'WRONG_TYPE')) return
    for (const key of keysOf(command, args)) {
      const name = toLatin1(key)
      if (this.readBytes > readBytesMax || name.length > limits.keyBytesMax || knownKeys.has(name)) continue
      knownKeys.add(name)
      this.reads.push(name)
      this.readBytes += name.length + 8
    }
  }

  isAllowed(words: readonly Bytes[]): boolean | null {
    const { may } = this.backend
    const name = nameOf(words)
    const args = words.slice(1)
    const command = this.find(name)
    if (command !== undefined)
      return args.length < command.arity.min ? null : may === null || scriptNeedsOf(command, args).every(may)
    if (isPublish(name))
      return args.length === 2 ? (may?.({ action: 'publish', name: toLatin1(args[0]!) }) ?? true) : null
    if (name === 'TIME' || name === 'SELECT') return true
    return notAllowed.has(name) || isBlockingPop(name) ? false : null
  }

  private positionOf(scan: Scan, cursor: Bytes, meter: Meter): Bytes {
    const { backend } = this
    meter.spend(callCosts.cursorDigit * cursor.length)
    // An entry that every replica runs must not depend on what a thread remembers.
    if (backend.level < featureLevels.effects || !/^[1-9]\d{13}$/.test(toLatin1(cursor)))
      return readDecimalCursor(cursor)
    const found = threadCursors.resolve(scan, backend.sharding, Number(toLatin1(cursor)))
    return 'pages' in found ? backend.findPosition(found, meter) : found
  }

  private withCursor(scan: Scan, page: Reply): Reply {
    if (page.kind !== 'list' || page.cursor === undefined) return page
    const { hasShortCursors, sharding } = this.backend
    const cursor = hasShortCursors
      ? threadCursors.issue(scan, sharding, page.cursor)
      : writeDecimalCursor(page.cursor)
    return { ...page, cursor: fromLatin1(String(cursor)) }
  }

  private find(name: string): Command | undefined {
    const { table, level } = this.backend
    const command = table.get(name)
    return command?.redis === undefined || (given(command.since, []) ?? 1) > level ? undefined : command
  }

  /** Runs a command that is not in the table. */
  private callOther(name: string, args: readonly Bytes[], meter: Meter): RedisValue {
    if (isPublish(name))
      return args.length === 2 ? this.publish(args[0]!, args[1]!, name === 'SPUBLISH', meter) : wrongArity
    if (name === 'TIME') return args.length === 0 ? timeOf(this.backend.nowMs()) : wrongArity
    if (name === 'SELECT') return args.length === 1 ? this.select(args[0]!) : wrongArity
    return notAllowed.has(name) || isBlockingPop(name) ? notFromScript : unknownCommand
  }

  private publish(channel: Bytes, message: Bytes, isSharded: boolean, meter: Meter): RedisValue {
    const rejection = this.authorize([{ action: 'publish', name: toLatin1(channel) }], meter)
    if (rejection !== null) return rejection
    if (this.isReadOnly) return notInReadOnly
    meter.spend(callCosts.message)
    this.messageBytes += channel.length + message.length + 16
    if (this.messageBytes > limits.replyBytesMax) throw new LimitExceeded('reply')
    this.messages.push({ channel, message, isSharded })
    return { kind: 'integer', value: this.backend.receivers(toLatin1(channel), isSharded) }
  }

  private select(text: Bytes): RedisValue {
    const database = parseSafeInteger(text)
    if (database === this.backend.database) return { kind: 'status', text: 'OK' }
    if (database === undefined) return failure('value is not an integer or out of range')
    if (database < 0 || database > 15) return failure('DB index is out of range')
    return failure('a script cannot change its database: select the database before calling the script')
  }

  private authorize(needs: readonly ScriptNeed[], meter: Meter): RedisValue | null {
    const { may } = this.backend
    const denied = may === null ? undefined : needs.find(need => !may(need))
    if (may !== null) meter.spend(callCosts.command * needs.length)
    if (denied === undefined) return null
    this.denied ??= { ...denied, name: denied.name.slice(0, limits.keyBytesMax) }
    return failure(
      `ACL failure in script: No permissions to access a ${denied.action === 'publish' ? 'channel' : 'key'}`,
    )
  }
}

function nameOf(words: readonly Bytes[]): string {
  return words[0]!.length > 32 ? '' : toUpperName(words[0]!)
}

const isPublish = (name: string) => name === 'PUBLISH' || name === 'SPUBLISH'

function wouldBlock(name: string, args: readonly Bytes[]): boolean {
  if (name !== 'XREAD' && name !== 'XREADGROUP') return false
  for (let i = 0; i < args.length; i++) {
    const option = nameOf([args[i]!])
    if (option === 'BLOCK' || option === 'STREAMS') return option === 'BLOCK'
    if (option === 'GROUP') i += 2
  }
  return false
}

function timeOf(nowMs: number): RedisValue {
  const parts = [integerBytes(Math.floor(nowMs / 1_000)), fromLatin1(String((nowMs % 1_000) * 1_000))]
  return { kind: 'array', items: parts.map(value => ({ kind: 'bulk', value })) }
}
