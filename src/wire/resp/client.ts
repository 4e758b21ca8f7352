/** The state of one Redis connection. The pipeline and concurrency.ts keep its commands in order. */

import { setMaxListeners } from 'node:events'
import { isBlockingRead } from '../../base/api/redis-streams/read-arguments.ts'
import { hasCode } from '../../base/errors.ts'
import { type Bytes, toName } from '../../base/lib/bytes.ts'
import { commandUs, prices } from '../../base/lib/prices.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { CallOrder } from '../../cluster/node/routing/call-order.ts'
import { subjectOf } from '../../cluster/node/slow-log/subject.ts'
import { Trace } from '../../cluster/node/slow-log/trace.ts'
import { valueBytes } from '../../cluster/node/top/reply-bytes.ts'
import { TotalOrder } from '../../cluster/node/total-order/total-order.ts'
import { withoutRedundantOptions } from '../../core/commands/redis/redundant-options.ts'
import type { Aggregate, RedisValue } from '../../core/commands/redis/value.ts'
import { isScan } from '../../core/commands/shared/numeric-cursors.ts'
import { isLongValue } from '../../core/commands/shared/pages.ts'
import { unitsOf } from '../../core/commands/shared/work.ts'
import type { Principal } from '../auth/principal.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import {
  type ConcurrencyClass,
  exclusiveClass,
  Pipeline,
  type PipelineProtocol,
  pipelineLimits,
} from '../shared/pipeline.ts'
import type { ResponseParts } from '../shared/response-parts.ts'
import { sharedBytesMin } from '../shared/shared-messages.ts'
import type { Tally } from './client-totals.ts'
import { failedBeforeExecution } from './command-stats.ts'
import { KeyCall } from './key-call.ts'
import { WatchSet } from './multi/watch-set.ts'
import { ProtocolError, RespParser, respLimits } from './parser.ts'
import {
  type DispatcherPort,
  type RedisMode,
  type RedisRequest,
  type RespReply,
  scriptsAcrossGroup,
  type TrackingPort,
  type TransactionPort,
} from './ports.ts'
import { Redirects } from './redirects.ts'
import { CommandsInFlight, invitesRetry, mayChangeData } from './retry-errors.ts'
import { redisFactsOf } from './slow-words.ts'
import { Subscriptions } from './subscriptions.ts'
import type { RespError } from './values.ts'
import { type RespVersion, RespWriter } from './writer.ts'

/** The commands with which clients connect, check health and find nodes. They do not wait for a rewind. */
const withoutData =
  /^(PING|INFO|AUTH|HELLO|QUIT|RESET|CLIENT|COMMAND|CLUSTER|SENTINEL|ROLE|SLOWLOG|[PS]?(UN)?SUBSCRIBE)$/

type Request =
  | RedisRequest
  | { readonly kind: 'too-large'; readonly error: Error }
  | { readonly kind: 'malformed'; readonly reason: string }

const noResponse = Buffer.alloc(0)

