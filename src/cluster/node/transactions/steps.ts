/** Sends the steps of transactions to shard leaders, and serves those that other nodes send. */

import { hasCode, invalid, notReady, type RoundhouseError } from '../../../base/errors.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Command } from '../../../core/commands/command.ts'
import { hasGroup } from '../../../core/commands/redis-streams/xread.ts'
import { parseSpanningCall } from '../../../core/commands/table.ts'
import {
  commit,
  decide,
  draw,
  finish,
  forget,
  prepare,
  readPiece,
  requestOf,
  resolve,
  stepsByName,
} from '../../../core/commands/transactions/commands.ts'
import {
  decodeDecide,
  decodeDraw,
  decodeFinish,
  encodeDecide,
  encodeFinish,
  encodeIds,
  encodeRead,
  type Finish,
  markAsOfBatch,
  type Read,
  readResponse,
  standings,
} from '../../../core/commands/transactions/messages.ts'
import { dumpKey, putKey } from '../../../core/commands/transactions/transfer.ts'
import { aborted, decodeOutcome, type Outcome, readShards } from '../../../core/keyspace/transactions/rows.ts'
import { levelIn } from '../../../core/metadata/feature-level.ts'
import { stalledError } from '../../shard/jobs/stalls.ts'
import type { SizeCheckOptions } from '../eviction/size-check.ts'
import { type BatchReport, type Call, type CallResult, plainCall, type Session } from '../ports.ts'
import { requireSharding } from '../require.ts'
import { isPatient } from '../routing/busy-shards.ts'
import { applied, type CallOutcome, isWithoutLeader, notSent, unwrap } from '../routing/call-outcome.ts'
import type { ShardCalls, ShardCallsOptions } from '../routing/shard-calls.ts'
import type { Trace } from '../slow-log/trace.ts'
import { Leases } from './leases.ts'

const workName = 'a transaction across shards'

export interface TransactionOptions extends ShardCallsOptions, Pick<SizeCheckOptions, 'evictor'> {
  /** The cluster time in ms since 1970, or 0 while it is unknown. */
  readonly timeMs?: () => number
  /** Whether the node has not responded to `probe` for so long that it may lose its shards to an election. */
  readonly isOverdue?: (node: string) => boolean
  readonly recentWritesBytesMax?: number | undefined
  /** Whether a watch or a blocked pop on any node may be waiting for changes of the shard. */
  readonly isWatched?: (shard: number) => boolean
}

/** The dependencies of a component that sends steps. */
export type StepsOptions = TransactionOptions & { readonly steps: Steps }

/** A piece was rejected, or a procedure failed. Unlike a failure to reach a shard, this is the transaction's result. */
export class Rejected extends Error {
  override readonly name = 'Rejected'
  readonly error: RoundhouseError

  constructor(error: RoundhouseError) {
    super(error.message)
    this.error = error
  }
}

export interface Resolution extends Outcome {
  /** The shard that has responded. */
  readonly shard: number
  /** The primary shard has no outcome and the deadline has passed. No piece remains to apply, but the transaction may have committed. */
  readonly isForgotten: boolean
  /** Set instead of an outcome if the shard has a piece of a parallel commit. See `PreparedPiece`. */
  readonly prepared: { readonly revision: number; readonly shards: readonly number[] } | null
  readonly logClockMs: number
  readonly revision: number
}

/** The transaction that a step belongs to. */
export interface StepScope {
  /** On the node's monotonic clock. The time that a step waits in a busy shard is added to it. */
  deadline: number
  /** Returns the deadline of a call that has just made progress. It is in the past if the caller would rather fail. */
  readonly renewedDeadline?: (() => number) | undefined
  trace?: Trace | undefined
  readonly batch?: BatchReport | undefined
  /** How long an attempt waits for a shard to read or prepare, before it releases its locks in the others (scheduler.ts). */
  readonly patienceMs?: number | undefined
  /** The commit has batches of connections that may have no key in common, so it must not wait long for any one key. */
  readonly isNodeWide?: boolean
}

const unscoped: StepScope = { deadline: Number.POSITIVE_INFINITY }
const plainRead = {
  id: '\0'.repeat(16),
  mayWait: false,
  isDry: false,
  frees: false,
  takes: false,
  sinceRevision: 0,
  sinceMs: 0,
}
/** A step that had less time than this may have failed only because earlier steps used up the rest. */
const conclusiveMsMin = 1_000
const drainPollMs = 10
/** Checking a request of this size takes a few milliseconds. */
const unpausedBytesMax = 64 * 1024

