import type { Bytes } from '../../lib/bytes.ts'

/** What to restore. If nothing is selected, everything is restored. */
export interface Choice {
  /** Selects all keys and geo objects. */
  readonly hasKeys?: boolean
  /** Selects keys of this database only: those with one of the prefixes, or all if there are none. */
  readonly database?: number | undefined
  readonly prefixes: readonly string[]
  readonly streams: readonly string[]
  /** A new name for the single selected prefix or stream, or null to keep the names. */
  readonly as: string | null
  /** Leaves out single keys of the databases other than 0. */
  readonly omits?: (database: number, name: Buffer) => boolean
}

/** The filter of a restore: the selected keys and streams, and their names in the cluster. */
export class Filter {
  readonly isAll: boolean
  /** Whether every key and geo object is selected. */
  readonly hasAllKeys: boolean
  readonly renamesKeys: boolean
  private readonly choice: Choice
  private readonly prefixes: readonly Buffer[]

  constructor(choice: Choice) {
    const { hasKeys = false, database, prefixes, streams, as } = choice
    const isNarrow = prefixes.length > 0 || database !== undefined
    this.choice = choice
    this.isAll = !hasKeys && !isNarrow && streams.length === 0
    this.hasAllKeys = this.isAll || (hasKeys && !isNarrow)
    const hasKeyspace = this.hasAllKeys || isNarrow
    this.prefixes = (prefixes.length === 0 && hasKeyspace ? [''] : prefixes).map(each => Buffer.from(each))
    this.renamesKeys = hasKeyspace && as !== null
  }

  get hasKeys(): boolean {
    return this.prefixes.length > 0
  }

  hasKeysIn(database: number): boolean {
    return this.hasKeys && (this.choice.database ?? database) === database
  }

  /** Returns the key's name in the cluster, or null if it is not selected. */
  key(name: Buffer, database: number): Buffer | null {
    if (!this.hasKeysIn(database) || this.choice.omits?.(database, name)) return null
    for (const prefix of this.prefixes)
      if (startsWith(name, prefix))
        return this.renamesKeys
          ? Buffer.concat([Buffer.from(this.choice.as!), name.subarray(prefix.length)])
          : name
    return null
  }

  stream(name: string): string | null {
    if (this.isAll) return name
    return this.choice.streams.includes(name) ? (this.choice.as ?? name) : null
  }

  /** The prefixes of the restored keys. */
  get newPrefixes(): readonly string[] {
    return this.renamesKeys ? [this.choice.as!] : this.prefixes.map(String)
  }
}

function startsWith(name: Bytes, prefix: Bytes): boolean {
  for (let i = 0; i < prefix.length; i++) if (name[i] !== prefix[i]) return false
  return true
}