export class RespClient implements PipelineProtocol<Request> {
  readonly connection: Connection
  readonly pipeline: Pipeline<Request>
  readonly isDense = true
  readonly id: number
  readonly order = new CallOrder()
  private readonly inFlight = new CommandsInFlight()
  private ownTotalOrder: TotalOrder | null = null
  /** Aborts when the connection is closed. */
  readonly signal: AbortSignal
  /** Also aborts once replies no longer reach the client. It is for commands whose only effect is their reply. */
  readonly replySignal: AbortSignal
  readonly library = { name: '', version: '' }
  readonly mode: RedisMode
  readonly dispatcher: DispatcherPort<RespClient>
  readonly sinceMs: number
  readonly subscriptions: Subscriptions
  readonly tally: Tally = { isActive: false, counted: null }
  principal: Principal
  version: RespVersion = 2
  /** The selected database. A change waits for earlier commands, so it is constant while a command runs. */
  database = 0
  /** CLIENT REPLY. `skip`: the next command gets no reply. `skipped`: the current one gets none. */
  replies: 'on' | 'off' | 'skip' | 'skipped' = 'on'
  isNoTouch = false
  /** Only CLIENT LIST shows it. In Redis, it exempts a connection from `maxmemory-clients`, which a node does not have. */
  isNoEvict = false
  /** CLIENT MAINT_NOTIFICATIONS, and the slot of the latest command with keys. Both are for redirect-clients.ts. */
  wantsMaintenancePushes = false
  lastSlot: number | null = null
  /** Null unless the connection is to the cluster port. */
  readonly redirects: Redirects | null
  /** The commands on keys that the latest chunk has completed. */
  private keyedInChunk = 0
  /** Null unless CLIENT TRACKING is on. */
  tracking: TrackingPort<RespClient> | null = null
  /** The latest known command that has started, from `fullNameOf`, and when the latest command started. */
  lastCommand = 'NULL'
  lastCommandMs: number
  /** The trace of the latest command. A command that overlaps with later ones must read this field before it first waits. */
  trace = new Trace()
  private hasRunScript = false
  transaction: TransactionPort<RespClient> | null = null
  watched = new WatchSet()
  /** Whether the latest blocking command had a timeout. */
  hasTimeout = false
  /** Called once the connection takes no more commands or messages, as after QUIT or CLIENT KILL. */
  readonly endListeners = new Set<() => void>()
  isEnding = false
  private readonly abort = new AbortController()
  private readonly replyAbort = new AbortController()
  private readonly parser = new RespParser({
    command: (written, args) => this.parsed(written, args),
    skipped: error => this.pipeline.enqueue({ kind: 'too-large', error }, 0),
  })
  /** The commands queued since MULTI, which outlive their replies. */
  private queued: CallMemory | null = null
  /** Ends the wait of a blocking command. */
  private blocked: AbortController | null = null
  /** True once the blocking command has found that it must wait. Until then, the end of the client's input does not cancel it. */
  private isWaiting = false
  /** The number of commands that have blocked. */
  private blocks = 0
  /** A blocking read is shown as `lastCommand` only once it waits or ends, so that CLIENT UNBLOCK works as soon as CLIENT LIST shows it. */
  private unshownCommand: string | null = null
  private isMalformed = false

  constructor(connection: Connection, dispatcher: DispatcherPort<RespClient>, mode: RedisMode) {
    this.connection = connection
    this.dispatcher = dispatcher
    this.mode = mode
    this.redirects = mode === 'cluster' ? new Redirects(this.library, dispatcher.options.clock) : null
    this.id = dispatcher.nextId()
    this.sinceMs = dispatcher.options.clock.now()
    this.lastCommandMs = this.sinceMs
    dispatcher.stats.connections++
    this.principal = connection.credentials.connected()
    this.subscriptions = new Subscriptions(this, turnBudgetOf(dispatcher.options.clock))
    dispatcher.clients.set(this.id, this)
    this.signal = this.abort.signal
    this.replySignal = this.replyAbort.signal
    // Every command in flight may listen.
    setMaxListeners(0, this.signal, this.replySignal)
    this.pipeline = new Pipeline(connection, this, dispatcher.options.clock)
    dispatcher.totals.noteActive(this)
  }

  /** The user's name as Redis reports it. */
  get user(): string {
    return this.principal.user ?? 'default'
  }

  get clientName(): string {
    return this.connection.clientName
  }

  set clientName(name: string) {
    this.connection.clientName = name
  }

  /**
   * Whether the connection's commands keep their order across shards. Only database 0 has several shards, and Redis Cluster promises no
   * such order.
   */
  get isOrderTotal(): boolean {
    return (
      this.database === 0 &&
      this.mode === 'standalone' &&
      this.dispatcher.options.hasUnorderedPipelines !== true
    )
  }

  /**
   * The order across shards that the starting command must enter, besides the order of its own shards. A command that runs alone needs
   * none.
   */
  get totalOrder(): TotalOrder | undefined {
    const { pipeline } = this
    if (this.isOrderTotal ? pipeline.isExclusive : pipeline.runningGroup !== scriptsAcrossGroup)
      return undefined
    this.ownTotalOrder ??= this.newTotalOrder()
    return this.ownTotalOrder
  }

