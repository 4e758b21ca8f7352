/** Tells whether a key has changed since an earlier state of its shard. */
import { type Bytes, copyOf } from '../../../base/lib/bytes.ts'
import { headerPrefixBytes, type RowStore } from '../rows/row-store.ts'
import { decodeHeader, hasRowsAt, isPacked, numberKey, prefixes, revisionOfHeader } from '../rows/rows.ts'

const buckets = 512

export type HeaderRows = Pick<RowStore, 'get' | 'range'>

/**
 * Returns a copy, because the store may reuse the bytes of a header-only read. Of a string or a packed collection, the checks need
 * only the revision and the expiry, which `decodeHeader` finds in any prefix of that length.
 */
function withoutValue(header: Bytes): Bytes {
  return copyOf(header, 0, hasRowsAt(header, 0) ? header.length : Math.min(header.length, headerPrefixBytes))
}

/** Lets consecutive checks of one key share a lookup. The rows must not change meanwhile. */
export function withLastHeader(rows: RowStore): HeaderRows {
  let last: { readonly row: string; readonly header: Bytes | undefined } | null = null
  return {
    range: (from, to) => rows.range(from, to),
    get(row) {
      if (last?.row === row) return last.header
      const header = rows.get(row, true)
      last = { row, header: header && withoutValue(header) }
      return last.header
    },
  }
}

/**
 * A deleted key has no revision, and a sweep removes hash fields without changing one. This table holds the revision of
 * the last such removal for each hash bucket of keys. It is not replicated and may overstate, so only reads may use it.
 */
export class Removals {
  /** They only rise, so a copy also serves for any earlier state of the rows. */
  readonly revisions = new Float64Array(buckets)

  /** Nothing is known about removals up to this revision. */
  reset(revision: number): void {
    this.revisions.fill(revision)
  }

  /** `row` is the key's header row. */
  note(row: string, revision: number): void {
    this.revisions[bucketOf(row)] = revision
  }

  /** Returns a revision at or above the key's last change. */
  lastChange(rows: HeaderRows, name: string): number {
    const row = prefixes.header + name
    const header = rows.get(row, true)
    return Math.max(header === undefined ? 0 : revisionOfHeader(header), this.revisions[bucketOf(row)]!)
  }
}

/** Keys differ mostly at their ends, so a long key is not hashed in full. */
function bucketOf(row: string): number {
  let hash = row.length
  for (let i = Math.max(0, row.length - 16); i < row.length; i++) hash = (hash * 31 + row.charCodeAt(i)) | 0
  return hash & (buckets - 1)
}

/** Whether the key, or one of its fields, expires after `afterMs` and no later than `untilMs`. */
export function expiresWithin(rows: HeaderRows, name: string, afterMs: number, untilMs: number): boolean {
  const bytes = afterMs < untilMs ? rows.get(prefixes.header + name) : undefined
  if (bytes === undefined) return false
  const header = decodeHeader(bytes, false)
  const { expiresAtMs } = header
  if (expiresAtMs !== null && expiresAtMs > afterMs && expiresAtMs <= untilMs) return true
  if (header.type !== 'hash' || isPacked(header) || header.expiringFields === 0) return false
  const prefix = prefixes.fieldDue + header.generation
  for (const _ of rows.range(prefix + numberKey(afterMs + 1), prefix + numberKey(untilMs + 1))) return true
  return false
}
