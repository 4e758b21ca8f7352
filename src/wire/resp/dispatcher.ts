/** Dispatches each Redis command to the connection itself, to its transaction, or to the node. */

import { randomBytes } from 'node:crypto'
import { isBlockingRead } from '../../base/api/redis-streams/read-arguments.ts'
import { type SequenceNumber, Sessions } from '../../base/api/sessions.ts'
import { slotOf } from '../../base/api/slot.ts'
import { hasCode, isError, unexpectedErrorText } from '../../base/errors.ts'
import { type Bytes, toName } from '../../base/lib/bytes.ts'
import { type Call, execute } from '../../cluster/node/ports.ts'
import type { SlowLog } from '../../cluster/node/slow-log/slow-log.ts'
import { replyBytes } from '../../cluster/node/top/reply-bytes.ts'
import type { Command, Reply } from '../../core/commands/command.ts'
import { isServed, redisCommand } from '../../core/commands/redis/call.ts'
import { redisError, unknownCommandError } from '../../core/commands/redis/error.ts'
import { redisValue } from '../../core/commands/redis/reply.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { operationsOf } from '../../core/commands/server/atomic.ts'
import { exec } from '../../core/commands/server/exec.ts'
import { isScan } from '../../core/commands/shared/numeric-cursors.ts'
import { checkOneSlot } from '../../core/commands/shared/one-slot.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { commands } from '../../core/commands/table.ts'
import type { Connections } from '../shared/connections.ts'
import { ShardFinder } from '../shared/look-ahead.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { ConcurrencyClass } from '../shared/pipeline.ts'
import type { RespClient } from './client.ts'
import { ClientTotals } from './client-totals.ts'
import { movedError } from './cluster-commands.ts'
import { ClusterMap } from './cluster-map.ts'
import { CommandStats } from './command-stats.ts'
import { concurrencyOf, neverQueued } from './concurrency.ts'
import { shardsCovered, withCursor, withKnownPosition, withPosition } from './cursors.ts'
import { ExpiryCounts } from './expiry-counts.ts'
import { helpFor } from './help.ts'
import { KeyCall } from './key-call.ts'
import { rejectLostReply } from './lost-replies.ts'
import { checkArity, type OwnCommand, ownKeysOf } from './own-command.ts'
import { ownCommands } from './own-commands.ts'
import type { CommandName, RedisRequest, RespReply } from './ports.ts'
import { blockingRead } from './redis-streams.ts'
import { sentinelPortCommands } from './sentinel/commands.ts'
import { Sentinel } from './sentinel/sentinel.ts'
import { RespError } from './values.ts'

/** The only commands allowed on a subscribed RESP2 connection, where replies cannot be told apart from messages. */
const whileSubscribed = /^(P|S)?(UN)?SUBSCRIBE$|^PING$|^QUIT$|^RESET$/
/** With access rules, a client may send only these before it has authenticated. */
const beforeLogin = ['AUTH', 'HELLO', 'QUIT', 'RESET']

export class Dispatcher {
  readonly options: ProtocolOptions
  readonly map: ClusterMap
  readonly shards: ShardFinder
  readonly sentinel: Sentinel
  /** Keyed by client ID. */
  readonly clients = new Map<number, RespClient>()
  readonly own: ReadonlyMap<string, OwnCommand>
  /** Commands received since the start or CONFIG RESETSTAT. */
  commandCount = 0
  stats = new CommandStats()
  readonly totals = new ClientTotals()
  readonly expiryCounts: ExpiryCounts
  /** The resident size of the process before it served a client. */
  readonly startupBytes = process.memoryUsage.rss()
  readonly slowLog: SlowLog
  readonly connections: Connections
  /** Identifies this run of the node in INFO. */
  readonly runId = randomBytes(20).toString('hex')
  /** In upper and in lower case, as clients send them. */
  private readonly names = new Map<string, CommandName>()
  private readonly sessions = new Sessions()
  private lastId = 0

  constructor(options: ProtocolOptions, connections: Connections) {
    this.connections = connections
    this.slowLog = options.slowLog
    this.options = options
    this.expiryCounts = new ExpiryCounts(options.clock)
    this.map = new ClusterMap(options.node, options.clock, options.sentinel?.isStopping)
    this.shards = new ShardFinder(options.node)
    this.sentinel = new Sentinel(options, this.clients)
    this.own = new Map(ownCommands.map(command => [command.info.name.toUpperCase(), command]))
    for (const name of [...commands.keys(), ...this.own.keys()]) {
      const [command, own] = [commands.get(name), this.own.get(name)]
      const subcommands = command === undefined ? own!.subcommands : command.redis?.subcommands
      const known = { name, command, isOwn: own !== undefined, subcommands }
      this.names.set(name, known).set(name.toLowerCase(), known)
    }
  }

