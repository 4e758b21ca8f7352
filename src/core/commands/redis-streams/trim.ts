/** The trimming options of XADD and XTRIM. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { EntryId } from '../../keyspace/redis-streams/ids.ts'
import type { Stream } from '../../keyspace/redis-streams/stream.ts'
import { rejectOptions } from '../shared/errors.ts'
import { readId, readInteger, wordOf } from './arguments.ts'

/** An approximate trim removes whole blocks of this many entries, as Redis does by default. */
export const blockEntries = 100
const approximateLimit = 100 * blockEntries

export class TrimOptions {
  private threshold: { readonly maxLength: number } | { readonly minId: EntryId } | null = null
  private isApproximate = false
  /** The most entries to remove. 0 means no limit. */
  private limit: number | null = null

  /** Consumes the option at `at`, if it is one of these, and returns the number of its arguments. */
  take(args: readonly Bytes[], at: number): number {
    const name = wordOf(args[at])
    if (at + 1 >= args.length) return 0
    if (name === 'LIMIT') {
      this.limit = readInteger(args[at + 1]!)
      if (this.limit < 0) rejectOptions('The LIMIT argument must be >= 0.')
      return 2
    }
    if (name !== 'MAXLEN' && name !== 'MINID') return 0
    if (this.threshold !== null)
      rejectOptions('syntax error, MAXLEN and MINID options at the same time are not compatible')
    const sign = at + 2 < args.length ? wordOf(args[at + 1]) : ''
    this.isApproximate = sign === '~'
    const taken = sign === '~' || sign === '=' ? 3 : 2
    const value = args[at + taken - 1]!
    if (name === 'MINID') this.threshold = { minId: readId(value) }
    else {
      this.threshold = { maxLength: readInteger(value) }
      if (this.threshold.maxLength < 0) rejectOptions('The MAXLEN argument must be >= 0.')
    }
    return taken
  }

  /** Checks the combination of options, after the last one. */
  check(isRequired: boolean): void {
    if (this.threshold === null && (this.limit ?? 0) > 0)
      rejectOptions('syntax error, LIMIT cannot be used without specifying a trimming strategy')
    if (this.threshold === null && isRequired)
      rejectOptions('syntax error, XTRIM must be called with a trimming strategy')
    if (this.limit !== null && !this.isApproximate)
      rejectOptions('syntax error, LIMIT cannot be used without the special ~ option')
  }

  /** Trims the stream and returns the number of entries removed. */
  apply(stream: Stream): number {
    const { threshold } = this
    if (threshold === null) return 0
    const { length, entriesAdded } = stream.header
    let count = 'minId' in threshold ? stream.countBefore(threshold.minId) : length - threshold.maxLength
    if (this.isApproximate) {
      count = Math.min(count, (this.limit ?? approximateLimit) || count)
      // Blocks are aligned to the first entry ever added. The last block may be incomplete.
      if (count < length) count -= (entriesAdded - length + count) % blockEntries
    }
    if (count <= 0) return 0
    stream.trim(count)
    return count
  }
}
