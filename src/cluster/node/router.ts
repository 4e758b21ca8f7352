import { shardOfSlot, slotOf } from '../../base/api/slot.ts'
import { type ErrorKind, hasCode, invalid, notReady, overloaded } from '../../base/errors.ts'
import { assert } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { Durations } from '../../base/lib/durations.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { appended } from '../../base/lib/short-list.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { Command, Plan, Reply } from '../../core/commands/command.ts'
import { checkDatabase, usesDatabase } from '../../core/commands/shared/databases.ts'
import { done } from '../../core/commands/shared/replies.ts'
import type { ResolvedCall } from '../../core/commands/shared/resolved-call.ts'
import { parseCall, parseSpanningCall } from '../../core/commands/table.ts'
import { Keyspace } from '../../core/keyspace/keyspace.ts'
import { MemoryRows } from '../../core/keyspace/rows/memory-rows.ts'
import type { Replica } from '../shard/replica/replica.ts'
import type { Evictor } from './eviction/evictor.ts'
import { Component, every, type Part as NodePart, promptMs } from './part.ts'
import {
  type Call,
  type CallReceiver,
  type CallResult,
  type CallTarget,
  changedCall,
  type Session,
} from './ports.ts'
import { isPatient } from './routing/busy-shards.ts'
import { CallGate } from './routing/call-gate.ts'
import { failureOf, mayResend, partlyFailed, stoppedEarly } from './routing/call-outcome.ts'
import { HeldCalls } from './routing/held-calls.ts'
import { joinInherited } from './routing/inherited-parts.ts'
import { type LocatedCall, locate, type Part, type Routing, severalShards } from './routing/located-call.ts'
import { LongCalls } from './routing/long-calls.ts'
import { hasManyArguments, runPacked } from './routing/packed-writes.ts'
import { type Rerouter, receiverOf } from './routing/rerouted-call.ts'
import { mayPause, type Route, Routes, type ScatteredPart } from './routing/route.ts'
import { ShardCalls } from './routing/shard-calls.ts'
import type { SlowLog } from './slow-log/slow-log.ts'
import type { TransactionOptions } from './transactions/steps.ts'
import { retriedSessionOf, Transactions } from './transactions/transactions.ts'

/**
 * Admits a call and runs it along the route that routing/route.ts decides: to the leaders of its shards
 * (routing/shard-calls.ts), or as a transaction across them (transactions/).
 */
export interface RouterOptions extends Omit<TransactionOptions, keyof Routing> {
  /** Runs a command whose state is in the cluster's catalog instead of a data shard. */
  readonly catalog: (command: Command, args: readonly Bytes[], session: Session | null) => Promise<CallResult>
  readonly slowLog: Pick<SlowLog, 'end'>
  readonly evictor?: Pick<Evictor, 'isActive' | 'isFull' | 'noteUse'>
  /** Overrides `callBytesMax`. */
  readonly callBytesMax?: number | undefined
}

/** The most calls in flight at this node. Further calls are rejected. */
export const callsMax = 20_000
/** From this many calls on, each connection waits for its own calls in flight. That leaves space for one call of every connection. */
const fullCalls = 8_000
/** The most argument bytes of all calls in flight. */
export const callBytesMax = 256 * 1024 * 1024

const restoreSteps: ReadonlySet<string> = new Set(['IMAGE.OPEN', 'IMAGE.CLOSE', 'STREAM.LOADED'])

const empty = new Keyspace(new MemoryRows())

/**
 * Whether this is a Redis command that the node passes to the shard of its first argument, whatever the other
 * arguments are. Scripts and the commands that only a node may send need the checks in front of the router.
 */
export function isOnOneKey({ redis, isRouted, keys, destination, plan, operations }: Command): boolean {
  if (redis === undefined || redis.group === 'scripting' || isRouted === true) return false
  return keys === 'first' && destination === undefined && plan === undefined && operations === undefined
}