  /** This is separate from the getter, where these closures would cost every command an allocation. */
  private newTotalOrder(): TotalOrder {
    const { pipeline, dispatcher } = this
    return new TotalOrder({
      takeSequence: () => dispatcher.takeSequence(),
      isBackedUp: () => pipeline.waitsForClient(),
      expectsCalls: () => pipeline.isDeferred,
      // NOLOOP recognizes the connection's own changes by their revisions, except those of scripts.
      needsRevision: ({ command }) => {
        if (this.tracking?.settings.isNoLoop !== true) return false
        const known = dispatcher.lookUp(command)?.command
        return known?.access !== 'read' && known?.keys !== 'script'
      },
    })
  }

  get isBlocked(): boolean {
    return this.blocked?.signal.aborted === false
  }

  /** Replies to the commands that have started, drops all others, and closes. */
  end(): void {
    this.pipeline.end()
  }

  /** Returns the connection to its initial state. */
  reset(): void {
    this.tracking?.close()
    this.subscriptions.clear()
    this.principal = this.connection.credentials.connected()
    this.version = 2
    this.clientName = ''
    this.database = 0
    this.replies = 'on'
    this.isNoTouch = this.isNoEvict = this.wantsMaintenancePushes = false
    this.transaction = null
    this.watched = new WatchSet()
  }

  /** Sends something that no command asked for. */
  push(encoded: Buffer): void {
    if (this.keepsUp()) this.pipeline.push(encoded, true)
  }

  /** Sends encoded messages that other connections get too. Short ones are copied into one buffer. */
  pushMessages(messages: readonly Buffer[]): void {
    const { pipeline } = this
    for (let from = 0; from < messages.length && this.keepsUp(); ) {
      const first = messages[from]!
      let to = from + 1
      if (first.length >= sharedBytesMin) pipeline.pushShared(first)
      else {
        while (to < messages.length && messages[to]!.length < sharedBytesMin) to++
        pipeline.push(to === from + 1 ? first : Buffer.concat(messages.slice(from, to)), true)
      }
      from = to
    }
    pipeline.flushPushed()
  }

  /**
   * Runs a command that may wait. `signal` aborts when it must stop waiting and take nothing more. The command calls `onWait` once
   * it knows that it has to wait.
   */
  async block(
    hasTimeout: boolean,
    run: (signal: AbortSignal, onWait: () => void) => Promise<RedisValue>,
  ): Promise<RedisValue> {
    const { pipeline } = this
    const blocked = new AbortController()
    if (pipeline.isGone || this.isEnding) blocked.abort()
    const onWait = () => {
      this.isWaiting = true
      if (pipeline.isInterrupted) blocked.abort()
    }
    this.isWaiting = false
    this.blocked = blocked
    this.hasTimeout = hasTimeout
    this.blocks++
    this.dispatcher.totals.noteActive(this)
    this.showCommand()
    pipeline.setBlocked(true)
    try {
      const reply = await run(blocked.signal, onWait)
      // The client left while the command waited. As in Redis, the commands after it never run.
      if (pipeline.isInterrupted && (reply.kind === 'null-array' || reply.kind === 'null')) this.end()
      return reply
    } finally {
      this.blocked = null
      pipeline.setBlocked(false)
      this.tracking?.unblocked()
    }
  }

  /** Ends the wait of a blocking command, as a timeout or with an error. Returns false if no command is waiting. */
  unblock(error?: RespError): boolean {
    if (!this.isBlocked) return false
    this.blocked!.abort(error)
    this.dispatcher.totals.noteActive(this)
    return true
  }

  get origin(): Pick<Trace, 'client' | 'user' | 'clientName'> {
    return { client: this.connection.from, user: this.principal.user, clientName: this.clientName }
  }

  /** Passes a finished call to the sampler of `top`. */
  sample(name: string, args: readonly Bytes[], replyBytes: number, trace: Trace): void {
    this.dispatcher.slowLog.sampler.note(this.origin, trace, name, args, this.database, replyBytes)
  }

