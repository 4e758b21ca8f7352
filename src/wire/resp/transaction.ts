/**
 * MULTI/EXEC. The queued commands that have keys become one isolated call (KEY.EXEC), in which each succeeds or fails
 * individually. WATCH records revisions, which the call checks first. Keyless commands (PUBLISH, CONFIG, DBSIZE) run
 * after the call, except for a leading FLUSHALL, which runs before it.
 */

import { hasCode } from '../../base/errors.ts'
import { type Bytes, emptyBytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { needsPauses } from '../../cluster/node/routing/packed-writes.ts'
import type { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { Command, Reply } from '../../core/commands/command.ts'
import { redisValue } from '../../core/commands/redis/reply.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { type ParsedOperation, parsedAtomicArgs, replyAt } from '../../core/commands/server/atomic.ts'
import { exec, rejectionIn } from '../../core/commands/server/exec.ts'
import { guard, revision, watch } from '../../core/commands/server/guard.ts'
import { isLimitError } from '../../core/commands/server/limit-errors.ts'
import { withoutLongKeys } from '../../core/commands/shared/long-keys.ts'
import { isScan } from '../../core/commands/shared/numeric-cursors.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { unitsOf } from '../../core/commands/shared/work.ts'
import { checkCount, checkSize, parseSpanningCall, commands as table } from '../../core/commands/table.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'
import { plainPopOf } from './blocking-commands.ts'
import type { RespClient } from './client.ts'
import { withCursor, withKnownPosition, withPosition } from './cursors.ts'
import { selectable } from './databases.ts'
import { rejectLostReply } from './lost-replies.ts'
import { checkArity, type OwnCommand } from './own-command.ts'
import { RespError } from './values.ts'

/** A command that is part of the entry. */
interface Keyed {
  readonly kind: 'keyed'
  readonly name: string
  readonly args: readonly Bytes[]
  readonly toReply: (value: RedisValue) => RedisValue
}

/** A command that runs outside the entry. */
interface Single {
  readonly kind: 'single'
  readonly role: 'flush' | 'publish' | 'other'
  readonly run: () => RedisValue | Promise<RedisValue>
}

/** `database` is the one that is selected when the command runs. */
type Queued = (Keyed | Single) & { readonly database: number }

const queued: RedisValue = { kind: 'status', text: 'QUEUED' }
const changed: RedisValue = { kind: 'null-array' }
/** A longer transaction is checked and answered in increments, so that the node keeps serving. */
const stepCommandsMax = 512
const incrementCommands = 128
const endsIncrement = (i: number) => i >= stepCommandsMax && i % incrementCommands === 0
const unchanged = (value: RedisValue) => value

export class Transaction {
  private readonly client: RespClient
  private readonly commands: Queued[] = []
  /** An aborted transaction keeps no commands. */
  isAborted = false
  /** The number of queued commands. */
  length = 0
  /** Their estimated work (commands/shared/work.ts). */
  units = 0
  private argumentCount = 0
  private argumentBytes = 0
  /** The database that the queued commands leave selected. */
  private database: number

  constructor(client: RespClient) {
    this.client = client
    this.database = client.database
  }

  /** Throws if the command is invalid, which also makes EXEC fail. */
  queue(name: string, args: readonly Buffer[], own: OwnCommand | undefined): RedisValue {
    this.checked(() => {
      const command = this.queuedOf(name, args, own)
      this.length++
      if (this.isAborted) return
      this.checkLimits(args)
      this.units += unitsOf(table.get(name), args)
      this.commands.push(Object.assign(command, { database: this.database }))
    })
    try {
      if (name === 'SELECT') this.database = selectable(this.client, args[0]!)
    } catch {
      // The command reports its error when it runs, and selects nothing.
    }
    return queued
  }

  /** Rejects the first command beyond a limit, so that the following ones take no memory. */
  private checkLimits(args: readonly Bytes[]): void {
    this.argumentCount += args.length
    for (const { length } of args) this.argumentBytes += length
    checkCount('commands', this.length, commandLimits.operationsMax)
    checkCount('arguments', this.argumentCount, commandLimits.argumentsMax)
    checkSize('transaction', this.argumentBytes, commandLimits.argumentBytesMax)
  }

  /**
   * Whether EXEC consists of one call that takes its position at once, and of messages. A cursor may have to be resolved first,
   * and a script in database 0 may use further shards.
   */
  get isOneEntry(): boolean {
    const { commands } = this
    if (commands.length > stepCommandsMax || !commands.some(({ kind }) => kind === 'keyed')) return false
    if (needsPauses({ length: this.argumentCount + this.client.watched.size })) return false
    if (this.hasScripts && this.client.database === 0) return false
    return commands.every(each =>
      each.kind === 'keyed'
        ? !isScan(each.name) || withKnownPosition(this.client, each.name, each.args) !== null
        : each.role === 'publish',
    )
  }

  get hasScripts(): boolean {
    return this.commands.some(each => each.kind === 'keyed' && each.name.startsWith('EVAL'))
  }

  /** Makes EXEC fail. Any error while commands are being queued does this. */
  abort(): void {
    this.isAborted = true
    this.commands.length = 0
  }

  /** Aborts the transaction if `check` throws. */
  checked(check: () => void): void {
    try {
      check()
    } catch (error) {
      this.abort()
      throw error
    }
  }

  private queuedOf(name: string, args: readonly Buffer[], own: OwnCommand | undefined): Keyed | Single {
    const { client } = this
    const { dispatcher } = client
    const pop = plainPopOf(name.toLowerCase(), args)
    if (pop !== undefined) {
      dispatcher.checkRedirect(client, keysOf(dispatcher.find(pop.name, pop.args), pop.args))
      return { kind: 'keyed', ...pop }
    }
    if (own !== undefined) {
      checkArity(own.info, args)
      const run = own.runQueued
      if (run === undefined) throw new RespError('ERR Command not allowed inside a transaction')
      const role = name === 'PUBLISH' || name === 'SPUBLISH' ? 'publish' : 'other'
      return { kind: 'single', role, run: () => run(client, args) }
    }
    const command = dispatcher.find(name, args)
    // A flush runs apart from the other commands, which must not be applied without it.
    client.principal.restrictions.checkCommand(command.name)
    const keys = keysOf(command, args)
    dispatcher.checkRedirect(client, keys)
    if (keys.length > 0 || command.keys === 'script') return { kind: 'keyed', name, args, toReply: unchanged }
    const role = name === 'FLUSHALL' || name === 'FLUSHDB' ? 'flush' : 'other'
    return { kind: 'single', role, run: () => dispatcher.execute(client, name, args) }
  }

  /** `watched` is a result of `revisionsOf`. */
  async exec(watched: ReadonlyMap<string, number>): Promise<RedisValue> {
    if (this.isAborted) throw new RespError('EXECABORT Transaction discarded because of previous errors.')
    const { client } = this
    const selected = client.database
    const [database = selected, other] = new Set([
      ...this.commands.filter(({ kind }) => kind === 'keyed').map(each => each.database),
      ...[...watched.keys()].map(name => name.charCodeAt(0)),
    ])
    if (other !== undefined)
      throw new RespError(
        `ERR the transaction has keys in databases ${database} and ${other}: use one database per transaction`,
      )
    const tokens = new Map([...watched].map(([name, token]) => [name.slice(1), token]))
    if (
      database === selected &&
      this.commands.every(each => each.database === selected) &&
      this.database === selected
    )
      return this.execIn(database, tokens)
    // This changes the connection's database while it runs, so it has the connection to itself (`isOneEntry`).
    try {
      const reply = await this.execIn(database, tokens)
      client.database = reply === changed ? selected : this.database
      return reply
    } catch (error) {
      client.database = selected
      throw error
    }
  }

  /** `database` is that of the keyed commands and the watched keys. */
  private async execIn(database: number, watched: ReadonlyMap<string, number>): Promise<RedisValue> {
    const { commands, client } = this
    const { trace } = client
    client.database = database
    // Such a transaction has its connection to itself (`isOneEntry`).
    if (commands.length > stepCommandsMax) await pause(client)
    const responses = new Map<Queued, RedisValue>()
    const firstKeyed = commands.findIndex(({ kind }) => kind === 'keyed')
    const isAhead = (command: Queued, i: number) =>
      command.kind === 'single' && command.role === 'flush' && i < firstKeyed
    const lastKeyed = commands.findLastIndex(({ kind }) => kind === 'keyed')
    if (
      commands.some(
        (each, i) => each.kind === 'single' && each.role === 'flush' && i > firstKeyed && i < lastKeyed,
      )
    )
      throw new RespError('ERR FLUSHALL is supported only at the start or end of a transaction')

    const run = async (command: Queued) => {
      if (command.kind !== 'single') return
      client.database = command.database
      responses.set(command, await this.orError(async () => command.run()))
      client.database = database
    }
    const flushes = commands.filter(isAhead)
    // A leading FLUSHALL must not run in an aborted transaction, and must not abort its own transaction.
    if (flushes.length > 0 && !(await this.areUnchanged(watched))) return changed
    for (const command of flushes) await run(command)
    const applying = this.runKeyed(flushes.length > 0 ? new Map() : watched, responses, trace)
    const later = commands.filter((command, i) => command.kind === 'single' && !isAhead(command, i))
    // Later commands may be running, so the messages take their position now.
    const publishing =
      later.length > 0 && this.isOneEntry ? (client.totalOrder ?? client.order).enterPublish() : null
    let published: Promise<void>[] = []
    try {
      if (!(await applying)) return changed
      if (publishing === null) for (const command of later) await run(command)
      else {
        await publishing.previous
        published = later.map(run)
      }
    } finally {
      publishing?.leave()
    }
    if (publishing !== null) await Promise.all(published)
    return { kind: 'array', items: commands.map(command => responses.get(command)!) }
  }

  /** Runs the keyed commands as one entry. Returns false, with nothing applied, if a watched key has changed. */
  private async runKeyed(
    watched: ReadonlyMap<string, number>,
    responses: Map<Queued, RedisValue>,
    trace: Trace,
  ): Promise<boolean> {
    const { client } = this
    const { dispatcher } = client
    const guards = [...watched].map(([key, token]) => ({ command: guard.name, args: guardArgs(key, token) }))
    const operations: ParsedOperation[] = [...guards]
    const sound: (Keyed & Queued)[] = []
    for (const [i, command] of this.commands.entries()) {
      if (endsIncrement(i)) await pause(client)
      if (command.kind !== 'keyed') continue
      try {
        const { name, database } = command
        // With a known position it must not wait, because later commands would overtake the transaction (`isOneEntry`).
        const args = isScan(name)
          ? (withKnownPosition(client, name, command.args) ??
            (await withPosition(client, name, command.args)))
          : command.args
        const checked = withoutLongKeys(name, args, table)
        const parsed = parseSpanningCall(name, checked, table, false, database)
        operations.push({ command: name, args, parsed: checked === args ? parsed : undefined })
        sound.push(command)
      } catch (error) {
        if (isLimitError(error)) throw error
        // As in Redis, the error affects only this command.
        responses.set(command, { kind: 'error', text: dispatcher.errorText(error as Error) })
      }
    }
    if (sound.length === 0) return this.areUnchanged(watched)
    const first = operations[guards.length]!
    // The node chooses the shard itself if there is a script, which may have no keys.
    const [key = emptyBytes] = keysOf(table.get(first.command)!, first.args)
    try {
      const args = parsedAtomicArgs(key, operations)
      if (sound.length > stepCommandsMax) await pause(client)
      const reply = await dispatcher.call(client, exec, args, undefined, trace)
      for (const [i, command] of sound.entries()) {
        if (endsIncrement(i)) await pause(client)
        responses.set(
          command,
          this.valueOf(command, operations[guards.length + i]!, replyAt(reply, guards.length + i)),
        )
      }
      return true
    } catch (error) {
      if (hasCode(error, 'CONDITION_NOT_MET')) return false
      throw error
    }
  }

  private valueOf({ name, args, toReply }: Keyed, sent: ParsedOperation, reply: Reply): RedisValue {
    const { client } = this
    const rejection = rejectionIn(reply)
    if (rejection !== undefined) return { kind: 'error', text: client.dispatcher.errorText(rejection) }
    // The other replies are lost with it, so the error is that of the whole transaction.
    rejectLostReply(table.get(name)!, sent.args, reply)
    const value = redisValue(table.get(name)!, sent.args, reply)
    return isScan(name) ? withCursor(client, name, args, value) : toReply(value)
  }

  private async areUnchanged(watched: ReadonlyMap<string, number>): Promise<boolean> {
    const { client } = this
    const isUnchanged = async ([key, token]: readonly [string, number]) => {
      if (token >= 0) return (await countOf(client, revision, fromLatin1(key))) === token
      try {
        await client.dispatcher.call(client, guard, guardArgs(key, token))
        return true
      } catch (error) {
        if (hasCode(error, 'CONDITION_NOT_MET')) return false
        throw error
      }
    }
    return (await inSteps([...watched], isUnchanged)).every(Boolean)
  }

  private async orError(run: () => Promise<RedisValue>): Promise<RedisValue> {
    try {
      return await run()
    } catch (error) {
      return { kind: 'error', text: this.client.dispatcher.errorText(error as Error) }
    }
  }
}

/**
 * Returns the token that WATCH records for each key (commands/server/guard.ts). A key's name starts with one character for
 * its database.
 */
export async function revisionsOf(
  client: RespClient,
  keys: readonly Bytes[],
): Promise<ReadonlyMap<string, number>> {
  const prefix = String.fromCharCode(client.database)
  const tokens = await inSteps(keys, key => tokenOf(client, key))
  return new Map(keys.map((key, i) => [prefix + toLatin1(key), tokens[i]!]))
}

/** Makes one call per item, a limited number at a time. */
async function inSteps<Item, Result>(
  items: readonly Item[],
  call: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  for (let from = 0; from < items.length; from += stepCommandsMax)
    results.push(...(await Promise.all(items.slice(from, from + stepCommandsMax).map(call))))
  return results
}

function pause({ dispatcher }: RespClient): Promise<void> {
  return turnBudgetOf(dispatcher.options.clock).pause('EXEC')
}

/** Watching an existing key is a read. Only a missing key costs a write. */
async function tokenOf(client: RespClient, key: Bytes): Promise<number> {
  const current = await countOf(client, revision, key)
  return current !== 0 ? current : countOf(client, watch, key)
}

async function countOf(client: RespClient, command: Command, key: Bytes): Promise<number> {
  const reply = await client.dispatcher.call(client, command, [key])
  return reply.kind === 'count' ? Number(reply.count) : 0
}

function guardArgs(key: string, token: number): readonly Bytes[] {
  return [fromLatin1(key), fromLatin1(String(token))]
}
