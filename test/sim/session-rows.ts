/**
 * Checks sessions (keyspace/sessions.ts) as they change: they stay within their limits and never forget an
 * applied write. A write whose reply is already stored was applied twice, and a mark that decreases would let others be
 * applied twice.
 */

import { type Bytes, toLatin1 } from '../../src/base/lib/bytes.ts'
import { decodeResult } from '../../src/core/commands/shared/entry-result.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import { prefixes, readNumber, systemRows } from '../../src/core/keyspace/rows/rows.ts'
import { replyBytes, unwrittenBytesMax } from '../../src/core/keyspace/session-store.ts'
import type { SessionTable } from '../../src/core/keyspace/sessions.ts'

/** The size of the outcome header that precedes a stored reply. */
const responseBytesMax = 64

/** Returns what is wrong with a row that replaces `before`, or null. `scale` is the factor of the cluster's first shards. */
export function wrongSessionRow(
  key: string,
  value: Bytes,
  before: () => Bytes | undefined,
  scale: number,
): string | null {
  const limit = countLimitOf(key)
  if (limit !== null) {
    const [count, max] = [readNumber(value, 0), scale * limit]
    return count > max ? `${count} ${key.slice(1, 9)} in a shard, the limit is ${max}` : null
  }
  return key[0] === prefixes.receipt && before() !== undefined ? 'a single-use write is applied again' : null
}

/** Checks each write that the table records. Sessions change in memory, so most of their states never reach a row. */
export function watchSessions(table: SessionTable, violated: (description: string) => void): void {
  const keep = table.keep.bind(table)
  const { store } = table
  table.keep = (use, logNowMs, level, kept) => {
    const reply = replyBytes(kept)
    const id = toLatin1(use.id)
    const { mark = 0, sequences = [] } = store.get(id) ?? {}
    if (sequences.includes(use.sequence)) violated('a write of a session is applied again')
    if (reply.length > limits.sessionReplyBytesMax + responseBytesMax && !hasValues(reply))
      violated(`a reply of ${reply.length} bytes is kept, the limit is ${limits.sessionReplyBytesMax}`)
    keep(use, logNowMs, level, kept)
    if (store.unwrittenBytes > unwrittenBytesMax)
      violated(`${store.unwrittenBytes} bytes of sessions are cached, the limit is ${unwrittenBytesMax}`)
    const after = store.get(id)
    if (after === undefined) return
    if (after.sequences.length > limits.sessionSequencesMax)
      violated(
        `${after.sequences.length} replies kept for a session, the limit is ${limits.sessionSequencesMax}`,
      )
    if (after.mark < mark) violated(`the mark of a session goes back from ${mark} to ${after.mark}`)
  }
}

function countLimitOf(key: string): number | null {
  if (key === systemRows.sessions) return limits.sessionsTotalMax
  if (key === systemRows.receipts) return limits.receiptsMax
  return key.startsWith(systemRows.origin) ? limits.sessionsPerOriginMax : null
}

/** Values that a write removed from the keyspace exist nowhere else, so such a reply is stored at any size. */
function hasValues(response: Bytes): boolean {
  const found = decodeResult(response)
  return (
    found.kind === 'replies' && found.replies.some(({ kind }) => ['value', 'list', 'nested'].includes(kind))
  )
}
