/**
 * Rows of sessions (keyspace/sessions.ts), when they are written: within their limits, and never forgetting what was done. A write
 * whose answer is kept already was applied for the second time, and below a mark that goes back others will be.
 */
import { decodeResult } from '../../src/commands/shared/answer.ts'
import { limits } from '../../src/keyspace/limits.ts'
import { prefixes, readNumber, systemRows } from '../../src/keyspace/rows/rows.ts'
import { ByteReader } from '../../src/lib/byte-reader.ts'
import type { Bytes } from '../../src/lib/bytes.ts'

/** `'s' id(16)`, and with a sequence the answer to that. */
const sessionKeyChars = 17
/** What says how an answer ended, before the reply itself. */
const answerBytesMax = 64

/** What is wrong with a row that takes the place of `before`; null: nothing. */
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

/** What a write took out of the keyspace is nowhere else, so it is kept whatever it takes. */
function hasValues(answer: Bytes): boolean {
  const found = decodeResult(answer)
  return found.kind === 'replies' && found.replies.some(({ kind }) => kind === 'value' || kind === 'list')
}