  parse(chunk: Buffer): number {
    if (this.isMalformed) return 0
    this.dispatcher.totals.noteActive(this)
    this.keyedInChunk = 0
    const isFresh = this.inFlight.unstartedCount + this.parser.incompleteBytes === 0
    try {
      this.parser.push(chunk)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      this.isMalformed = true
      this.pipeline.enqueue({ kind: 'malformed', reason: error.message }, 0)
    }
    const { incompleteBytes } = this.parser
    // No command of the chunk has started yet, so this already applies to the first one.
    if (this.redirects !== null) {
      this.redirects.hasPipelined ||= this.keyedInChunk > (incompleteBytes > 0 ? 0 : 1)
      this.redirects.isCommandAlone = isFresh && this.inFlight.unstartedCount === 1 && incompleteBytes === 0
    }
    return incompleteBytes
  }

  nameOf(request: Request): string {
    return (request.kind === 'command' && request.known?.name) || 'a request'
  }

  costOf(request: Request): number {
    if (request.kind !== 'command') return 0
    const { known, args, bytes } = request
    const isExec = this.transaction !== null && request.name === 'EXEC'
    const units = isExec ? this.transaction!.units : unitsOf(known?.command, args)
    const isUnknown = !this.hasRunScript && known?.command?.keys === 'script'
    // A call without a bound, such as XREADGROUP without COUNT, usually finds little. If it finds much, its measured cost corrects the
    // estimate.
    const us = commandUs(Number.isFinite(units) ? units : 0, bytes) + (isUnknown ? prices.unknownScript : 0)
    return this.connection.costs.expectedMs(us / 1_000, request.name)
  }

  shardOf(request: Request): number | null {
    if (this.isOrderTotal || this.database !== 0) return null
    // In these states, a command depends on the one before it.
    if (this.transaction !== null || this.tracking !== null || this.replies === 'skip') return null
    if (request.kind !== 'command' || request.known?.isOwn !== false || isScan(request.name)) return null
    return this.dispatcher.shards.ofCall(request.known.command, request.args[0], request.args.length)
  }

  concurrencyOf(request: Request): ConcurrencyClass {
    if (request.kind !== 'command') return exclusiveClass
    return this.dispatcher.concurrencyOf(this, request)
  }

  passesHold(request: Request): boolean {
    return request.kind !== 'command' || withoutData.test(request.name)
  }

  start(request: Request, respond: (response: ResponseParts) => void): void {
    if (request.kind === 'malformed') {
      respond(new RespWriter(this.version).error(`ERR Protocol error: ${request.reason}`).finish())
      this.end()
      return
    }
    if (request.kind === 'command' && isHttp(request)) {
      this.connection.reportDenied('connection', 'it sent an HTTP request to a Redis port')
      this.pipeline.forceClose()
      respond(noResponse)
      return
    }
    if (this.replies === 'skip') this.replies = 'skipped'
    const { tracking, blocks, inFlight } = this
    const startedMs = this.dispatcher.options.clock.now()
    const trace = new Trace()
    trace.shareWaitMs = this.connection.costs.takeShareWaitMs()
    // A batch of the total order can wait for its own later commands, so these commands get no `ReplyTurn` (routing/reply-budget.ts).
    trace.turn = this.isOrderTotal ? null : this.connection.costs.turn
    this.trace = trace
    const isQueued = this.transaction !== null && request.kind === 'command' && request.name !== 'EXEC'
    this.lastCommandMs = startedMs
    const mayWrite = request.kind === 'command' && !isQueued && mayChangeData(request)
    if (request.kind === 'command') {
      inFlight.noteStarted(mayWrite)
      this.unshownCommand = this.dispatcher.fullNameOf(request)
      if (isQueued || !isBlockingRead(request.name, request.args)) this.showCommand()
      tracking?.starting(request)
    }
    const result = this.run(request)
    tracking?.started()
    // Read after the command has run, because CLIENT REPLY also applies to its own reply.
    const isSilent = this.replies !== 'on'
    if (this.replies === 'skipped') this.replies = 'on'
    const reply = (value: RespReply | Error) => {
      // A blocking command runs alone, so if `blocks` has changed, this command has blocked. Its wait does not count as latency.
      if (request.kind === 'command')
        this.record(request, value, isQueued || this.blocks !== blocks ? null : startedMs, trace)
      // The dispatcher samples a transaction as one call, with the keys of its commands.
      if (this.dispatcher.slowLog.sampler.isActive && request.kind === 'command' && !isQueued)
        this.sampleRequest(request, value, trace)
      // After a forced close the pipeline writes nothing more, so no later reply can be mistaken for this one.
      const isDropped = isSilent || this.connection.isForceClosed
      const isRetryable = hasCode(value) && invitesRetry(value.message)
      if (request.kind === 'command') inFlight.noteAnswered(mayWrite && isRetryable)
      // The reply is deferred, so that all commands that fail together with this one are counted before it is encoded.
      if (isRetryable)
        queueMicrotask(() => respond(this.encode(value, isDropped || this.connection.isForceClosed)))
      else if (isDropped || value instanceof Error || value.kind === 'pushes' || !isLongValue(value))
        respond(this.encode(value, isDropped))
      else this.encodeLong(value, respond)
      // The client is gone and a shard is unavailable, so the remaining commands are dropped. Each further write could wait for a whole
      // timeout too, and the last would take effect long after the client left.
      if (this.pipeline.isGone && isOutage(request, value)) this.abandoned()
    }
    if (result instanceof KeyCall) result.onReply = reply
    else if (result instanceof Promise) result.then(reply, reply)
    else reply(result)
  }