  /** Client IDs are never reused. */
  nextId(): number {
    return ++this.lastId
  }

  /** Ignores the letter case. */
  lookUp(written: string): CommandName | null {
    return this.names.get(written) ?? this.names.get(written.toUpperCase()) ?? null
  }

  /** Returns a name such as `GET` or `CLIENT|LIST`. An unknown word is never returned, because it may be a password. */
  fullNameOf({ name, known, args }: RedisRequest): string | null {
    if (known === null) return null
    const { subcommands } = known
    const first = args[0]
    if (subcommands === undefined || first === undefined) return name
    const word = toName(first).toUpperCase()
    return word === 'HELP' || subcommands.includes(word) ? `${name}|${word}` : name
  }

  resetStats(expiredKeys: number): void {
    this.commandCount = 0
    this.stats = new CommandStats()
    this.stats.expiredBefore = expiredKeys
    this.totals.reset()
  }

  concurrencyOf(client: RespClient, request: RedisRequest): ConcurrencyClass {
    return concurrencyOf(request, client)
  }

  /** Pass any error or rejection to `errorText`. */
  run(client: RespClient, request: RedisRequest): RespReply | Promise<RespReply> | KeyCall {
    const { name, written, known, args } = request
    this.commandCount++
    const { transaction, version, subscriptions, principal } = client
    const own = known?.isOwn === true ? this.own.get(name) : undefined
    if (own === undefined || !beforeLogin.includes(name)) {
      if (transaction === null) principal.authorize('client', 'run commands')
      else transaction.checked(() => principal.authorize('client', 'run commands'))
    }
    if (client.mode === 'sentinel' && !sentinelPortCommands.has(name))
      throw new RespError(unknownCommandError(written, args))
    // The protocol's own commands need no check here, because they reach data only through calls that the node rejects during a restore.
    const hold = own === undefined && name !== 'PING' ? this.connections.restoreHold() : null
    if (hold !== null) {
      transaction?.abort()
      throw hold
    }
    const isListening = version === 2 && !subscriptions.isEmpty
    if (isListening && !whileSubscribed.test(name))
      throw new RespError(
        `ERR Can't execute '${name.toLowerCase()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context`,
      )
    if (transaction !== null && !neverQueued.has(name)) return transaction.queue(name, args, own)
    if (own !== undefined) {
      if (transaction === null) checkArity(own.info, args)
      else transaction.checked(() => checkArity(own.info, args))
      this.checkRedirect(client, ownKeysOf(own.info, args))
      return own.run(client, args)
    }
    if (isListening && name === 'PING') return pongOf(args)
    if (isScan(name)) return this.execute(client, written, args)
    if (isBlockingRead(name, args)) return blockingRead(client, name, args)
    // The error for an unknown command quotes the name as it was written.
    const isServedHere = known?.command !== undefined && isServed(known.command)
    return helpFor(name, args) ?? this.start(client, isServedHere ? name : written, args)
  }

  /** Like `execute`, for a command without a cursor. */
  private start(client: RespClient, name: string, args: readonly Bytes[]): KeyCall {
    const command = this.findLocal(client, name, args)
    const shards = shardsCovered(client, command.name, args)
    const sequence = command.access === 'read' ? null : this.takeSequence()
    const started = new KeyCall(command, args, sequence, client.tracking?.calling(command.name))
    const signal = command.access === 'read' ? client.replySignal : client.signal
    const call = this.callOf(client, command.name, args, sequence, shards, signal)
    return started.start(client.principal.service, call)
  }

  /** Like `find`, but also throws the redirect of a command that belongs to another node. */
  private findLocal(client: RespClient, name: string, args: readonly Bytes[]): Command {
    const command = this.find(name, args)
    // Cluster clients cannot locate the keys of a non-Redis command, so it is forwarded instead of redirected.
    if (client.mode === 'cluster' && command.redis !== undefined)
      this.checkRedirect(client, keysOf(command, args))
    return command
  }

