/**
 * MULTI/EXEC. The queued commands on data become one isolated call (KEY.EXEC), in which each succeeds or fails individually.
 * The others, such as PUBLISH and CONFIG, run afterward.
 */

import type { Bytes } from '../../base/lib/bytes.ts'
import { needsPauses } from '../../cluster/node/routing/packed-writes.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { isScan } from '../../core/commands/shared/numeric-cursors.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { unitsOf } from '../../core/commands/shared/work.ts'
import { checkCount, checkSize, commands as table } from '../../core/commands/table.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'
import { excessOf } from './argument-limit.ts'
import { plainPopOf } from './blocking-commands.ts'
import type { RespClient } from './client.ts'
import { withKnownPosition } from './cursors.ts'
import { selectable } from './databases.ts'
import { Execution } from './multi/execution.ts'
import { isOnAllKeys, type Local, type Queued, stepCommandsMax, type Unplaced } from './multi/queued.ts'
import type { WatchSet } from './multi/watch-set.ts'
import { checkArity, type OwnCommand } from './own-command.ts'
import { RespError } from './values.ts'

const queued: RedisValue = { kind: 'status', text: 'QUEUED' }
const changed: RedisValue = { kind: 'null-array' }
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
      this.commands.push(Object.assign(command, { database: this.database, position: this.commands.length }))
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
    const excess = excessOf(this.argumentCount, this.length)
    if (excess !== null) throw excess
    checkSize('transaction', this.argumentBytes, commandLimits.argumentBytesMax)
  }

  /**
   * Whether EXEC consists only of published messages and of one call that takes its position in the connection's order at once. That is not
   * so if a cursor must be resolved first, or if a script in database 0 may use further shards.
   */
  get isOneEntry(): boolean {
    const { commands } = this
    if (commands.length > stepCommandsMax || !commands.some(({ kind }) => kind === 'keyed')) return false
    if (needsPauses({ length: this.argumentCount + this.client.watched.size })) return false
    if (this.hasScripts && this.client.database === 0) return false
    for (const database of this.client.watched.byDatabase.keys())
      if (database !== this.client.database) return false
    return commands.every(each =>
      each.kind === 'keyed'
        ? !isScan(each.name) || withKnownPosition(this.client, each.name, each.args) !== null
        : each.kind === 'local' && each.isMessage,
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

  private queuedOf(name: string, args: readonly Buffer[], own: OwnCommand | undefined): Unplaced {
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
      return {
        kind: 'local',
        isMessage: name === 'PUBLISH' || name === 'SPUBLISH',
        run: () => run(client, args),
      }
    }
    const command = dispatcher.find(name, args)
    // KEY.LIST could not see the shards as they are at its position among the transaction's commands.
    if (command.name === 'KEY.LIST') throw new RespError('ERR Command not allowed inside a transaction')
    // A forbidden flush aborts the transaction here, because the other commands must not be applied without it.
    client.principal.restrictions.checkCommand(command.name)
    const keys = keysOf(command, args)
    dispatcher.checkRedirect(client, keys)
    if (keys.length > 0 || command.keys === 'script') return { kind: 'keyed', name, args, toReply: unchanged }
    if (isOnAllKeys(name)) return { kind: 'keyless', name, args }
    return { kind: 'local', isMessage: false, run: () => dispatcher.execute(client, name, args) }
  }

  async exec(watched: WatchSet): Promise<RedisValue> {
    if (this.isAborted || watched.isIncomplete)
      throw new RespError('EXECABORT Transaction discarded because of previous errors.')
    const { client, commands } = this
    const execution = new Execution(client, watched.byDatabase)
    const local = commands.filter(each => each.kind === 'local')
    const run = (command: Local) => execution.runAlone(command, command.run)
    // A transaction that changes the connection's database while it runs has the connection to itself (`isOneEntry`).
    let selected = client.database
    const applying = execution.run(commands.filter(each => each.kind !== 'local'))
    // Later commands may be running, so the messages take their position now.
    const publishing =
      local.length > 0 && this.isOneEntry ? (client.totalOrder ?? client.order).enterPublish() : null
    let published: Promise<void>[] = []
    try {
      if (!(await applying)) return changed
      if (publishing === null) for (const command of local) await run(command)
      else {
        await publishing.previous
        published = local.map(run)
      }
      selected = this.database
    } finally {
      publishing?.leave()
      client.database = selected
    }
    if (publishing !== null) await Promise.all(published)
    return { kind: 'array', items: execution.responses }
  }
}
