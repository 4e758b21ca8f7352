import type { SequenceNumber } from '../../../base/api/sessions.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command } from '../../../core/commands/command.ts'
import { asFurtherCopy } from '../../../core/commands/scripts/request.ts'
import { internalNames } from '../../../core/commands/scripts/run.ts'
import { requestOf } from '../../../core/commands/transactions/commands.ts'
import type { AnyPieceRequest } from '../../../core/commands/transactions/messages.ts'
import type { SessionUse } from '../../../core/keyspace/sessions.ts'
import type { Call, CallReceiver, CallResult } from '../ports.ts'
import type { Trace } from '../slow-log/trace.ts'
import type { CallOutcome, Failure } from './call-outcome.ts'
import type { ShardContext } from './context.ts'
import type { Cohort } from './held-calls.ts'
import type { Rerouter } from './rerouted-call.ts'

/** The part of a call that runs in one shard. */
export interface Part {
  readonly shard: number
  readonly command: Command
  readonly args: readonly Bytes[]
  /** The request of a transaction's step, once it has been decoded. Every check at the leader uses this one. */
  request?: AnyPieceRequest | null
}

/** The `shard` of a call that the router runs as several parts or steps, each of which has a record of its own. */
export const severalShards = -1

/** The node's record of a call, from its admission to its outcome. A call on one key needs no further record. */
export interface LocatedCall extends Part {
  args: readonly Bytes[]
  readonly call: Call
  /** The shard epoch under which `shard` was computed. */
  readonly shardEpoch: number
  readonly timeoutMs: number
  /** On the node's monotonic clock. It is renewed if it passes while the shard is busy (busy-shards.ts). */
  deadline: number
  /** The time until the call must have started (`Call.startWithinMs`), or null if it has no such limit. It is 0 in a broken chain. */
  readonly startLeftMs: (() => number) | null
  /** The next attempt is a read at the local follower. */
  isAtFollower: boolean
  /** The outcome of an attempt that was made early, as part of a bundle. */
  outcome: CallOutcome | null
  /** The first attempt that may have been applied. */
  unknown: Failure | null
  /** For a read that has been part of a bundle: its sequence number in a session of this node (read-sessions.ts). */
  sequence: SequenceNumber | null
  /** Set if the current attempt of a read is part of a bundle. */
  readSession: SessionUse | null
  /** Set while an earlier call has this one in its bundle. It resolves when the bundle has a response. */
  carried: Promise<unknown> | null
  /** A leader has declined to run the read in a bundle. */
  isDeclined: boolean
  /** The size of a reply that was dropped, which the next attempt reserves (reply-budget.ts). Otherwise 0. */
  replyBytes: number
  /** See `Write.successor`. */
  successor: SessionUse | null
  trace: Trace | undefined
  /** On the node's monotonic clock. */
  readonly startedMs: number
  /** Takes `result`. It is null in a part or step, which the router does not count as a call. */
  receiver: CallReceiver | null
  /** The bytes that the call counts toward `callBytesMax`. */
  bytes: number
  /** What `CallGate.enter` has returned. */
  number: number
  /** Set in a client's call on one key. The record then also serves as its `Entry` (rerouted-call.ts). */
  rerouter: Rerouter | null
  messages: number | undefined
  /** Null unless another node has forwarded the call. */
  cohort: Cohort | null
  result: CallResult | Error | null
}

export interface Routing {
  /** See `CallGate`. */
  readonly routedUnder: () => number
}

export function locate(
  { shard, command, args, request = null }: Part,
  call: Call,
  { clock, timeoutMsMax, routedUnder }: Pick<ShardContext, 'clock' | 'timeoutMsMax'> & Routing,
): LocatedCall {
  const timeoutMs = Math.min(call.timeoutMs, timeoutMsMax)
  const { trace } = call
  if (shard !== severalShards) trace?.visit(shard)
  const startedMs = clock.now()
  return {
    shard,
    command,
    args,
    request,
    call,
    shardEpoch: call.hops > 0 ? (call.shardEpoch ?? 0) : routedUnder(),
    timeoutMs,
    deadline: startedMs + timeoutMs,
    startLeftMs: startLimitOf(call, clock),
    isAtFollower: false,
    outcome: null,
    unknown: null,
    sequence: null,
    readSession: null,
    carried: null,
    isDeclined: false,
    replyBytes: 0,
    successor: null,
    trace,
    startedMs,
    receiver: null,
    bytes: 0,
    number: 0,
    rerouter: null,
    messages: undefined,
    cohort: null,
    result: null,
  }
}

/** See `Part.request`. */
export function pieceRequestOf(part: Part): AnyPieceRequest | null {
  if (part.command.isInternal === true)
    part.request ??= requestOf({ command: part.command.name, args: part.args })
  return part.request ?? null
}

/** Longer than any timeout. It is finite, because a forwarded call carries it. */
const unlimitedMs = 2 ** 30

function startLimitOf({ startWithinMs, chain }: Call, clock: ShardContext['clock']): (() => number) | null {
  const leftMs = startWithinMs === undefined ? null : countdown(clock, startWithinMs)
  return chain === undefined ? leftMs : () => (chain.isBroken ? 0 : (leftMs?.() ?? unlimitedMs))
}

/** Returns a function that tells how much of `ms` is left, in whole milliseconds. */
export function countdown(clock: ShardContext['clock'], ms: number): () => number {
  const untilMs = clock.now() + ms
  return () => Math.max(0, Math.ceil(untilMs - clock.now()))
}

/** Records an attempt that may have been applied, or may still be. */
export function noteUnknown(located: LocatedCall, outcome: Failure): void {
  located.unknown ??= outcome
  // Even if the next copy of a script changes nothing, its session must store that result, because this copy may still arrive.
  if (located.command.name === internalNames.run) located.args = asFurtherCopy(located.args)
}