export const isOutage = (outcome: CallOutcome) =>
  outcome.status === 'unknown' ||
  (outcome.status === 'notSent' && (isWithoutLeader(outcome) || hasCode(outcome.error, 'NO_LEADER')))

export class Steps {
  readonly options: TransactionOptions
  readonly leases: Leases
  /** The memory of the procedures that wait in `pause`. */
  pausedBytes = 0
  private readonly shards: ShardCalls
  private inFlight = 0

  constructor(options: TransactionOptions, shards: ShardCalls) {
    this.options = options
    this.shards = shards
    this.leases = new Leases(options)
  }

  /** The cluster time in ms since 1970. Only progress depends on its accuracy. */
  get timeMs(): number {
    return Math.floor(this.options.timeMs?.() || this.options.clock.wall())
  }

  /** The memory that new pieces may take (`WriteLimit`). */
  get writeMebibytes(): number {
    return this.options.writeMebibytes?.() ?? 0
  }

  /** The feature level of new pieces. */
  get level(): number {
    return levelIn(this.options.metadata())
  }

  /** Without a scope, the step gets the time of a whole call. */
  call(
    shard: number,
    command: Command,
    args: readonly Bytes[],
    scope = unscoped,
    session: Session | null = null,
  ): Promise<CallOutcome> {
    const { clock, timeoutMsMax } = this.options
    const timeoutMs = Math.max(1, scope.deadline - clock.now())
    const { batch } = scope
    const hasPiece = command === prepare || command === commit || command === readPiece
    if (batch !== undefined && hasPiece) markAsOfBatch(args)
    this.inFlight++
    const call = plainCall(command.name, args, timeoutMs, session, scope.trace)
    return this.shards.call({ shard, command, args }, call).then(outcome => {
      this.inFlight--
      if (batch !== undefined && timeoutMs >= conclusiveMsMin && isOutage(outcome))
        batch.unavailable.add(shard)
      if (outcome.status === 'notSent' && hasCode(outcome.error, 'OVERLOADED')) batch?.oversized.add(shard)
      // The step has waited in a busy shard without timing out. Without a new deadline, the next step would have no time left.
      if (outcome.status === 'applied' && isPatient(timeoutMs, timeoutMsMax) && this.shards.busy.has(shard))
        scope.deadline = Math.max(scope.deadline, clock.now() + timeoutMs)
      // An error from another node has no facts, and the scheduler needs the shard.
      const isStalled = outcome.status === 'notSent' && hasCode(outcome.error, 'STALLED')
      return isStalled ? notSent(stalledError(shard)) : outcome
    })
  }

  /** Waits until a slow shard accepts writes again, as long as a client's write would. This write changes nothing. */
  awaitWritable(shard: number): Promise<CallOutcome> {
    return this.shards.call(
      { shard, command: forget, args: encodeIds([]) },
      plainCall(forget.name, [], this.options.timeoutMsMax),
    )
  }

  /** Like `call` for a step that cannot commit a transaction, such as a read. Its error never suggests that a commit may have happened. */
  async send(
    shard: number,
    command: Command,
    args: readonly Bytes[],
    scope?: StepScope,
  ): Promise<CallResult> {
    const outcome = await new Promise<CallOutcome>((resolve, reject) => {
      const { patienceMs } = scope ?? unscoped
      const giveWay = () => resolve(notSent(stalledError(shard)))
      const cancel = patienceMs === undefined ? null : this.options.clock.after(patienceMs, giveWay)
      this.call(shard, command, args, scope).finally(cancel).then(resolve, reject)
    })
    if (outcome.status !== 'unknown') return unwrap(outcome)
    throw notReady(`shard ${shard} did not respond in time`)
  }

  /** Runs a piece at its leader without locking. See `Participant.read` for the response. */
  async read(shard: number, given: Partial<Read> & Pick<Read, 'piece'>, scope: StepScope) {
    const args = encodeRead({ ...plainRead, ...given })
    const { reply, revision } = await this.send(shard, readPiece, args, scope)
    return { response: readResponse(reply, 3), revision }
  }

