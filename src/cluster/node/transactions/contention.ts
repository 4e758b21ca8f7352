import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../../core/keyspace/limits.ts'

/** The keys that are remembered at a time. */
const keysMax = 1_000
/** The declared keys that a transaction reads before its trial if it has locked its first key. */
const readKeysMax = 32

/**
 * Remembers for a short time the keys that this node's interactive transactions compete for with other nodes. Such a
 * transaction locks its first key before its trial, so that nodes take turns instead of aborting each other.
 * This affects only speed, because the trial is validated like any other.
 */
export class Contention {
  private current = new Set<string>()
  private previous = new Set<string>()

  note(key: Bytes): void {
    if (this.current.size < keysMax) this.current.add(toLatin1(key))
  }

  has(key: Bytes): boolean {
    if (this.current.size + this.previous.size === 0) return false
    const name = toLatin1(key)
    return this.current.has(name) || this.previous.has(name)
  }

  /** Forgets what was noted before the previous call. */
  age(): void {
    this.previous = this.current
    this.current = new Set()
  }
}

/** Returns the declared keys that matter for locking the first key. A script may also declare names that no key can have. */
export function queueKeysOf(declared: readonly Bytes[]): Bytes[] {
  return declared.slice(0, readKeysMax).filter(({ length }) => length > 0 && length <= limits.keyBytesMax)
}
