/**
 * Runs clients' scripts. It translates EVAL and EVALSHA to SCRIPT.RUN in the shard of the first key, supplies what the
 * shard reports missing (commands/scripts/outcome.ts), and publishes the script's messages after the commit. A script that
 * uses keys of several shards runs on this node instead, as an interactive transaction (across.ts).
 *
 * All attempts of a call use its session. An attempt that ends in a retry request leaves no trace there, and any other
 * attempt is recognized by the same shard, which is also the primary shard of the transaction. The script is therefore
 * applied at most once.
 */

import { shardOfKey } from '../../../base/api/databases.ts'
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { hasCode, notReady, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, emptyBytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { prices } from '../../../base/lib/prices.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'
import { scriptError } from '../../../core/commands/scripts/engine.ts'
import type { Grants } from '../../../core/commands/scripts/grants.ts'
import { type Finished, finishedIn, retryRequestIn } from '../../../core/commands/scripts/outcome.ts'
import { noPositions, requestArgs } from '../../../core/commands/scripts/request.ts'
import { internalNames } from '../../../core/commands/scripts/run.ts'
import {
  type Evaluation,
  evaluationOf,
  isEvaluation,
  isScriptFlush,
  isScriptKill,
} from '../../../core/commands/scripts/scripts.ts'
import type { ScriptSource } from '../../../core/commands/scripts/source.ts'
import { atomicArgs } from '../../../core/commands/server/atomic.ts'
import { rejectedReply, rejectionIn } from '../../../core/commands/server/exec.ts'
import type { RecallPosition } from '../../../core/commands/shared/numeric-cursors.ts'
import { count, nested, nil, valueOrNil } from '../../../core/commands/shared/replies.ts'
import { rejectAbove } from '../../../core/metadata/feature-level.ts'
import type { Evictor } from '../eviction/evictor.ts'
import { Component } from '../part.ts'
import { type Call, type CallResult, changedCall } from '../ports.ts'
import type { Channels } from '../pubsub/channels.ts'
import { requireSharding } from '../require.ts'
import type { CallGate } from '../routing/call-gate.ts'
import { type CallOrder, KeptTicket, type Ticket } from '../routing/call-order.ts'
import type { NodeContext } from '../routing/context.ts'
import { countdown } from '../routing/located-call.ts'
import type { PublishTicket } from '../routing/publish-ticket.ts'
import type { SlowLog } from '../slow-log/slow-log.ts'
import { SharedTrace } from '../slow-log/trace.ts'
import { type Interaction, retriedSessionOf } from '../transactions/transactions.ts'
import { procedureOf } from './across.ts'
import { type BodiesOptions, confirmationMs, ScriptBodies } from './bodies.ts'
import { findEarlierResult, missingSha } from './earlier-result.ts'
import type { ScriptMode } from './ports.ts'
import { ScriptCall } from './script-call.ts'
import { ScriptModes } from './script-modes.ts'

export interface ScriptsOptions
  extends BodiesOptions,
    Pick<NodeContext, 'commands' | 'sharding' | 'metadata' | 'random' | 'subscribers'> {
  /** See `Router.submit`. */
  readonly execute: (call: Call, run?: () => Promise<CallResult>) => Promise<CallResult>
  readonly interact: (interaction: Interaction) => Promise<CallResult>
  /** Notifies the calls that wait in a shard that their queue is making progress (routing/busy-shards.ts). */
  readonly noteBusy: (shard: number) => void
  /** Keeps the shard count fixed during a call, because a script's request states the count, and its attempts share a position. */
  readonly gate: Pick<CallGate, 'keepCount'>
  readonly recallPosition: RecallPosition
  /** Runs SCRIPT KILL. */
  readonly kill: () => Promise<CallResult>
  readonly channels: Pick<Channels, 'send'>
  readonly slowLog: Pick<SlowLog, 'follow'>
  readonly evictor?: Pick<Evictor, 'isFull' | 'noteUse'>
}

/** The attempts of one call, besides those for cursors. Only a custom access model needs more than three. */
const attemptsMax = 64

/** A call's position among those of its client: in its shard, and for its messages. */
interface Position {
  readonly kept: KeptTicket
  readonly publishing: PublishTicket | undefined
  /** The call leaves any queue when this returns 0. Null if its caller has no deadline. */
  readonly startLeftMs: (() => number) | null
}

/** What the attempts of a call have found out so far. */
interface ScriptState {
  readonly position: Position
  readonly shardCount: number
  readonly caller: number
  /** See `ScriptBodies.fetch`. */
  readonly arrivals: number
  deadline: number
  routingKey: Bytes
  shard: number
  grants: Grants | null
  /** See `ScriptRequest`. */
  positions: ReadonlyMap<string, Bytes>
  /** The bodies that the next attempt carries, by SHA-1. Null marks a script that is not stored. */
  readonly bodies: Map<string, Bytes | null>
}

export class Scripts extends Component<ScriptsOptions> {
  readonly bodies = new ScriptBodies(this.options)
  /** The price of the scripts across shards that this node has run. */
  spentUs = 0
  private readonly modes = new ScriptModes(this.options)

  /** Runs a client's call if it contains a script, and returns null otherwise. */
  execute(call: Call): Promise<CallResult> | null {
    if (call.hops > 0) return null
    const { commands } = this.options
    const command = commands.get(call.command) ?? commands.get(call.command.toUpperCase())
    if (command === undefined || !mayInvolveScripts(command)) return null
    try {
      const statements = call.parsed?.statements
      if (statements?.some(each => isEvaluation(each.command)) === false) return null
      const operations =
        statements?.map(parsed => ({ command: parsed.command.name, args: parsed.args, parsed })) ??
        (call.args.length === 0 ? null : (command.operations?.(call.args) ?? null))
      const called = operations?.map(each => commands.get(each.command)) ?? [command]
      const internal = called.find(each => each?.isRouted === true)
      if (internal !== undefined) throw new RoundhouseError('UNKNOWN_COMMAND', { command: internal.name })
      const scripting = called.find(each => each?.redis?.group === 'scripting')
      if (scripting === undefined) return null
      if (isScriptFlush(command, call.args)) return this.flush(call)
      if (isScriptKill(command, call.args)) return this.options.kill()
      if (!called.some(isEvaluation)) return null
      // The slow log gets the client's call instead of each attempt.
      const isLogged = call.trace?.protocol != null
      const attempted = isLogged ? changedCall(call, { trace: new SharedTrace([call.trace]) }) : call
      const scriptCall = new ScriptCall(attempted, command, operations, commands)
      this.options.evictor?.noteUse(call, command, scriptCall.keys)
      // No leader checks the level of the other commands if the call runs across shards.
      if (operations !== null) rejectAbove(this.options.metadata(), scriptCall.statements, commands)
      const start = () => this.options.gate.keepCount(() => this.start(scriptCall))
      return isLogged ? this.options.slowLog.follow(call, start) : start()
    } catch (error) {
      return Promise.reject(error)
    }
  }

  private async flush(call: Call): Promise<CallResult> {
    this.bodies.forgetAll()
    const result = await this.options.execute(call)
    // The margin covers clocks that run at different rates.
    await sleep(this.options.clock, 1.25 * confirmationMs)
    return result
  }

  /** The mode of EVAL or one of its variants in database 0. */
  modeOf(command: Command, args: readonly Bytes[]): ScriptMode {
    try {
      const script = evaluationOf(command, args)
      return this.modes.of({ scripts: [script], keys: script.keys.filter(key => key.length > 0) }, 0)
    } catch {
      // The call is malformed, which it reports when it runs.
      return 'alone'
    }
  }

  /** Throws if the call is malformed. */
  mayPublish(command: Command, args: readonly Bytes[]): boolean {
    return this.modes.mayPublish(evaluationOf(command, args).sha)
  }

  /** Takes the call's position among those of its client at once. */
  private async start(scriptCall: ScriptCall): Promise<CallResult> {
    const { call, keys } = scriptCall
    const { order, callerTimeoutMs } = call
    const startLeftMs = callerTimeoutMs === undefined ? null : countdown(this.options.clock, callerTimeoutMs)
    requireSharding(this.options)
    const position = { kept: new KeptTicket(), publishing: order?.followAll(), startLeftMs }
    let tickets: Ticket[] = []
    try {
      if (order === undefined) return await this.run(scriptCall, position, call)
      const mode = this.modes.of(scriptCall, call.database ?? 0)
      if (needsAllShards(scriptCall, mode)) return await this.runInAllQueues(scriptCall, position, order)
      if (mode !== 'across' && mode !== 'alone') return await this.run(scriptCall, position, call)
      // The call holds up the later ones in each shard that it names, instead of joining a bundle.
      const shards = new Set(keys.map(key => this.shardOf(key, call)))
      tickets = [...shards].map(shard => order.enter(shard, null))
      for (const { previous } of tickets) if (previous !== null) await previous
      call.chain?.check()
      return await this.run(scriptCall, position, changedCall(call, { order: undefined }))
    } catch (error) {
      call.chain?.noteFailure(error)
      throw error
    } finally {
      for (const ticket of tickets) ticket.leave()
      position.kept.leave()
      position.publishing?.leave()
    }
  }

  private async runInAllQueues(
    scriptCall: ScriptCall,
    position: Position,
    order: CallOrder,
  ): Promise<CallResult> {
    const { call } = scriptCall
    const reservation = order.enterAll()
    try {
      await position.publishing?.previous
      // The earlier writes of a caller that has gone may have been dropped.
      if (call.signal?.aborted === true) throw notReady('the caller has gone')
      return await this.run(scriptCall, position, unordered(call))
    } finally {
      for (const shard of reservation.keys()) this.options.noteBusy(shard)
      order.leaveAll(reservation)
    }
  }

  private shardOf(key: Bytes, { database = 0 }: Call): number {
    return shardOfKey(key, database, this.options.sharding())
  }

  /** The first attempt starts synchronously, or else reserves the call's position, so that a connection's calls keep their order. */
  private async run(scriptCall: ScriptCall, position: Position, call: Call): Promise<CallResult> {
    const { scripts, keys } = scriptCall
    const { clock, random } = this.options
    const { shardCount } = requireSharding(this.options)
    const routingKey = keys[0] ?? fromLatin1(scripts[0]!.sha)
    const shard = this.shardOf(routingKey, call)
    const state: ScriptState = {
      position,
      shardCount,
      caller: random.below(2 ** 48),
      arrivals: this.bodies.arrivals,
      deadline: clock.now() + call.timeoutMs,
      routingKey,
      shard,
      grants: call.access?.grants(keys) ?? null,
      positions: noPositions,
      bodies: new Map(),
    }
    for (const { sha, body } of scripts) if (body !== null) this.modes.learn(sha, body)
    if (this.modes.spansShards(keys, call.database ?? 0)) return this.across(scriptCall, state)
    const absent = scripts.filter(
      ({ sha, body }) => body !== null || !this.bodies.isAt(shard, sha, call.order),
    )
    if (absent.length === 0) return this.attemptAll(scriptCall, state, call)
    for (const { sha, body } of absent) if (body !== null) state.bodies.set(sha, body)
    const ends = absent.map(({ sha, body }) => this.bodies.bring(shard, sha, body, call.order))
    const mustFetch = absent.some(({ sha }) => !state.bodies.has(sha))
    try {
      if (mustFetch) {
        position.kept.ticket = call.order?.enter(shard, null) ?? null
        await position.kept.ticket?.previous
        await this.fetchBodies(absent, state)
      }
      return await this.attemptAll(scriptCall, state, call)
    } finally {
      for (const end of ends) end()
    }
  }

  private async fetchBodies(scripts: readonly Evaluation[], state: ScriptState): Promise<void> {
    const wanted = new Set(scripts.map(({ sha }) => sha).filter(sha => !state.bodies.has(sha)))
    for (const sha of wanted) {
      const body = await this.bodies.fetch(sha, this.timeLeft(state), state.arrivals)
      state.bodies.set(sha, body)
      if (body !== null) this.modes.learn(sha, body)
    }
  }

  private timeLeft({ deadline }: ScriptState): number {
    return Math.max(1, deadline - this.options.clock.now())
  }

  private async attemptAll(scriptCall: ScriptCall, state: ScriptState, first: Call): Promise<CallResult> {
    const { call, scripts, keys, statements } = scriptCall
    let mayMove = keys.length === 0 && statements.length === 1
    let next = first.order === undefined ? first : changedCall(first, { kept: state.position.kept })
    for (let attempt = 0; attempt < attemptsMax + state.positions.size; attempt++) {
      // A later attempt may follow one that is still in flight, and a client with its own session may retry at any time.
      const isOnlyCopy = attempt === 0 && call.isSessionOwn === true && scriptCall.transaction === null
      const running = this.attempt(scriptCall, state, next, isOnlyCopy)
      const result = await (mayMove ? this.orEarlierResult(scriptCall, state, running) : running)
      // The attempt may have waited for a busy shard beyond the deadline.
      state.deadline = this.options.clock.now() + call.timeoutMs
      const replies = scriptCall.split(result.reply)
      const retryRequest = retryRequestIn(replies[0]!)
      if (retryRequest === null) {
        this.modes.observe(scriptCall, false)
        const reply = await this.finish(scriptCall, state, replies, true)
        return { ...result, reply }
      }
      next = changedCall(next, { forward: true })
      if (retryRequest.kind === 'script') {
        // The scripts were probably flushed at another node.
        this.bodies.forgetAll()
        await this.fetchBodies(scripts, state)
      } else if (retryRequest.kind === 'right') {
        const list = [...state.grants!.list, call.access!.decide(retryRequest.need)]
        state.grants = { list, isComplete: false }
      } else if (retryRequest.kind === 'cursor') {
        const position = await this.options.recallPosition(retryRequest.id)
        state.positions = new Map(state.positions).set(retryRequest.id, position ?? emptyBytes)
      } else if (retryRequest.kind === 'moved' && mayMove) {
        mayMove = false
        next = unordered(call)
        state.routingKey = retryRequest.key
        state.shard = this.shardOf(retryRequest.key, call)
      } else {
        this.modes.observe(scriptCall, true)
        return this.across(scriptCall, state)
      }
    }
    throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'rights' })
  }

  /** Replaces NO_SCRIPT with the result of an earlier attempt of the caller that moved to another shard. */
  private async orEarlierResult(
    scriptCall: ScriptCall,
    state: ScriptState,
    running: Promise<CallResult>,
  ): Promise<CallResult> {
    const { call, statements, scripts, transaction } = scriptCall
    const isRead = transaction === null && scripts[0]!.isReadOnly
    if (retriedSessionOf(call) === null || (call.database ?? 0) !== 0 || isRead) return running
    const rejectionOf = ({ reply }: CallResult) => rejectionIn(scriptCall.split(reply)[0]!)
    if (!hasCode(await running.then(rejectionOf, error => error), 'NO_SCRIPT')) return running
    const query = {
      transaction,
      statements: [{ ...statements[0]!, script: { ...scripts[0]!, sha: missingSha } }],
    }
    const missing = { ...state, bodies: new Map([[missingSha, null]]) }
    const earlier = await findEarlierResult(state.shardCount, async shard => {
      const result = await this.attempt(query, missing, { ...unordered(call), shard })
      return rejectionOf(result) === undefined ? result : null
    })
    return earlier ?? running
  }

  private attempt(
    { statements, transaction }: Pick<ScriptCall, 'statements' | 'transaction'>,
    state: ScriptState,
    call: Call,
    isOnlyCopy = false,
  ): Promise<CallResult> {
    const { routingKey, shardCount, caller, grants, bodies } = state
    const carried = new Set<string>()
    const operations = statements.map(statement => {
      if (statement.script === null) return statement
      const { sha, keys, args, isReadOnly } = statement.script
      // The first script of a transaction stores the body for the others, unless it is rolled back.
      const body = carried.has(sha) && statement.script.body === null ? undefined : bodies.get(sha)
      if (body != null) carried.add(sha)
      const form = body != null ? 'body' : bodies.has(sha) ? 'unknown-sha' : 'sha'
      const isAllOrNothing = transaction !== null && transaction.isIndependent !== true
      const script = body ?? fromLatin1(sha)
      return {
        command: isReadOnly && transaction === null ? internalNames.read : internalNames.run,
        args: requestArgs({
          routingKey,
          script,
          form,
          keys,
          args,
          isReadOnly,
          isAllOrNothing,
          isOnlyCopy,
          hasShortCursors: true,
          positions: state.positions,
          reportsReads: call.onRead !== undefined,
          shardCount,
          shardEpoch: this.options.sharding().shardEpoch,
          caller,
          grants,
        }),
      }
    })
    const { command, args } =
      transaction === null
        ? operations[0]!
        : { command: transaction.name, args: atomicArgs(routingKey, operations) }
    // A client that routes by itself cannot know the shard of a script without keys.
    const forward =
      call.forward ||
      !statements.some(({ script }) => script === null || script.keys.some(key => key.length > 0))
    return this.options.execute(
      changedCall(call, {
        command,
        args,
        forward,
        timeoutMs: this.timeLeft(state),
        startWithinMs: state.position.startLeftMs?.(),
      }),
    )
  }

  /** Delivers the effects of the scripts, and returns the client's reply. Throws the error of a script that ran alone. */
  private async finish(
    scriptCall: ScriptCall,
    state: ScriptState,
    replies: readonly Reply[],
    isInShard: boolean,
  ): Promise<Reply> {
    const { call, statements, transaction } = scriptCall
    const { kept, publishing } = state.position
    kept.leave()
    const pending: Promise<unknown>[] = []
    const outcomes: Finished[] = []
    const results = statements.map(({ script }, i): Reply | RoundhouseError => {
      const reply = replies[i]!
      if (script === null || rejectionIn(reply) !== undefined) return reply
      const outcome = finishedIn(reply)
      if (outcome.flush !== null) call.onFlush?.(call, outcome.flush)
      call.onRead?.(outcome.reads)
      if (outcome.caller === state.caller) outcomes.push(outcome)
      if (outcome.isNew) pending.push(this.spread(script, state, script.isReadOnly && transaction === null))
      else if (isInShard) this.bodies.noteAt(state.shard, script.sha)
      return replyOf(outcome.value)
    })
    if (outcomes.some(({ messages }) => messages.length > 0)) await publishing?.previous
    for (const { messages, denied } of outcomes) {
      if (denied !== null) call.access?.onDenied(denied)
      if (messages.length > 0) pending.push(this.publish(messages, call))
    }
    publishing?.leave()
    if (pending.length > 0) await Promise.all(pending)
    if (transaction === null && results[0] instanceof Error) throw results[0]
    return scriptCall.join(results.map(result => (result instanceof Error ? rejectedReply(result) : result)))
  }

  /** The script has been applied, so a message that cannot be delivered does not fail the call. */
  private async publish(messages: Finished['messages'], { trace }: Call): Promise<void> {
    try {
      await this.options.channels.send(
        messages.map(({ channel, message, isSharded }) => ({
          kind: isSharded ? 'sharded' : 'channel',
          channel,
          message,
          trace,
        })),
      )
    } catch (error) {
      if (!hasCode(error)) throw error
    }
  }

  /**
   * Stores a script that was new to its shard in its owner shard, so that EVALSHA finds it for any key. After a read, which stores nothing,
   * it also stores the script in the shard that ran it.
   */
  private async spread(
    { sha, body: given }: Evaluation,
    state: ScriptState,
    wasRead: boolean,
  ): Promise<void> {
    const { shard, shardCount } = state
    const body = state.bodies.get(sha) ?? null
    if (body === null) return
    const isOwner = shard === shardOfSlot(slotOf(fromLatin1(sha)), shardCount)
    const [isLocal] = await Promise.all([
      !wasRead || this.bodies.store(sha, body, this.timeLeft(state), shard),
      given !== null && !isOwner && this.bodies.store(sha, body, this.timeLeft(state)),
    ])
    if (isLocal) this.bodies.noteAt(shard, sha)
  }

  /** Runs a call that does not stay in `state.shard`. No attempt so far has changed anything. */
  private across(scriptCall: ScriptCall, state: ScriptState): Promise<CallResult> {
    // The router counts the call toward its limits while it waits in the queue of transactions.
    return this.options.execute(scriptCall.call, async () => {
      const result = await this.interact(scriptCall, state)
      state.deadline = this.options.clock.now() + scriptCall.call.timeoutMs
      const reply = await this.finish(scriptCall, state, scriptCall.split(result.reply), false)
      return { ...result, reply }
    })
  }

  private async interact(scriptCall: ScriptCall, state: ScriptState): Promise<CallResult> {
    const { call, scripts, transaction, isGuarded } = scriptCall
    const keys = scriptCall.keys.length > 0 ? scriptCall.keys : [state.routingKey]
    const session = transaction === null && scripts[0]!.isReadOnly ? null : call.session
    // A delayed copy of a single-shard attempt may still arrive. Only the session can show that shard that the script has run.
    const isSessionOwn = this.modes.spansShards(scriptCall.keys, call.database ?? 0)
      ? call.isSessionOwn
      : undefined
    const sources = await this.sourcesOf(scripts, state)
    const onSteps = (steps: number) => {
      this.spentUs += steps * prices.step
      call.trace?.charge(steps * prices.step)
    }
    const procedure = procedureOf(scriptCall, { ...state, sources, onSteps }, this.options)
    const within = changedCall(call, {
      session,
      isSessionOwn,
      timeoutMs: this.timeLeft(state),
      startWithinMs: state.position.startLeftMs?.(),
    })
    return await this.options.interact({
      call: within,
      keys,
      primaryShard: state.shard,
      procedure,
      isGuarded,
    })
  }

  /** An EVALSHA also finds the script of an EVAL in the same transaction. */
  private async sourcesOf(
    scripts: readonly Evaluation[],
    state: ScriptState,
  ): Promise<Map<string, ScriptSource | null>> {
    const distinct = new Map<string, Evaluation>()
    for (const script of scripts) if (distinct.get(script.sha)?.body == null) distinct.set(script.sha, script)
    const timeoutMs = this.timeLeft(state)
    const found = [...distinct].map(
      async ([sha, script]) => [sha, await this.bodies.source(script, timeoutMs)] as const,
    )
    const sources = new Map(await Promise.all(found))
    for (const [sha, source] of sources) if (source !== null) this.modes.learn(sha, source.body())
    return sources
  }
}

/**
 * Whether the call is expected to use shards that its keys do not name. A Redis connection runs such a call alone anyway
 * (wire/resp/concurrency.ts), and a caller that routes by itself keeps no order across shards.
 */
function needsAllShards({ call, keys }: ScriptCall, mode: ScriptMode): boolean {
  if (call.isSessionOwn === true || !call.forward) return false
  return mode === 'alone' || (mode === 'one-shard-so-far' && keys.length === 0)
}

function mayInvolveScripts({ redis, isRouted, operations }: Command): boolean {
  return redis?.group === 'scripting' || isRouted === true || operations !== undefined
}

const unordered = (call: Call) => changedCall(call, { forward: true, order: undefined })

/** Converts a script's value to the reply, or the error, that its caller receives. */
export function replyOf(value: RedisValue): Reply | RoundhouseError {
  if (value.kind === 'error') return scriptError(value.text)
  if (value.kind === 'integer') return count(value.value)
  if (value.kind === 'bulk') return valueOrNil(value.value)
  return value.kind === 'null' ? nil : nested(value)
}
