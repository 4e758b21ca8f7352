/**
 * Sends calls of a pipeline as one transaction, in which each succeeds or fails by itself. A batch that writes has one sequence
 * number, so a retry through any node applies it once and returns the replies of its first run, including those of its reads.
 */
import type { SequenceNumber } from '../../base/api/sessions.ts'
import { type FactsOf, isErrorCode, RoundhouseError } from '../../base/errors.ts'
import type { AtomicResponse, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { type CallSpec, carriedBy, rejectionOf } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { type Attempt, type Failure, failureOf } from '../core/failure.ts'
import type { NodeLink } from '../core/node-link.ts'
import { sendRequest, sendWrite } from '../core/pending-call.ts'
import { protoCommand } from './atomic.ts'

/** Only `ended` can have applied anything. */
export type BatchOutcome =
  | { readonly kind: 'ended'; readonly outcomes: readonly (CommandResponse | CallError)[] }
  | { readonly kind: 'unavailable'; readonly shards: readonly number[]; readonly error: CallError }
  | { readonly kind: 'timed out' }
  /** For example by a limit, a full cache or a denied key, which may concern only some of the calls. */
  | { readonly kind: 'rejected' }

/** A node gets this share of an attempt's time, so that it can still report that it has applied nothing. */
const nodeTimeShare = 0.75
/** These errors concern the client or its connections, and therefore every call. */
const commonCodes: ReadonlySet<string> = new Set(['ABORTED', 'CLOSED', 'QUEUE_FULL', 'UNREACHABLE'])

/** The calls must have keys, and the same timeout and signal. */
export async function runBatch(engine: Engine, calls: readonly CallSpec[]): Promise<BatchOutcome> {
  const writer = calls.find(({ access }) => access === 'write')
  const encoded = calls.map(({ command, args }) => protoCommand(command, args[0]!, args.slice(1)))
  // It also makes the session store long replies.
  if (writer !== undefined) encoded.push(protoCommand('KEY.STEPWISE', writer.keys[0]!, []))
  const { database } = engine
  const { timeoutMs, signal, isContinuation, keys } = calls[0]!
  const bytes = encoded.reduce((sum, each) => sum + each.bytes, 0)
  const facts = { name: '', key: database ?? keys[0]!, bytes, timeoutMs, signal, isContinuation }
  const operations = encoded.map(({ operation }) => operation)
  // An attempt that starts later would probably be interrupted, and leave the outcome unknown.
  const lastStartMs = performance.now() + timeoutMs - Math.min(engine.retry.attemptMs, timeoutMs / 2)
  let shards: readonly number[] = []
  let isUndecided = false
  const sendWith =
    (number: SequenceNumber | null) =>
    async (link: NodeLink, attemptMs: number, aborted: AbortSignal): Promise<Attempt<AtomicResponse>> => {
      const nodeMs = Math.ceil(attemptMs * nodeTimeShare)
      const request = { operations, database, batch: true, timeoutMs: nodeMs, ...carriedBy(number) }
      const attempt = await link.sendAtomic(request, attemptMs, aborted)
      shards = (attempt.ok && attempt.response.unavailable?.shards) || []
      if (attempt.ok && shards.length === 0) return attempt
      const failure = attempt.ok ? unavailableFailure(shards[0]!) : attempt.failure
      isUndecided ||= writer !== undefined && failure.outcome === 'unknown'
      // OVERLOADED rejects a batch that is too much work. Only a retry can decide an unknown outcome.
      const isFinal = !isUndecided && (failure.code === 'OVERLOADED' || performance.now() > lastStartMs)
      return { ok: false, failure: isFinal ? { ...failure, retry: 'never' } : failure }
    }
  try {
    const { responses } = await (writer === undefined
      ? sendRequest(engine, { ...facts, access: 'read' }, sendWith(null))
      : sendWrite(engine, facts, sendWith))
    // A session has plain successes in place of replies that exceed even its larger limit. KEY.STEPWISE never returns one.
    if (writer !== undefined && responses.at(-1)!.response?.$case === 'success')
      return { kind: 'ended', outcomes: calls.map(replyLost) }
    return { kind: 'ended', outcomes: calls.map((call, i) => resultOf(call, responses[i]!)) }
  } catch (error) {
    if (!(error instanceof CallError)) throw error
    // Running the calls again could apply a write twice, or let a read see the writes behind it.
    if (error.outcome !== 'refused' || commonCodes.has(error.code))
      return { kind: 'ended', outcomes: calls.map(call => errorFor(call, error)) }
    if (shards.length > 0) return { kind: 'unavailable', shards, error }
    return { kind: isOutOfTime(error) ? 'timed out' : 'rejected' }
  }
}

/** Whether the call was retried for as long as it could be, as opposed to being rejected. */
export function isOutOfTime({ code }: CallError): boolean {
  return [
    'DEADLINE',
    'LOCKED',
    'NO_LEADER',
    'NOT_LEADER',
    'NOT_READY',
    'OUTCOME_UNKNOWN',
    'UNREACHABLE',
  ].includes(code)
}

function unavailableFailure(shard: number): Failure {
  const { code, message } = new RoundhouseError('NO_LEADER', { shard })
  return failureOf(code, message, { isFromNode: true })
}

/** Returns the error of a batch as that of one of its calls. */
function errorFor({ command, access }: CallSpec, error: CallError): CallError {
  const { code, leader, attempts, cause } = error
  const outcome = access === 'write' ? error.outcome : 'refused'
  // Without a command, the message of an abort names `connect`.
  const message = `${command}: ${error.message.replace(/^connect: /, '')}`
  return new CallError({ code, message, outcome, command, leader, attempts, cause })
}

function replyLost({ command, access }: CallSpec): CallError {
  const message = `${command}: the reply was lost, and was too long to be stored for a retry`
  return new CallError({
    code: 'REPLY_LOST',
    message,
    outcome: access === 'write' ? 'applied' : 'refused',
    command,
  })
}

/** See `batch` of AtomicRequest. */
function resultOf({ command }: CallSpec, reply: CommandResponse): CommandResponse | CallError {
  if (reply.response?.$case !== 'list' || String(reply.cursor) !== 'refused') return reply
  const { key, value } = reply.response.value.list[0]!
  const [code, facts] = [String(key), String(value)]
  const text = isErrorCode(code)
    ? new RoundhouseError(code, JSON.parse(facts) as FactsOf<typeof code>).message
    : `${code} ${facts}`
  return rejectionOf(command, code, text)
}