/** For such a batch, `countBatched` counts the calls in it instead. A batch that a client has formed counts as one call. */
const isBatchOfConnection = ({ batch, isSessionOwn }: Call) => batch !== undefined && isSessionOwn === true

export class Router extends Component<RouterOptions> implements CallTarget, NodePart {
  readonly periodic = [
    every(promptMs, () => this.shards.forwarded.review()),
    every(promptMs, () => this.shards.gate.review()),
    every(100, () => this.transactions.review()),
  ]
  readonly onStop = { drained: (untilMs: number) => this.transactions.steps.drain(untilMs) }
  readonly gate = new CallGate(this.options.clock, this.options.sharding)
  readonly longCalls = new LongCalls({ clock: this.options.clock, gate: this.gate })
  private readonly routing = { ...this.options, routedUnder: () => this.gate.routedUnder() }
  readonly counters = { calls: 0, forwarded: 0, retried: 0, rejected: 0 }
  /** The calls that only accompany a restore's images. If they counted as load, each image would yield to the next. */
  restoreCalls = 0
  /** Latencies of client calls, by command. */
  readonly durations = new Durations()
  /** Failed client calls, by kind of error. */
  readonly failures = new Map<ErrorKind | 'internal', number>()
  readonly failuresByCommand = new Map<string, number>()
  private readonly routes = new Routes(this.options)
  /** Key accesses per slot since the counters were last reset. */
  readonly slotCalls = this.routes.slotCalls
  callsInFlight = 0
  /** The size of their arguments. */
  callBytes = 0
  /** Calls that have an outcome and wait for `deliver`. They still count toward `callsMax`. */
  private finished: LocatedCall[] = []
  readonly held = new HeldCalls(this.options)
  readonly shards = new ShardCalls(this.routing, this.counters)
  readonly transactions = new Transactions(this.routing, this.shards)

  progressed(replica: Replica): void {
    this.shards.gate.progressed(replica)
    this.transactions.resolver.progressed(replica)
  }

  stats() {
    return {
      proposals: this.shards.local.proposals.count,
      calls: this.counters.calls,
      calls_in_flight: this.callsInFlight,
      calls_forwarded: this.counters.forwarded,
      replies_delayed: this.shards.replies.waits,
      calls_retried: this.counters.retried,
      calls_rejected: this.counters.rejected,
      ...this.transactions.stats(),
    }
  }

  /**
   * With `run`, the caller validates and runs the call, and the router only admits and counts it. With `rerouter`, a call that needs
   * no pauses can start again after a doubling.
   */
  submit(call: Call, receiver: CallReceiver, run?: () => Promise<CallResult>, rerouter?: Rerouter): void {
    if (run !== undefined || !mayPause(call)) this.start(call, receiver, run, undefined, rerouter)
    else this.startWithPauses(call, receiver).catch(error => receiver.receive(error))
  }

  /** Each pass over the arguments is an increment of its own. */
  private async startWithPauses(call: Call, receiver: CallReceiver): Promise<void> {
    await this.pause(call)
    const parsed = this.parse(call)
    await this.pause(call)
    if (call.shard === null && (call.database ?? 0) === 0)
      await turnBudgetOf(this.options.clock).run(parsed.command.name, parsed.findSlots())
    this.start(call, receiver, undefined, parsed)
  }

  private pause({ command }: Call): Promise<void> {
    const { clock, commands } = this.options
    return turnBudgetOf(clock).pause(commands.get(command.toUpperCase())?.name ?? 'a call')
  }

