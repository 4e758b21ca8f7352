/**
 * Batches the writes of one connection that are queued for the same shard. Sent one at a time, a pipeline would cost a
 * round trip and a sync per write. Each write still has its own outcome.
 *
 * A batch contains only writes of one session, so each can be retried safely whatever happens to the batch.
 *
 * ```
 *  argument   the calls, concatenated (commands/machine/call-codec.ts)
 *  response   one value: their outcomes in the same order, as many as fit
 * ```
 */
import type { Reply } from '../../commands/command.ts'
import {
  type Outcome,
  readCall,
  readOutcome,
  writeCall,
  writeOutcome,
} from '../../commands/machine/call-codec.ts'
import { RoundhouseError } from '../../errors.ts'
import { ByteReader, Malformed } from '../../lib/byte-reader.ts'
import { ByteWriter } from '../../lib/byte-writer.ts'
import { type Bytes, emptyBytes, equalBytes } from '../../lib/bytes.ts'
import type { Call, CallResult } from '../ports.ts'
import type { Ticket } from './call-order.ts'
import type { LocatedCall } from './located-call.ts'

export const batchCommand = 'SHARD.WRITES'

export const batchLimits = {
  writesMax: 256,
  argumentBytesMax: 1024 * 1024,
  /** No more outcomes are added to a response beyond this size. */
  responseBytes: 4 * 1024 * 1024,
} as const

export function mayBeBatched({ command, call }: LocatedCall): boolean {
  if (command.access === 'read' || call.session === null || command.keys === 'catalogue') return false
  // A reply that does not fit in the response is fetched from the session by a retry, so the session must store it in
  // full.
  return command.operations === undefined && command.isReplyLong !== true
}

/** Returns the current call and the writes directly behind it that can be batched with it. */
export function batchOf(
  first: LocatedCall,
  ticket: Ticket,
  isOver: (call: LocatedCall) => boolean,
): LocatedCall[] {
  const batch = [first]
  if (ticket.next === null || !mayBeBatched(first)) return batch
  let bytes = bytesOf(first)
  for (
    let next: Ticket | null = ticket.next;
    next !== null && batch.length < batchLimits.writesMax;
    next = next.next
  ) {
    const write = next.waiting as LocatedCall | null
    if (write === null || write.outcome !== null || !mayBeBatched(write) || isOver(write)) break
    if (
      write.call.forward !== first.call.forward ||
      !equalBytes(write.call.session!.id, first.call.session!.id)
    )
      break
    bytes += bytesOf(write)
    if (bytes > batchLimits.argumentBytesMax) break
    batch.push(write)
  }
  return batch
}

export const bytesOf = ({ args }: LocatedCall) => args.reduce((sum, { length }) => sum + length + 1, 0)

export function encodeBatch(batch: readonly LocatedCall[]): Bytes {
  const writer = new ByteWriter()
  for (const { command, args, call, shard } of batch)
    writeCall(writer, {
      command: command.name,
      args,
      database: call.database,
      session: call.session,
      read: call.read,
      shard,
    })
  return writer.finish()
}

/** Throws INVALID_ARGUMENT. */
export function decodeBatch({ args, timeoutMs }: Pick<Call, 'args' | 'timeoutMs'>): Call[] {
  const reader = new ByteReader(args[0] ?? emptyBytes)
  const calls: Call[] = []
  try {
    do calls.push(readCall(reader, timeoutMs))
    while (!reader.isAtEnd && calls.length < batchLimits.writesMax)
    reader.end()
    return calls
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const accepted = `1 to ${batchLimits.writesMax} packed calls`
    throw new RoundhouseError('INVALID_ARGUMENT', { what: 'batch', accepted })
  }
}

export function encodeOutcomes(outcomes: readonly Outcome[]): CallResult {
  const writer = new ByteWriter()
  for (const outcome of outcomes)
    if (writer.written <= batchLimits.responseBytes) writeOutcome(writer, outcome)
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
    const unknown = new RoundhouseError('OUTCOME_UNKNOWN', {
      why: 'the batch response has no outcome for this call',
    })
    while (outcomes.length < count) outcomes.push(unknown)
  }
  return outcomes
}
