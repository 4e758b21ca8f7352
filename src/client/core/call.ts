/** One pending call: its request, its progress, and the errors that it can end with. */

import type { SequenceNumber } from '../../base/api/sessions.ts'
import { isErrorCode, kindOf } from '../../base/errors.ts'
import type { CommandRequest, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { CallError, type CallErrorCode, type Outcome } from './call-error.ts'
import type { CallQueue } from './call-queue.ts'
import type { CommandStream } from './command-stream.ts'
import { type Failure, failureOf } from './failure.ts'

export interface CallSpec {
  /** In uppercase. */
  readonly command: string
  readonly args: readonly Buffer[]
  readonly access: 'read' | 'write'
  /** The keys among `args`. */
  readonly keys: readonly Buffer[]
  readonly isStale: boolean
  /** True to keep the call in order with the other calls to its shard, even if that slows a read. */
  readonly isOrdered: boolean
  readonly timeoutMs: number
  readonly signal: AbortSignal | null
  /** True if the call continues work that started earlier. It is still sent while `close` waits (operations.ts). */
  readonly isContinuation?: boolean | undefined
  /** True for a call that renews or ends a lock or a group membership. It is still sent while the client is closing. */
  readonly isCleanup?: boolean
}

export interface EngineReply {
  readonly response: CommandResponse
  /** The `host:port` of the node that responded. */
  readonly address: string
}

export interface Call extends CallSpec {
  readonly bytes: number
  /** When the call left the queue and its timeout started. */
  startedMs: number
  deadlineMs: number
  readonly resolve: (reply: EngineReply) => void
  readonly reject: (error: CallError) => void
  /** The shard of all its keys (see `ShardMap.shardOf`). It is null if it has no keys, or keys in several shards. */
  shard: number | null
  /** True if the call has several keys, and they were in one shard when the call was made. */
  wasInOneShard: boolean
  /** null for a read, and for a write that may be sent only once. */
  sequence: SequenceNumber | null
  isSettled: boolean
  isInFlight: boolean
  attempts: number
  /** How long its next attempt may take. */
  attemptMs: number
  /** Increases when an attempt starts or is abandoned, so that errors of earlier attempts can be ignored. */
  attemptId: number
  /** True while an attempt has been sent and has no response. */
  isSent: boolean
  /** The number of failed attempts, not counting redirects. */
  tries: number
  /** The number of redirects followed since the last other failure. */
  redirects: number
  /** The node to try next, because an error named it as the leader. */
  hint: string | null
  /** The node of the last attempt. */
  address: string | null
  mustForward: boolean
  /** The last failure, and the first one that left the outcome of a write unknown. */
  last: Failure | null
  undecided: Failure | null
  /** null if the order of this call does not matter. */
  queue: CallQueue<Call> | null
  /** True from the start of an attempt until it returns. */
  isAttempting: boolean
  /** When the last attempt started. */
  sentMs: number
  /** True if the attempt was sent to the leader with forwarding disabled. */
  isToLeader: boolean
  /** The stream of the current attempt. It is null for a unary call, and before the call is sent. */
  commandStream: CommandStream | null
  /** True while the call waits for its turn in its queue. */
  isWaiting: boolean
  /** True while the call is the oldest in its queue and pauses before a retry. */
  isPausing: boolean
  notBeforeMs: number
  timer: NodeJS.Timeout | null
  cancel: (() => void) | null
  unlisten: (() => void) | null
}

const noBuffer = Buffer.alloc(0)

export function newCall(
  spec: CallSpec,
  bytes: number,
  attemptMs: number,
  resolve: (reply: EngineReply) => void,
  reject: (error: CallError) => void,
): Call {
  // The fields are copied one by one, because a spread creates an object that is slow to create and to use.
  return {
    command: spec.command,
    args: spec.args,
    access: spec.access,
    keys: spec.keys,
    isStale: spec.isStale,
    isOrdered: spec.isOrdered,
    timeoutMs: spec.timeoutMs,
    signal: spec.signal,
    bytes,
    startedMs: 0,
    deadlineMs: 0,
    resolve,
    reject,
    shard: null,
    wasInOneShard: false,
    sequence: null,
    isSettled: false,
    isInFlight: false,
    attempts: 0,
    attemptMs,
    attemptId: 0,
    isSent: false,
    tries: 0,
    redirects: 0,
    hint: null,
    address: null,
    mustForward: false,
    last: null,
    undecided: null,
    queue: null,
    isAttempting: false,
    sentMs: 0,
    isToLeader: false,
    commandStream: null,
    isWaiting: false,
    isPausing: false,
    notBeforeMs: 0,
    timer: null,
    cancel: null,
    unlisten: null,
  }
}

/** The session fields that let a shard recognize a repeated write. */
export function carriedBy(number: SequenceNumber | null) {
  return {
    session: number === null ? noBuffer : number.id,
    sequence: number === null ? 0n : BigInt(number.sequence),
    ackedBelow: number === null ? 0n : BigInt(number.ackedBelow()),
  }
}

/** In a request, an empty first key looks like no key at all, so the client itself returns the error that a node would return. */
export function emptyKeyError({ command, keys, args }: CallSpec): CallError | null {
  if (keys[0]?.byteLength !== 0 || keys[0] !== args[0]) return null
  return rejectionOf(command, 'EMPTY_KEY', `ERR empty key: '${command.toLowerCase()}' needs a key`)
}

export function requestOf(call: Call, database?: number): CommandRequest {
  const { command, args, keys, sequence } = call
  // An empty `keyBytes` means no key, so an empty first argument is sent with the other arguments.
  const hasKey = keys.length > 0 && args[0]!.byteLength > 0
  const carried = carriedBy(sequence)
  return {
    command,
    key: '',
    // The key is sent as bytes, so that it is never decoded as text.
    keyBytes: hasKey ? args[0]! : noBuffer,
    args: (hasKey ? args.slice(1) : args) as Buffer[],
    textArgs: [],
    id: 0n,
    session: carried.session,
    sequence: carried.sequence,
    ackedBelow: carried.ackedBelow,
    read: call.isStale ? 1 : 0,
    noForward: call.isToLeader,
    // A stream has no deadline for each call, and a script can wait long for its turn.
    startWithinMs: /^eval/i.test(command)
      ? Math.max(1, Math.ceil(call.deadlineMs - performance.now()))
      : undefined,
    hops: 0,
    transfer: undefined,
    database,
    chain: undefined,
    continuesChain: undefined,
  }
}

// --- How a call may end ---------------------------------------------------------------------------------------------

type Ending = Pick<Call, 'access' | 'undecided' | 'isSent' | 'attempts'>

/** The outcome of a call that is ended now. */
function outcomeOf({ access, undecided, isSent }: Ending): Outcome {
  return access === 'write' && (undecided !== null || isSent) ? 'unknown' : 'refused'
}

/** `command` is empty if the failed operation was not a command. */
const messageOf = (command: string, text: string) => (command === '' ? text : `${command}: ${text}`)

export function rejectionOf(command: string, code: CallErrorCode, text: string, cause?: unknown): CallError {
  return new CallError({ code, message: messageOf(command, text), outcome: 'refused', command, cause })
}

/** `call` is the call that was in progress, if any. */
export function aborted(command: string, signal: AbortSignal, call: Ending | null = null): CallError {
  const reason = signal.reason instanceof Error ? signal.reason.message : String(signal.reason)
  const outcome = call === null ? 'refused' : outcomeOf(call)
  return new CallError({
    code: 'ABORTED',
    message: `${command === '' ? 'connect' : command}: ${withOutcome(`aborted: ${reason}`, outcome)}`,
    outcome,
    command,
    attempts: call?.attempts ?? 0,
    cause: signal.reason,
  })
}

/** The error of a call that is ended because the client is destroyed. */
export function destroyedError(call: Ending & Pick<Call, 'command'>): CallError {
  const { command, attempts } = call
  const outcome = outcomeOf(call)
  const message = `${command}: ${withOutcome('the client was closed', outcome)}`
  return new CallError({ code: 'CLOSED', message, outcome, command, attempts })
}

export type AttemptResult = Pick<Call, 'undecided' | 'last' | 'command' | 'startedMs' | 'attempts'>

/**
 * The error of a call that is not retried again. An unknown outcome stays unknown unless the shard itself responded
 * later.
 */
export function givenUp({ undecided, last, command, startedMs, attempts }: AttemptResult): CallError {
  const failure = last ?? lateFailure('it was not sent in time')
  const isUnknown = undecided !== null && !failure.isFromStateMachine
  const waitedMs = Math.round(performance.now() - startedMs)
  const facts = `after ${waitedMs} ms and ${attempts} attempt${attempts === 1 ? '' : 's'}`
  const isPlain = failure.retry === 'never' && failure.code !== 'DEADLINE'
  const text = isUnknown
    ? `${unknownText(undecided)} (${facts}${failure === undecided ? '' : `; last: ${failure.text}`})`
    : isPlain
      ? failure.text
      : `${failure.text} (${facts})`
  const { code } = isUnknown ? undecided : failure
  return new CallError({
    code: isUnknown && code === 'UNREACHABLE' ? 'OUTCOME_UNKNOWN' : code,
    message: messageOf(command, text),
    outcome: isUnknown ? 'unknown' : 'refused',
    command,
    leader: failure.leader === '' ? null : failure.leader,
    attempts,
  })
}

export function lateFailure(text: string): Failure {
  return failureOf('DEADLINE', text, { retry: 'never' })
}

function unknownText({ code, text, isFromNode }: Failure): string {
  // The node's message already says that the outcome is unknown.
  const isSaid = code === 'INTERNAL' || (isErrorCode(code) && kindOf(code) === 'outcome_unknown')
  return isSaid && isFromNode ? text : withOutcome(text, 'unknown')
}

function withOutcome(text: string, outcome: Outcome): string {
  return outcome === 'unknown' ? `outcome unknown: ${text}; the write may or may not have been applied` : text
}
