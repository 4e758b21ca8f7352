import { startsWith } from '../../base/lib/bytes.ts'

/** What to restore. If nothing is selected, everything is restored. */
export interface Choice {
  /** Selects all keys and geo objects. */
  readonly hasKeys?: boolean
  /** Selects keys of this database only: those with one of the prefixes, or all if there are none. */
  readonly database?: number | undefined
  /** The database that gets the keys of `database`, if it is another one. */
  readonly intoDatabase?: number | undefined
  readonly prefixes: readonly string[]
  readonly streams: readonly string[]
  /** A new name for the single selected prefix or stream, or null to keep the names. */
  readonly as: string | null
  /** Leaves out the keys with these prefixes, before any renaming. */
  readonly excluded?: readonly string[]
  /** Leaves out the keys of these databases. Everything else is restored as if they were selected too. */
  readonly skippedDatabases?: readonly number[]
  /** Sees the keys of the source that the filter decides on. */
  readonly onKey?: (name: Buffer, database: number) => void
  /** The cluster's audit stream. Only its nodes may write to it, so "everything" does not include it. */
  readonly auditStream?: string | undefined
}

/** The filter of a restore or an import: the selected keys and streams, and their names in the cluster. */
export class Filter {
  readonly isAll: boolean
  /** Whether every key and geo object is selected, apart from `skippedDatabases`. */
  readonly hasAllKeys: boolean
  readonly renamesKeys: boolean
  /** Whether a key gets another name or database, and with it any shard. */
  readonly movesKeys: boolean
  private readonly choice: Choice
  private readonly prefixes: readonly Buffer[]
  private readonly excluded: readonly Buffer[]

  constructor(choice: Choice) {
    const { hasKeys = false, database, prefixes, streams, as, excluded = [] } = choice
    const isNarrow = prefixes.length > 0 || database !== undefined || excluded.length > 0
    this.excluded = excluded.map(each => Buffer.from(each))
    this.choice = choice
    this.isAll = !hasKeys && !isNarrow && streams.length === 0
    this.hasAllKeys = this.isAll || (hasKeys && !isNarrow)
    const hasKeyspace = this.hasAllKeys || isNarrow
    this.prefixes = (prefixes.length === 0 && hasKeyspace ? [''] : prefixes).map(each => Buffer.from(each))
    this.renamesKeys = hasKeyspace && as !== null
    this.movesKeys = this.renamesKeys || choice.intoDatabase !== undefined
  }

  get hasKeys(): boolean {
    return this.prefixes.length > 0
  }

  get hasStreams(): boolean {
    return this.isAll || this.choice.streams.length > 0
  }

  hasKeysIn(database: number): boolean {
    if (this.choice.skippedDatabases?.includes(database)) return false
    return this.hasKeys && (this.choice.database ?? database) === database
  }

  /** Returns the database of the cluster that gets the selected keys of this one. */
  databaseFor(database: number): number {
    return this.choice.intoDatabase ?? database
  }

  /** Returns the key's name in the cluster, or null if it is not selected. */
  key(name: Buffer, database: number): Buffer | null {
    this.choice.onKey?.(name, database)
    return this.renamed(name, database)
  }

  private renamed(name: Buffer, database: number): Buffer | null {
    if (!this.hasKeysIn(database)) return null
    for (const prefix of this.excluded) if (startsWith(name, prefix)) return null
    for (const prefix of this.prefixes)
      if (startsWith(name, prefix))
        return this.renamesKeys
          ? Buffer.concat([Buffer.from(this.choice.as!), name.subarray(prefix.length)])
          : name
    return null
  }

  /** The inverse of `key`: returns the selected key that gets this name, or null if there is none. */
  original(name: Buffer, database: number): Buffer | null {
    const as = this.renamesKeys ? Buffer.from(this.choice.as!) : null
    if (as !== null && !startsWith(name, as)) return null
    const original = as === null ? name : Buffer.concat([this.prefixes[0]!, name.subarray(as.length)])
    return this.renamed(original, database) === null ? null : original
  }

  stream(name: string): string | null {
    if (this.isAll) return name === this.choice.auditStream ? null : name
    return this.choice.streams.includes(name) ? (this.choice.as ?? name) : null
  }

  /** The prefixes of the restored keys. No key has two of them. */
  get newPrefixes(): readonly string[] {
    if (this.renamesKeys) return [this.choice.as!]
    const all = [...new Set(this.prefixes.map(String))]
    return all.filter(prefix => !all.some(other => other !== prefix && prefix.startsWith(other)))
  }
}
