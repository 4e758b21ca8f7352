/**
 * Checks session rows (keyspace/sessions.ts) as they are written: they stay within their limits and never forget an
 * applied write. A write whose reply is already stored was applied twice, and a mark that decreases would let others be
 * applied twice.
 */
import { decodeResult } from '../../src/commands/shared/answer.ts'
import { limits } from '../../src/keyspace/limits.ts'
import { prefixes, readNumber, systemRows } from '../../src/keyspace/rows/rows.ts'
import { ByteReader } from '../../src/lib/byte-reader.ts'
import type { Bytes } from '../../src/lib/bytes.ts'

/** A session's key is `'s' id(16)`. With a sequence number appended, it is the key of that write's reply. */
const sessionKeyChars = 17
/** The size of the outcome header that precedes a stored reply. */
const answerBytesMax = 64

/** Returns what is wrong with a row that replaces `before`, or null. */
export function wrongSessionRow(key: string, value: Bytes, before: () => Bytes | undefined): string | null {
  const max = countLimitOf(key)
  if (max !== null) {
    const count = readNumber(value, 0)
    return count > max ? `${count} ${key.slice(1, 9)} in a shard, the limit is ${max}` : null
  }
  if (key[0] === prefixes.receipt)
    return before() === undefined ? null : 'a single-use write is applied again'
  if (key[0] !== prefixes.session) return null
  if (key.length > sessionKeyChars) {
    if (before() !== undefined) return 'a write of a session is applied again'
    return value.byteLength > limits.sessionReplyBytesMax + answerBytesMax && !hasValues(value)
      ? `an answer of ${value.byteLength} bytes is kept, the limit is ${limits.sessionReplyBytesMax}`
      : null
  }
  const { mark, kept } = read(value)
  if (kept > limits.sessionSequencesMax)
    return `${kept} answers kept for a session, the limit is ${limits.sessionSequencesMax}`
  const earlier = before()
  if (earlier === undefined || read(earlier).mark <= mark) return null
  return `the mark of a session goes back from ${read(earlier).mark} to ${mark}`
}

function countLimitOf(key: string): number | null {
  if (key === systemRows.sessions) return limits.sessionsTotalMax
  if (key === systemRows.receipts) return limits.receiptsMax
  return key.startsWith(systemRows.origin) ? limits.sessionsPerOriginMax : null
}

function read(row: Bytes): { readonly mark: number; readonly kept: number } {
  const reader = new ByteReader(row)
  const mark = reader.varint()
  reader.varint()
  reader.varint()
  return { mark, kept: reader.varint() }
}

/** Values that a write removed from the keyspace exist nowhere else, so such a reply is stored at any size. */
function hasValues(answer: Bytes): boolean {
  const found = decodeResult(answer)
  return found.kind === 'replies' && found.replies.some(({ kind }) => kind === 'value' || kind === 'list')
}