  /** Throws if the call is invalid or is not admitted. Any other outcome goes to the receiver. */
  private start(
    call: Call,
    receiver: CallReceiver,
    run?: () => Promise<CallResult>,
    known?: ResolvedCall,
    rerouter?: Rerouter,
  ): void {
    if (this.gate.isClosed && call.hops === 0) {
      this.gate.park(
        this.gate.routes,
        call,
        receiver,
        () => this.start(call, receiver, run, known, rerouter),
        run !== undefined,
      )
      return
    }
    const parsed = known ?? (run === undefined ? this.parse(call) : null)
    const command = parsed?.command ?? this.options.commands.get(call.command.toUpperCase())!
    const isDirect = parsed !== null && this.isDirect(command, call)
    const shard = isDirect ? (call.shard ?? this.locateKey(parsed.keys[0]!)) : severalShards
    const located = this.admit({ shard, command, args: parsed?.args ?? call.args }, call, receiver)
    located.rerouter = rerouter ?? null
    located.messages = call.order?.messages
    const { evictor } = this.options
    if (evictor?.isActive === true && parsed !== null && call.hops === 0)
      for (const each of parsed.statements) evictor.noteUse(call, each.command, each.keys)
    try {
      if (isDirect)
        this.shards.start(located, outcome =>
          this.finish(located, outcome.status === 'applied' ? outcome.result : outcome.error),
        )
      else this.finishAfter(located, run?.() ?? this.run(parsed!, call))
    } catch (error) {
      this.finish(located, error as Error)
    }
  }

  /** Whether the call goes to one shard as it is. Most do, and they need neither a `Route` nor a promise. */
  private isDirect(command: Command, { shard, database, args }: Call): boolean {
    if (!isOnOneKey(command) || (database ?? 0) !== 0 || hasManyArguments(args)) return false
    return (shard ?? 0) < this.options.sharding().shardCount
  }

  /** Counts an access to the key's slot, and returns its shard. */
  private locateKey(key: Bytes): number {
    const slot = slotOf(key)
    this.slotCalls[slot]!++
    return shardOfSlot(slot, this.options.sharding().shardCount)
  }

  private finishAfter(located: LocatedCall, running: Promise<CallResult> | CallResult): void {
    const finish = (outcome: CallResult | Error) => this.finish(located, outcome)
    Promise.resolve(running).then(finish, finish)
  }

  /** The calls that finish in one turn of the loop are delivered together after it. */
  private finish(located: LocatedCall, outcome: CallResult | Error): void {
    if (located.result !== null) return
    located.result = outcome
    // A receiver must not run inside the replica that settled its call.
    this.finished = appended(this.finished, located)
    if (this.finished.length === 1) void Promise.resolve().then(() => this.deliver())
  }

  private deliver(): void {
    const { finished } = this
    this.finished = []
    const nowMs = this.options.clock.now()
    for (const located of finished) {
      const { command, call, result, startedMs } = located
      if (result instanceof Error) this.countFailure(command, call, result)
      this.release(located, nowMs)
      receiverOf(located.rerouter, located).receive(this.options.slowLog.end(call, result!, startedMs, nowMs))
    }
  }

  private parse({ command, args, isChecked, database, parsed }: Call): ResolvedCall {
    return parsed ?? parseSpanningCall(command, args, this.options.commands, isChecked, database)
  }

  /** Counts a call as in flight until `release`. */
  private admit(part: Part, call: Call, receiver: CallReceiver): LocatedCall {
    const { command } = part
    checkSession(call)
    // The sender does not cancel a call that it has abandoned, so this one may be outdated. A sender that still waits sends it again.
    if (call.hops > 0 && call.session === null && command.access === 'write' && this.options.pauses?.isWaking)
      throw notReady('it has just resumed after a pause')
    let bytes = 0
    if (call.parsed === undefined) for (const { length } of call.args) bytes += length
    else for (const { args } of call.parsed.statements) for (const { length } of args) bytes += length
    if (this.callsInFlight >= callsMax) this.reject('calls in flight', callsMax)
    const bytesMax = this.options.callBytesMax ?? callBytesMax
    if (this.callBytes + bytes > bytesMax) this.reject('bytes in flight', bytesMax)
    const number = call.hops === 0 ? this.gate.enter() : 0
    if (!isBatchOfConnection(call)) this.counters.calls++
    this.callsInFlight++
    this.callBytes += bytes
    const located = locate(part, call, this.routing)
    located.receiver = receiver
    located.bytes = bytes
    located.number = number
    if (call.hops > 0) located.cohort = this.held.add(located.startedMs)
    return located
  }

