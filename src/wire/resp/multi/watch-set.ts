import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { checkSize } from '../../../core/commands/table.ts'
import { commandLimits } from '../../../core/keyspace/limits.ts'

/** The keys that one connection watches, with their tokens (watched-keys.ts). */
export class WatchSet {
  readonly byDatabase = new Map<number, Map<string, number>>()
  size = 0
  /** Whether a WATCH has exceeded a limit. EXEC then fails, because a client that pipelines has not seen that error yet. */
  isIncomplete = false
  private bytes = 0

  /** Throws before it reads a token if the keys exceed the limits of a transaction. Calls must not overlap. */
  async add(
    database: number,
    keys: readonly Bytes[],
    tokensOf: (keys: readonly Bytes[]) => Promise<readonly number[]>,
  ): Promise<void> {
    const tokens = this.byDatabase.get(database) ?? new Map<string, number>()
    // A key that is already watched keeps its first token.
    const added = [...new Set(keys.map(key => toLatin1(key)))].filter(key => !tokens.has(key))
    const size = this.size + added.length
    const bytes = added.reduce((sum, { length }) => sum + length, this.bytes)
    try {
      const { operationsMax, argumentBytesMax } = commandLimits
      if (size > operationsMax) throw invalid(`number of watched keys ${size}`, `at most ${operationsMax}`)
      checkSize('transaction', bytes, argumentBytesMax)
    } catch (error) {
      this.isIncomplete = true
      throw error
    }
    const found = await tokensOf(added.map(key => fromLatin1(key)))
    for (const [i, key] of added.entries()) tokens.set(key, found[i]!)
    this.byDatabase.set(database, tokens)
    this.size = size
    this.bytes = bytes
  }
}
