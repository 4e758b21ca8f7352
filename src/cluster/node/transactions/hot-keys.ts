import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Statement } from '../../../core/commands/transactions/split.ts'

/** The keys that are remembered at a time. */
const keysMax = 1_000

/**
 * Remembers for a short time the keys that this node's transactions compete for with other nodes. This affects only speed,
 * because such a transaction is validated like any other.
 */
export class HotKeys {
  /** The uses of each key since the latest call of `age`, and in the period before. */
  private current = new Map<string, number>()
  private previous = new Map<string, number>()

  note(keys: Iterable<string>): void {
    for (const key of keys) this.count(key)
  }

  has(key: Bytes): boolean {
    return this.current.size + this.previous.size > 0 && this.usesOf(toLatin1(key)) > 0
  }

  /** Counts a use of the transaction's keys. Returns the slot of the remembered one that is used most, or null. */
  use(statements: readonly Statement[]): number | null {
    if (this.current.size + this.previous.size === 0) return null
    let [hottest, mostUses]: [number | null, number] = [null, 0]
    for (const { keys, slots } of statements)
      for (let i = 0; i < keys.length; i++) {
        const key = toLatin1(keys[i]!)
        const uses = this.usesOf(key)
        if (uses > 0) this.count(key)
        if (uses > mostUses) [hottest, mostUses] = [slots[i]!, uses]
      }
    return hottest
  }

  /** Forgets the keys that were not used since the previous call. */
  age(): void {
    this.previous = this.current
    this.current = new Map()
  }

  private usesOf(key: string): number {
    return (this.current.get(key) ?? 0) + (this.previous.get(key) ?? 0)
  }

  private count(key: string): void {
    const uses = this.current.get(key)
    if (uses !== undefined || this.current.size < keysMax) this.current.set(key, (uses ?? 0) + 1)
  }
}