  /** Waits until the budget of a turn has time for the next increment of a transaction. */
  pause(): Promise<void> {
    return turnBudgetOf(this.options.clock).pause(workName)
  }

  /** Runs a pass over the commands or replies of a transaction. Only a long one pauses. */
  pass<Result>(work: Pausable<Result>): Result | Promise<Result> {
    return turnBudgetOf(this.options.clock).run(workName, work)
  }

  /** True if the shard's quorum is known to be unreachable from here. */
  isUnreachable(shard: number): boolean {
    return this.shards.isPartitioned(shard)
  }

  /** The node that most likely leads the shard, which may be this one. */
  leaderOf(shard: number): string | undefined {
    const { host, nodeId, candidates } = this.options
    const replica = host.group(shard)
    return replica?.isLeader === true ? nodeId : (replica?.leaderNode ?? candidates(shard)[0])
  }

  /** Counts work that leads to further steps as a step in flight. */
  async during<Result>(work: Promise<Result>): Promise<Result> {
    this.inFlight++
    try {
      return await work
    } finally {
      this.inFlight--
    }
  }

  /** Waits for the steps in flight, so that a node that stops leaves no locks for the resolver. */
  async drain(untilMs: number): Promise<void> {
    const { clock } = this.options
    while (this.inFlight > 0 && clock.now() < untilMs) await sleep(clock, drainPollMs)
  }

  finish(shard: number, request: Finish, scope?: StepScope): Promise<CallOutcome> {
    return this.call(shard, finish, encodeFinish(request), scope)
  }

  /** Returns the shard's outcome of the transaction. If it had none, and no piece of a parallel commit, it now has an abort. */
  async resolve(shard: number, id: string, trace?: Trace): Promise<CallOutcome<Resolution>> {
    return resolutionOf(shard, await this.call(shard, resolve, encodeIds([id]), { ...unscoped, trace }))
  }

  /** Returns the outcome of a parallel commit, which is the proposed one unless it had another. */
  async decide(shard: number, id: string, outcome: Outcome, trace?: Trace): Promise<CallOutcome<Resolution>> {
    const args = encodeDecide({ id, isCommitted: outcome.isCommitted, participants: outcome.participants })
    return resolutionOf(shard, await this.call(shard, decide, args, { ...unscoped, trace }))
  }

  /** Runs a step that another node has sent. Its operations get the checks of any call before they reach the log. */
  async serve(call: Call): Promise<CallResult> {
    const { shard, args } = call
    const command = stepsByName.get(call.command)!
    if (
      shard === null ||
      shard >= requireSharding(this.options).shardCount ||
      args.length !== 1 ||
      call.read === 'stale'
    )
      throw invalid(command.name, 'one request for one data shard')
    if (command === finish) decodeFinish(args)
    if (command === decide) decodeDecide(args)
    const isLarge = args[0]!.length > unpausedBytesMax
    if (isLarge) await this.pause()
    const request = requestOf(call)
    const piece = command === draw ? decodeDraw(args) : request?.piece
    for (const operation of piece?.operations ?? []) this.check(operation.command, operation.args)
    if (isLarge) await this.pause()
    return this.shards.run({ shard, command, args, request }, call)
  }

  private check(name: string, args: readonly Bytes[]): void {
    if (name === hasGroup.name && args.length === 2) return
    if ((name === dumpKey.name && args.length === 1) || (name === putKey.name && args.length >= 2)) return
    const { command } = parseSpanningCall(name, args, this.options.commands)
    if (command.name !== name || command.operations !== undefined || command.mayBeAtomic === false)
      throw invalid(`${name} in a transaction`, 'commands on keys')
  }
}

function resolutionOf(shard: number, outcome: CallOutcome): CallOutcome<Resolution> {
  if (outcome.status !== 'applied') return outcome
  const { reply, revision } = outcome.result
  const response = readResponse(reply, 2)
  if (response instanceof Error) return { status: 'rejected', error: response }
  const [logClockMs = 0, index = 0] = response.numbers
  const standing = standings[index]
  const reader = new ByteReader(response.bytes)
  const prepared = standing === 'prepared' ? { revision: reader.varint(), shards: readShards(reader) } : null
  const { isCommitted, participants } = prepared === null ? decodeOutcome(response.bytes) : aborted
  const isForgotten = standing === 'forgotten'
  return applied({ shard, isCommitted, participants, isForgotten, prepared, logClockMs, revision })
}