  private release({ command, call, bytes, number, startedMs, cohort }: LocatedCall, nowMs: number): void {
    if (call.hops === 0) this.gate.leave(number)
    this.callsInFlight--
    this.callBytes -= bytes
    if (cohort !== null) cohort.count--
    else if (!isBatchOfConnection(call)) this.durations.observe(command.name, nowMs - startedMs)
  }

  /** Counts a call that ran in a batch. The statistics include those calls instead of the batch's transaction. */
  countBatched(command: Command, call: Call, outcome: CallResult | Error, tookMs: number): void {
    this.counters.calls++
    this.durations.observe(command.name, tookMs)
    if (outcome instanceof Error) this.countFailure(command, call, outcome)
  }

  get isFull(): boolean {
    return this.callsInFlight >= fullCalls
  }

  private countFailure(command: Command, call: Call, error: Error): void {
    // Only the node that the client called counts the failure.
    if (call.hops > 0 || isBatchOfConnection(call)) return
    // A client that forbids forwarding routes by itself: it takes a transient error as a redirect and tries again.
    const isRepeatable = command.access === 'read' || call.session !== null
    if (!call.forward && mayResend(failureOf(error), isRepeatable)) return
    this.failuresByCommand.set(command.name, (this.failuresByCommand.get(command.name) ?? 0) + 1)
    const kind = hasCode(error) ? error.kind : 'internal'
    this.failures.set(kind, (this.failures.get(kind) ?? 0) + 1)
  }

  private reject(what: string, max: number): never {
    this.counters.rejected++
    throw overloaded(what, max)
  }

  private run(parsed: ResolvedCall, call: Call): Promise<CallResult> | CallResult {
    const { command, args } = parsed
    const { database = 0 } = call
    if (database !== 0) {
      checkDatabase(database)
      if (!usesDatabase(command))
        return this.run(
          parseCall(command.name, args, this.options.commands),
          changedCall(call, { database: 0 }),
        )
    }
    if (restoreSteps.has(command.name)) this.restoreCalls++
    return this.take(this.routes.of(parsed, call), parsed, call)
  }

  private take(route: Route, parsed: ResolvedCall, call: Call): Promise<CallResult> | CallResult {
    const { command, args } = parsed
    switch (route.kind) {
      case 'stateless':
        return { reply: command.run(empty, args), revision: 0, lagMs: 0 }
      case 'catalog':
        return this.options.catalog(command, args, retriedSessionOf(call))
      case 'shard':
        return this.shards.run({ shard: route.shard, command, args }, call)
      case 'packed':
        return runPacked(this.shards, this.options.clock, route.shard, parsed, call)
      case 'transaction':
        return this.transactions.execute(parsed, call, route.split)
      case 'scatter':
        return this.scatter(route.parts, parsed, call)
      case 'plan':
        return this.follow(command, route.plan, call)
      case 'orderedPlan':
        return this.inOrder(call, unordered => this.follow(command, route.plan, unordered))
      case 'pending':
        return this.takeOnceDecided(route.deciding, parsed, call)
    }
  }

  private async takeOnceDecided(
    deciding: Pausable<Route>,
    parsed: ResolvedCall,
    call: Call,
  ): Promise<CallResult> {
    const route = await turnBudgetOf(this.options.clock).run(parsed.command.name, deciding)
    await this.pause(call)
    return await this.take(route, parsed, call)
  }

  private async scatter(
    parts: readonly ScatteredPart[],
    { command, args }: ResolvedCall,
    call: Call,
  ): Promise<CallResult> {
    const shardEpoch = this.gate.routedUnder()
    const results = await Promise.allSettled(this.startParts(parts, call))
    const applied = results.map(result => {
      if (result.status === 'fulfilled') return result.value
      // Some parts may have been applied, so the outcome of the whole call is unknown.
      const isDefinite = command.access === 'read' || parts.length === 1
      throw isDefinite ? result.reason : partlyFailed(command.name, parts.length, result.reason as Error)
    })
    const gathered = applied.map(({ reply }, i) => ({ positions: parts[i]!.positions, reply }))
    const shards = parts.map(({ shard }) => shard)
    const reply = command.gather!(joinInherited(command, gathered, shards, shardEpoch), args)
    return joined(command, reply, applied)
  }

