import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { checkSize } from '../../../core/commands/table.ts'
import { commandLimits } from '../../../core/keyspace/limits.ts'

/** The keys that one connection watches, with their tokens (watched-keys.ts). */
export class WatchSet {
  readonly byDatabase = new Map<number, Map<string, number>>()
  size = 0
  private bytes = 0
  private isOverLimit = false
  /** The keys that a WATCH has named and that have no token, each behind one character for its database. They count toward the limits. */
  private readonly missing = new Set<string>()

  /** Whether a WATCH has failed and was not repeated. EXEC then fails, because a client that pipelines has not seen that error yet. */
  get isIncomplete(): boolean {
    return this.isOverLimit || this.missing.size > 0
  }

  /** Throws before it reads a token if the keys exceed the limits of a transaction. Calls must not overlap. */
  async add(
    database: number,
    keys: readonly Bytes[],
    tokensOf: (keys: readonly Bytes[]) => Promise<readonly number[]>,
  ): Promise<void> {
    const tokens = this.byDatabase.get(database) ?? new Map<string, number>()
    // A key that is already watched keeps its first token.
    const added = [...new Set(keys.map(key => toLatin1(key)))].filter(key => !tokens.has(key))
    const prefix = String.fromCharCode(database)
    const uncounted = added.filter(key => !this.missing.has(prefix + key))
    const size = this.size + uncounted.length
    const bytes = uncounted.reduce((sum, { length }) => sum + length, this.bytes)
    try {
      const { operationsMax, argumentBytesMax } = commandLimits
      if (size > operationsMax) throw invalid(`number of watched keys ${size}`, `at most ${operationsMax}`)
      checkSize('transaction', bytes, argumentBytesMax)
    } catch (error) {
      this.isOverLimit = true
      throw error
    }
    this.size = size
    this.bytes = bytes
    for (const key of uncounted) this.missing.add(prefix + key)
    const found = await tokensOf(added.map(key => fromLatin1(key)))
    for (const [i, key] of added.entries()) {
      tokens.set(key, found[i]!)
      this.missing.delete(prefix + key)
    }
    this.byDatabase.set(database, tokens)
  }
}
