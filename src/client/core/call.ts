/** One call on its way: what is asked, how far it has come, and the errors that it may end with. */

import type { SequenceNumber } from '../../api/sessions.ts'
import type { CommandRequest, CommandResponse } from '../../gen/clusterpb/cluster.ts'
import { CallError, type CallErrorCode, type Outcome } from './call-error.ts'
import { type Failure, failureOf } from './failure.ts'
import type { Lane } from './lane.ts'
import type { Line } from './line.ts'

export interface CallSpec {
  /** Upper case. */
  readonly command: string
  readonly args: readonly Buffer[]
  readonly access: 'read' | 'write'
  /** The keys among `args`. */
  readonly keys: readonly Buffer[]
  readonly isStale: boolean
  /** Keep the order of its shard's calls even where that costs reads their speed. */
  readonly isOrdered: boolean
  readonly timeoutMs: number
  readonly signal: AbortSignal | null
  /** It belongs to the end of something, and goes out while the client closes. */
  readonly isLast?: boolean
}

export interface EngineReply {
  readonly response: CommandResponse
  /** host:port of the node that answered. */
  readonly address: string
}

export interface Call extends CallSpec {
  readonly bytes: number
  /** When it left the queue, and its time began. */
  startedMs: number
  deadlineMs: number
  readonly resolve: (reply: EngineReply) => void
  readonly reject: (error: CallError) => void
  /** Where all its keys are led; null: no key, or several places. */
  place: number | null
  /** null: a read, or a write that may be sent once. */
  sequence: SequenceNumber | null
  isSettled: boolean
  isInFlight: boolean
  attempts: number
  /** Rises with each attempt and when one is given up: an error of an earlier one is not asked for any more. */
  generation: number
  /** The attempt has left and is not answered. */
  isSent: boolean
  /** Attempts that failed for more than the wrong address. */
  tries: number
  /** Hints followed at once, since the last such failure. */
  redirects: number
  /** The node to ask next, because a refusal named it. */
  hint: string | null
  /** Where the last attempt went. */
  address: string | null
  mustForward: boolean
  /** The last failure, and the first one that left a write undecided. */
  last: Failure | null
  undecided: Failure | null
  /** null: its order does not matter. */
  line: Line<Call> | null
  /** An attempt has begun and has not come back. */
  isUnderWay: boolean
  /** When the last attempt began. */
  askedMs: number
  /** The attempt went to the leader, not to be forwarded. */
  isToLeader: boolean
  /** What it travels on; null: alone, or not yet. */
  lane: Lane | null
  /** In its line, for its turn. */
  isWaiting: boolean
  /** It is the oldest of its line and pauses before it goes. */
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
  resolve: (reply: EngineReply) => void,
  reject: (error: CallError) => void,
): Call {
  // Field by field: a spread makes an object that is slow to make and slow to use.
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
    place: null,
    sequence: null,
    isSettled: false,
    isInFlight: false,
    attempts: 0,
    generation: 0,
    isSent: false,
    tries: 0,
    redirects: 0,
    hint: null,
    address: null,
    mustForward: false,
    last: null,
    undecided: null,
    line: null,
    isUnderWay: false,
    askedMs: 0,
    isToLeader: false,
    lane: null,
    isWaiting: false,
    isPausing: false,
    notBeforeMs: 0,
    timer: null,
    cancel: null,
    unlisten: null,
  }
}

/** What makes a write known again when it is sent again. */
export function carriedBy(number: SequenceNumber | null) {
  return {
    session: number === null ? noBuffer : number.id,
    sequence: number === null ? 0n : BigInt(number.sequence),
    ackedBelow: number === null ? 0n : BigInt(number.ackedBelow()),
  }
}

export function requestOf(call: Call): CommandRequest {
  const { command, args, keys, sequence } = call
  // An empty `keyBytes` stands for none, so an empty first argument travels among the others.
  const hasKey = keys.length > 0 && args[0]!.byteLength > 0
  const carried = carriedBy(sequence)
  return {
    command,
    key: '',
    // Bytes as they are: no text is made of a key on the way.
    keyBytes: hasKey ? args[0]! : noBuffer,
    args: (hasKey ? args.slice(1) : args) as Buffer[],
    id: 0n,
    session: carried.session,
    sequence: carried.sequence,
    ackedBelow: carried.ackedBelow,
    read: call.isStale ? 1 : 0,
    noForward: call.isToLeader,
    hops: 0,
    transfer: undefined,
  }
}

// --- How a call may end ---------------------------------------------------------------------------------------------

type Ending = Pick<Call, 'access' | 'undecided' | 'isSent' | 'attempts'>

/** Of a call that ends here and now. */
function outcomeOf({ access, undecided, isSent }: Ending): Outcome {
  return access === 'write' && (undecided !== null || isSent) ? 'unknown' : 'refused'
}

/** `command` is empty where it was not a command that failed. */
const said = (command: string, text: string) => (command === '' ? text : `${command}: ${text}`)

export function refused(command: string, code: CallErrorCode, text: string, cause?: unknown): CallError {
  return new CallError({ code, message: said(command, text), outcome: 'refused', command, cause })
}

/** `call`: what was under way, if anything was. */
export function aborted(command: string, signal: AbortSignal, call: Ending | null = null): CallError {
  const why = signal.reason instanceof Error ? signal.reason.message : String(signal.reason)
  const outcome = call === null ? 'refused' : outcomeOf(call)
  return new CallError({
    code: 'ABORTED',
    message: `${command === '' ? 'connect' : command}: aborted: ${why}${tailOf(outcome)}`,
    outcome,
    command,
    attempts: call?.attempts ?? 0,
    cause: signal.reason,
  })
}

/** The client is destroyed. */
export function cutOff(call: Ending & Pick<Call, 'command'>): CallError {
  const { command, attempts } = call
  const outcome = outcomeOf(call)
  const message = `${command}: the client was closed${tailOf(outcome)}`
  return new CallError({ code: 'CLOSED', message, outcome, command, attempts })
}

export type AttemptResult = Pick<Call, 'undecided' | 'last' | 'command' | 'startedMs' | 'attempts'>

/** What is known: an undecided write stays one, whatever a later attempt was refused with. */
export function givenUp({ undecided, last, command, startedMs, attempts }: AttemptResult): CallError {
  const failure = last ?? lateFailure('it was not sent in time')
  const isUnknown = undecided !== null && !failure.isAnswer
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
    message: said(command, text),
    outcome: isUnknown ? 'unknown' : 'refused',
    command,
    leader: failure.leader === '' ? null : failure.leader,
    attempts,
  })
}

export function lateFailure(text: string): Failure {
  return failureOf('DEADLINE', text, { retry: 'never' })
}

function unknownText({ code, text }: Failure): string {
  // In a node's own words that is said already.
  return code === 'OUTCOME_UNKNOWN' ? text : `outcome unknown: ${text}${mayBe}`
}

const mayBe = '; the write may or may not have been applied'

function tailOf(outcome: Outcome): string {
  return outcome === 'unknown' ? mayBe : ''
}