  /** Runs a call of several steps after the earlier calls of its client, and holds up the later ones in all shards. */
  async inOrder(call: Call, run: (unordered: Call) => Promise<CallResult>): Promise<CallResult> {
    const { order, ...unordered } = changedCall(call, {})
    if (order === undefined || call.isAlone === true) return await run(call)
    const earlier = order.followAll()
    const reservation = order.enterAll()
    try {
      await earlier.previous
      return await run(unordered)
    } finally {
      for (const shard of reservation.keys()) this.shards.busy.note(shard)
      order.leaveAll(reservation)
      earlier.leave()
    }
  }

  /** Runs a plan of several steps across shards. Each step gets the whole timeout, because finishing the previous step was progress. */
  private async follow(command: Command, plan: Plan, call: Call): Promise<CallResult> {
    const { clock, timeoutMsMax } = this.options
    // A caller that chose a short timeout would rather fail.
    const deadline = isPatient(call.timeoutMs, timeoutMsMax)
      ? Number.POSITIVE_INFINITY
      : clock.now() + call.timeoutMs
    let step: Plan | Reply = plan
    let earlier: CallResult[] = []
    while ('request' in step) {
      if (command.access === 'read' && call.signal?.aborted === true) throw notReady('the caller has gone')
      // Repeated writes to one shard cannot share a sequence: the session would return the first reply each time.
      const session = command.keys === 'shard-by-shard' ? null : call.session
      const within = changedCall(call, {
        session,
        timeoutMs: Math.max(1, Math.min(call.timeoutMs, deadline - clock.now())),
      })
      const parts = step.request.map(({ shard, command: name, args }) => ({
        shard,
        command: name === undefined ? command : parseCall(name, args, this.options.commands).command,
        args,
      }))
      const results = await Promise.all(this.startParts(parts, within)).catch(error => {
        throw command.keys === 'shard-by-shard' && command.frees === true
          ? stoppedEarly(command.name, error)
          : error
      })
      earlier = [joined(command, done, [...earlier, ...results])]
      step = step.next(results.map(({ reply }) => reply))
    }
    return joined(command, step, earlier)
  }

  /** All parts start now, so that an ordered call keeps its position. A shard outside of `call.shards` counts as empty. */
  private startParts(parts: readonly Part[], call: Call): Promise<CallResult>[] {
    return parts.map(async part => {
      if (call.shards?.has(part.shard) !== false) return await this.shards.run(part, call)
      assert(part.command.access === 'read', 'only a read can be limited to some shards')
      return { reply: part.command.run(empty, part.args), revision: 0, lagMs: 0 }
    })
  }
}

/** The result of a call that has run as several parts. */
function joined({ destroys }: Command, reply: Reply, parts: readonly CallResult[]): CallResult {
  // The revisions of different shards cannot be compared.
  const revision = parts.length === 1 ? parts[0]!.revision : 0
  const lagMs = Math.max(0, ...parts.map(each => each.lagMs))
  if (!destroys) return { reply, revision, lagMs }
  return { reply, revision, lagMs, stampMs: Math.min(...parts.map(({ stampMs = 0 }) => stampMs)) }
}

/** A session needs a 16-byte ID and a sequence of at least 1. */
function checkSession({ session }: Call): void {
  if (session === null) return
  const { id, sequence, ackedBelow } = session
  const isSequence = Number.isSafeInteger(sequence) && sequence >= 1
  if (id.length !== 16 || !isSequence || !Number.isSafeInteger(ackedBelow) || ackedBelow < 0)
    throw invalid('session', 'a 16-byte ID and a sequence of at least 1')
}
