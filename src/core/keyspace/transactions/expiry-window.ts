import type { RowStore } from '../rows/row-store.ts'
import { decodeHeader, endOf, type HashHeader, isPacked, numberKey, prefixes } from '../rows/rows.ts'

/** Is notified whenever the result of a command depends on the time. */
export interface ExpiryObserver {
  /** The command checks whether a key or a field with this expiry has expired. */
  onExpiry(expiresAtMs: number): void
  /** It counts the live fields of a hash. */
  onFieldCount(header: HashHeader): void
  /** It checks whether a hash exists, and all of its fields in `rows` have an expiry. */
  onLastField(header: HashHeader, rows: RowStore): void
}

/**
 * The time between a piece's own time and its shard's clock. The piece and the shard disagree about whatever expires in
 * it, which matters only if the piece observes that. The other fields of a hash may expire freely.
 */
export class ExpiryWindow implements ExpiryObserver {
  private readonly afterMs: number
  private readonly untilMs: number
  private readonly onObserved: () => never
  /** The generations of the accessed hashes that have a field which expires in the window. */
  private readonly hashes = new Set<string>()

  constructor(afterMs: number, untilMs: number, onObserved: () => never) {
    this.afterMs = afterMs
    this.untilMs = untilMs
    this.onObserved = onObserved
  }

  /** Must be called before the piece first accesses a key in which something expires within the window. */
  add(rows: RowStore, name: string): void {
    const header = decodeHeader(rows.get(prefixes.header + name)!, false)
    if (header.type !== 'hash' || isPacked(header) || this.has(header.expiresAtMs ?? 0)) this.onObserved()
    this.hashes.add(header.generation)
  }

  onExpiry(expiresAtMs: number): void {
    if (this.hashes.size > 0 && this.has(expiresAtMs)) this.onObserved()
  }

  onFieldCount({ generation }: HashHeader): void {
    if (this.hashes.has(generation)) this.onObserved()
  }

  onLastField({ generation }: HashHeader, rows: RowStore): void {
    if (!this.hashes.has(generation)) return
    const prefix = prefixes.fieldDue + generation
    for (const _ of rows.range(prefix + numberKey(this.untilMs + 1), endOf(prefix))) return
    this.onObserved()
  }

  private has(ms: number): boolean {
    return ms > this.afterMs && ms <= this.untilMs
  }
}
