/**
 * A bundle of calls (bundle.ts) as it is forwarded to the leader of its shard.
 *
 * ```
 *  argument   the calls, concatenated (commands/machine/call-codec.ts)
 *  response   one value: their outcomes in the same order, as many as fit
 * ```
 */

import { invalid, outcomeUnknown } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import type { Reply } from '../../../core/commands/command.ts'
import {
  type Outcome,
  readCall,
  readOutcome,
  writeCall,
  writeOutcome,
} from '../../../core/commands/machine/call-codec.ts'
import type { Call, CallResult } from '../ports.ts'
import { bundleLimits } from './bundle.ts'
import type { LocatedCall } from './located-call.ts'

export const bundleCommand = 'SHARD.WRITES'

/** No more replies are added to a response beyond this size. Those of a computed bundle always fit. */
export const responseBytesMax = 2 * bundleLimits.replyBytes

export function encodeBundle(bundle: readonly LocatedCall[]): Bytes {
  const writer = new ByteWriter()
  for (const { command, args, call, shard, readSession, startLeftMs } of bundle)
    writeCall(writer, {
      command: command.name,
      args,
      database: call.database,
      session: readSession ?? call.session,
      read: call.read,
      shard,
      startWithinMs: startLeftMs?.(),
    })
  return writer.finish()
}

/** Throws INVALID_ARGUMENT. */
export function decodeBundle({ args, timeoutMs }: Pick<Call, 'args' | 'timeoutMs'>): Call[] {
  const reader = new ByteReader(args[0] ?? emptyBytes)
  const calls: Call[] = []
  try {
    do calls.push(readCall(reader, timeoutMs))
    while (!reader.isAtEnd && calls.length < bundleLimits.callsMax)
    reader.end()
    return calls
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw invalid('bundle', `1 to ${bundleLimits.callsMax} packed calls`)
  }
}

export function encodeOutcomes(outcomes: readonly Outcome[]): CallResult {
  const writer = new ByteWriter()
  for (const outcome of outcomes) {
    if (writer.written > responseBytesMax && !(outcome instanceof Error)) break
    writeOutcome(writer, outcome)
  }
  return { reply: { kind: 'value', value: writer.finish() }, revision: 0, lagMs: 0 }
}

/** Returns `count` outcomes. Those missing from the response are OUTCOME_UNKNOWN. */
export function decodeOutcomes(reply: Reply, count: number): Outcome[] {
  const reader = new ByteReader(reply.kind === 'value' ? reply.value : emptyBytes)
  const outcomes: Outcome[] = []
  try {
    while (outcomes.length < count) outcomes.push(readOutcome(reader))
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const unknown = outcomeUnknown('the bundle response has no outcome for this call')
    while (outcomes.length < count) outcomes.push(unknown)
  }
  return outcomes
}