  interrupt(): void {
    if (this.isWaiting) this.blocked?.abort()
  }

  gone(): void {
    // An element that is popped for a client that has gone is lost.
    this.blocked?.abort()
    this.replyAbort.abort()
  }

  abandoned(): void {
    this.ownTotalOrder?.abandon()
    this.pipeline.abandon()
  }

  sent(): void {
    this.ownTotalOrder?.resume()
  }

  resumed(): void {
    this.ownTotalOrder?.resume()
  }

  /** From now on, other clients see this connection as gone, although its socket stays open until its client has read the last replies. */
  ending(): void {
    this.isEnding = true
    this.blocked?.abort()
    this.tracking?.close()
    this.subscriptions.clear()
    this.dispatcher.clients.delete(this.id)
    this.dispatcher.totals.noteActive(this)
    for (const listener of this.endListeners) listener()
    this.endListeners.clear()
  }

  closed(): void {
    // This may be the second call of `ending`. A command that was still running may have subscribed since the first.
    this.ending()
    this.dispatcher.totals.noteClosed(this)
    this.gone()
    this.abort.abort()
    this.ownTotalOrder?.abandon()
    this.queued?.close()
  }

  /** A publisher cannot be slowed down, so a subscriber that falls behind is disconnected. */
  private keepsUp(): boolean {
    const max = pipelineLimits.responseBytesMax
    this.dispatcher.totals.noteActive(this)
    if (this.pipeline.unreadMessageBytes <= max) return true
    this.connection.dropSlowSubscriber(max)
    return false
  }

  private showCommand(): void {
    this.lastCommand = this.unshownCommand ?? this.lastCommand
    this.unshownCommand = null
  }

  private parsed(written: string, given: readonly Buffer[]): void {
    let bytes = 64 + written.length + respLimits.argumentOverheadBytes
    for (const { length } of given) bytes += length + respLimits.argumentOverheadBytes
    const known = this.dispatcher.lookUp(written)
    const name = known?.name ?? written.toUpperCase()
    if (this.redirects !== null && known !== null && (known.command?.keys ?? 'none') !== 'none')
      this.keyedInChunk++
    const args = withoutRedundantOptions(name, given)
    this.inFlight.noteReceived()
    this.pipeline.enqueue({ kind: 'command', written, name, known, args, bytes }, bytes)
  }

  private run(
    request: Exclude<Request, { kind: 'malformed' }>,
  ): RespReply | Error | Promise<RespReply> | KeyCall {
    try {
      if (request.kind === 'command') return this.dispatcher.run(this, request)
      this.transaction?.abort()
      return request.error
    } catch (error) {
      return error as Error
    } finally {
      this.countQueued(request.kind === 'command' ? request.bytes : 0)
    }
  }