  /** `name` is the command as the client wrote it. */
  async execute(client: RespClient, name: string, given: readonly Bytes[]): Promise<RedisValue> {
    const upper = name.toUpperCase()
    const command = this.findLocal(client, name, given)
    // With a known position, the scan takes its place among the connection's calls at once.
    const args = isScan(upper)
      ? (withKnownPosition(client, upper, given) ?? (await withPosition(client, upper, given)))
      : given
    const reply = await this.call(client, command, args, shardsCovered(client, upper, args))
    rejectLostReply(command, args, reply)
    const value = redisValue(command, args, reply)
    return isScan(upper) ? withCursor(client, upper, args, value) : value
  }

  async call(
    client: RespClient,
    { name, access }: Pick<Command, 'name' | 'access'>,
    args: readonly Bytes[],
    shards?: ReadonlySet<number>,
    trace = client.trace,
  ): Promise<Reply> {
    if (client.mode === 'cluster' && name === exec.name) checkTransactionSlots(args)
    const sequence = access === 'read' ? null : this.takeSequence()
    const noteRevision = client.tracking?.calling(name)
    let received: Reply | null = null
    try {
      const call = this.callOf(client, name, args, sequence, shards, client.signal, trace)
      const { reply, revision } = await execute(client.principal.service, call)
      noteRevision?.(revision)
      received = reply
      return reply
    } finally {
      sequence?.settle()
      if (this.slowLog.sampler.isActive && name === exec.name)
        client.sample(name, args, received === null ? 0 : replyBytes(received), trace)
    }
  }

  /**
   * Redis clients cannot retry a write safely, so writes use a session of this node, which lets the router retry them without
   * applying them twice.
   */
  private callOf(
    client: RespClient,
    name: string,
    args: readonly Bytes[],
    sequence: SequenceNumber | null,
    shards: ReadonlySet<number> | undefined,
    signal: AbortSignal,
    trace = client.trace,
  ): Call {
    return {
      command: name,
      args,
      database: client.database,
      session: sequence && {
        id: sequence.id,
        sequence: sequence.sequence,
        ackedBelow: sequence.ackedBelow(),
      },
      isSessionOwn: true,
      isStationary: client.mode !== 'cluster',
      isNoTouch: client.isNoTouch,
      read: 'linearizable',
      forward: true,
      hops: 0,
      shard: null,
      shards,
      order: client.order,
      totalOrder: name === 'PING' || name === 'ECHO' ? undefined : client.totalOrder,
      isAlone: client.pipeline.isExclusive,
      timeoutMs: this.options.messageTimeoutMs,
      onRead: client.tracking?.onRead,
      signal,
      trace,
    }
  }

  /** Returns null if too many writes are pending. The write then gets a single attempt. */
  takeSequence(): SequenceNumber | null {
    const { time } = this.sessions
    if (time.isOutdated) time.set(this.options.node.status().timeMs)
    return this.sessions.take()
  }

  /** On the cluster port, throws CROSSSLOT, or MOVED if the keys belong to another node. */
  checkRedirect(client: RespClient, keys: readonly Bytes[]): void {
    if (client.redirects === null || keys.length === 0) return
    const slot = slotOf(keys[0]!)
    if (keys.some((key, i) => i > 0 && slotOf(key) !== slot))
      throw new RespError("CROSSSLOT Keys in request don't hash to the same slot")
    const node = client.redirects.targetOf(slot, this.map)
    if (node !== null) throw movedError(client, slot, node)
    client.lastSlot = slot
  }

  /** Throws if the command is unknown or its arguments are invalid. */
  find(name: string, args: readonly Bytes[]): ReturnType<typeof redisCommand> {
    try {
      return redisCommand(name, args)
    } catch (error) {
      if (isError(error, 'UNKNOWN_COMMAND')) throw new RespError(unknownCommandError(name, args))
      throw error
    }
  }

  errorText(error: Error): string {
    if (error instanceof RespError) return error.message
    if (hasCode(error)) return redisError(error)
    this.options.onUnexpected(error)
    return `ERR ${unexpectedErrorText}`
  }
}

/** As in Redis Cluster, all keys of a transaction must be in one slot. Throws CROSS_SHARD. */
function checkTransactionSlots(args: readonly Bytes[]): void {
  const keys = operationsOf(args).flatMap(each => keysOf(commands.get(each.command)!, each.args))
  for (const key of keys) checkOneSlot(keys[0]!, key)
}

/** A subscribed RESP2 client expects the reply to PING in the form of a message. */
function pongOf([message = Buffer.alloc(0)]: readonly Buffer[]): RedisValue {
  const items: RedisValue[] = [Buffer.from('pong'), message].map(value => ({ kind: 'bulk', value }))
  return { kind: 'array', items }
}
