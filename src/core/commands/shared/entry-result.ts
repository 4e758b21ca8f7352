import { type FactsOf, isErrorCode, RoundhouseError } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { commandLimits, limits } from '../../keyspace/limits.ts'
import type { Reply } from '../command.ts'
import { leastBytesOf, readReply, writeReply } from '../machine/reply-codec.ts'
import { done } from './replies.ts'

/** The result of an entry: one reply per operation, or one error for all of them. */
export type EntryResult = { readonly revision: number } & (
  | { readonly kind: 'replies'; readonly replies: readonly Reply[] }
  /** Nothing was applied. `operation` is the index of the operation that failed. */
  | { readonly kind: 'rejected'; readonly error: RoundhouseError; readonly operation: number }
)

/**
 * Encodes a result as a session stores it for retries.
 *
 * ```
 *  varint revision, kind 1 byte, then
 *    0 replies   varint count, replies (reply-codec.ts)
 *    1 refused   varint operation, sized code, sized facts as JSON
 *    2 applied   varint count: the replies exceeded `bytesMax` and are not stored
 * ```
 *
 * An error is stored as its facts, not its message, because rows must be identical on all replicas and two releases may
 * word an error differently. Changing the facts needs a feature level, like any change to rows. Errors are stored
 * because the client has received them: a late copy of the request must not be applied afterward.
 */
export function encodeResult(result: EntryResult, bytesMax: number = limits.sessionReplyBytesMax): Bytes {
  const writer = new ByteWriter(32)
  writer.varint(result.revision)
  if (result.kind === 'rejected') {
    writer.byte(1)
    writer.varint(result.operation)
    writer.sized(fromUtf8(result.error.code))
    writer.sized(fromUtf8(JSON.stringify(result.error.facts)))
    return writer.finish()
  }
  writer.byte(0)
  writer.varint(result.replies.length)
  let isRetained = true
  for (const reply of result.replies) {
    // A long reply would be copied only to be discarded.
    const mayFit = leastBytesOf(reply) <= bytesMax
    if (mayFit) writeReply(writer, reply)
    isRetained = mayFit && writer.written <= bytesMax
    // The remaining replies would be discarded, so they are not encoded.
    if (!isRetained) break
  }
  if (isRetained) return writer.finish()
  const applied = new ByteWriter(16)
  applied.varint(result.revision)
  applied.byte(2)
  applied.varint(result.replies.length)
  return applied.finish()
}

/** Whether a session needs only the revision to encode the result (keyspace/session-store.ts). */
export function isPlainSuccess(result: EntryResult): boolean {
  return result.kind === 'replies' && result.replies.length === 1 && result.replies[0] === done
}

/** A reply that was not stored is decoded as `success`. Throws CORRUPT. */
export function decodeResult(bytes: Bytes): EntryResult {
  try {
    return readResult(new ByteReader(bytes))
  } catch (error) {
    // This also catches facts that do not match their code, which fail when the message is built from them.
    throw new RoundhouseError('CORRUPT', { where: 'kept answer', what: (error as Error).message })
  }
}

function readResult(reader: ByteReader): EntryResult {
  const revision = reader.varint()
  const kind = reader.byte()
  if (kind > 2) throw new Malformed(`kind ${kind}`)
  if (kind === 1) {
    const operation = reader.varint()
    const code = toUtf8(reader.sized())
    if (!isErrorCode(code)) throw new Malformed(`error ${code}`)
    const facts = JSON.parse(toUtf8(reader.sized())) as FactsOf<typeof code>
    reader.end()
    return { kind: 'rejected', revision, operation, error: new RoundhouseError(code, facts) }
  }
  const count = reader.varint()
  if (count > commandLimits.operationsMax) throw new Malformed(`${count} replies`)
  const replies = Array.from(
    { length: count },
    (): Reply => (kind === 2 ? { kind: 'success', success: true } : readReply(reader)),
  )
  reader.end()
  return { kind: 'replies', revision, replies }
}