  /** Adds a finished command to the statistics and, if it was slow, to the slow log. */
  private record(
    request: RedisRequest,
    result: RespReply | Error,
    startedMs: number | null,
    trace: Trace,
  ): void {
    const { name, known, args } = request
    const { dispatcher } = this
    const { stats, slowLog } = dispatcher
    // An unknown name is never stored: it may be a password that was typed in the wrong place.
    if (known === null) return
    const stat = stats.statOf(name)
    this.showCommand()
    if (result instanceof Error) {
      if (failedBeforeExecution(result)) {
        stat.rejections++
        return
      }
      stat.failures++
    } else if ((name === 'GET' || name === 'MGET') && result.kind !== 'pushes') {
      if (isLongValue(result))
        void turnBudgetOf(dispatcher.options.clock).run(name, stats.noteLookups(result))
      else stats.noteLookup(result)
    }
    stat.calls++
    if (startedMs === null) return
    this.connection.costs.note(trace.delayingUs, name)
    this.hasRunScript ||= known.command?.keys === 'script'
    const nowMs = dispatcher.options.clock.now()
    const tookUs = (nowMs - startedMs) * 1_000
    stat.addDuration(tookUs)
    if (known.subcommands !== undefined)
      stats.subcommandStatOf(dispatcher.fullNameOf(request)!).addDuration(tookUs)
    if (!slowLog.isSlow(trace, startedMs, nowMs)) return
    const call = {
      protocol: 'redis',
      client: this.connection.from,
      command: name,
      subject: subjectOf(name, args, this.database),
      error: result instanceof Error ? result : null,
      redis: redisFactsOf(name, args, this.clientName),
    } as const
    slowLog.add(call, trace, startedMs, nowMs)
  }

  private sampleRequest({ name, known, args }: RedisRequest, result: RespReply | Error, trace: Trace): void {
    const isError = result instanceof Error
    if (known === null || name === 'MULTI' || name === 'EXEC' || (isError && failedBeforeExecution(result)))
      return
    // The size of a login would reveal the length of its password.
    const counted = name === 'AUTH' || name === 'HELLO' ? [] : args
    this.sample(name, counted, isError || result.kind === 'pushes' ? 0 : valueBytes(result), trace)
  }

  private countQueued(bytes: number): void {
    if (this.transaction === null || this.transaction.isAborted) {
      this.queued?.close()
      this.queued = null
      return
    }
    this.queued ??= this.connection.startCall()
    this.queued.add(bytes)
  }

  private encode(value: RespReply | Error, isSilent: boolean): ResponseParts {
    const writer = new RespWriter(this.version)
    this.dispatcher.totals.noteActive(this)
    if (value instanceof Error) {
      // Also for a silent command, because this reports unexpected errors.
      const own = this.dispatcher.errorText(value)
      // Cluster clients repeat only the commands that have failed.
      const isUnsafe =
        this.mode !== 'cluster' &&
        invitesRetry(own) &&
        (this.inFlight.mayWrite || this.pipeline.inputBytes > 0)
      const text = isUnsafe ? `ERR ${own}` : own
      this.dispatcher.stats.noteError(text)
      if (!isSilent) writer.error(text)
    } else if (value.kind === 'pushes') for (const items of value.items) writer.push(items)
    else if (!isSilent) writer.value(value)
    return writer.finishParts()
  }

  private encodeLong(value: Aggregate, respond: (response: ResponseParts) => void): void {
    this.dispatcher.totals.noteActive(this)
    this.pipeline.respondInIncrements(new RespWriter(this.version).long(value), valueBytes(value), respond)
  }
}

/** Whether a write has failed because its shard is unavailable. */
function isOutage(request: Request, result: RespReply | Error): boolean {
  if (request.kind !== 'command' || request.known?.command?.access === 'read') return false
  return hasCode(result) && (result.kind === 'unavailable' || result.kind === 'outcome_unknown')
}

const httpMethods: ReadonlySet<string> = new Set(['POST', 'PUT', 'PATCH', 'DELETE', 'HEAD', 'OPTIONS', 'PRI'])

/**
 * A web page can make a browser send an HTTP request to any port, and each line of its body would run as a command. Every
 * such request has a request line and a Host header before its body.
 */
function isHttp({ name, known, args }: RedisRequest): boolean {
  if (known !== null) return false
  if (name === 'POST' || name.startsWith('HOST:')) return true
  return args.length === 2 && httpMethods.has(name) && toName(args[1]!).startsWith('HTTP/')
}
