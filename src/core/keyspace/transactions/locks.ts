import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import type { RowStore } from '../rows/row-store.ts'
import { decodePrepared, type KeyLocks, type PreparedPiece, preparedIn, workFlagsAt } from './rows.ts'

export type Holder = Omit<PreparedPiece, 'writes'> & {
  readonly writeBytes: number
  /** Applying its writes may take long, however few bytes they have. */
  readonly mayBeLong: boolean
}

/** The only claim on a key. Most keys have one, and it costs a fraction of a Map. */
type SoleClaim<Owner> = readonly [owner: Owner, isExclusive: boolean]

/** A table of shared and exclusive claims on keys. */
export class KeyClaims<Owner> {
  private readonly byKey = new ChurnMap<string, SoleClaim<Owner> | Map<Owner, boolean>>()

  /** The number of claimed keys. */
  get size(): number {
    return this.byKey.size
  }

  has(key: string): boolean {
    return this.byKey.has(key)
  }

  add(owner: Owner, locks: KeyLocks): void {
    for (const [key, isExclusive] of locks) {
      const claims = this.byKey.get(key)
      if (claims === undefined) this.byKey.set(key, [owner, isExclusive])
      else if (claims instanceof Map) claims.set(owner, isExclusive)
      else this.byKey.set(key, new Map([claims, [owner, isExclusive]]))
    }
  }

  remove(owner: Owner, locks: KeyLocks): void {
    for (const key of locks.keys()) {
      const claims = this.byKey.get(key)
      const isFree = claims instanceof Map ? claims.delete(owner) && claims.size === 0 : claims?.[0] === owner
      if (isFree) this.byKey.delete(key)
    }
  }

  /** Whether a claim on the key excludes this access. Only two shared accesses are compatible. */
  excludes(key: string, isExclusive: boolean, isIgnored?: (owner: Owner) => boolean): boolean {
    const claims = this.byKey.get(key)
    if (claims === undefined) return false
    for (const [owner, isHeldExclusively] of claims instanceof Map ? claims : [claims])
      if ((isExclusive || isHeldExclusively) && isIgnored?.(owner) !== true) return true
    return false
  }

  excludesAny(locks: KeyLocks, isIgnored?: (owner: Owner) => boolean): boolean {
    if (this.byKey.size === 0) return false
    for (const [key, isExclusive] of locks) if (this.excludes(key, isExclusive, isIgnored)) return true
    return false
  }
}

/**
 * The locks of a shard, by transaction ID. This is an index in memory of the rows of prepared pieces (rows.ts), so that
 * a shard without locks pays nothing for them.
 *
 * Invariant: between entries, the index equals what `reload` would build. It is therefore the same on all replicas.
 */
export class Locks {
  readonly holders = new ChurnMap<string, Holder>()
  keys = new KeyClaims<string>()

  /** The number of prepared pieces. */
  get size(): number {
    return this.holders.size
  }

  reload(rows: RowStore): void {
    this.holders.clear()
    this.keys = new KeyClaims()
    for (const [id, piece] of preparedIn(rows)) this.add(id, piece)
  }

  /** Follows a committed change of a piece's row. `value` is null for a deletion. */
  note(id: string, value: Bytes | null): void {
    const old = this.holders.get(id)
    if (old !== undefined) this.keys.remove(id, old.locks)
    if (value === null) this.holders.delete(id)
    else this.add(id, decodePrepared(value))
  }

  private add(id: string, { primaryShard, revision, step, locks, writes }: PreparedPiece): void {
    const mayBeLong = workFlagsAt(writes, 0) !== 0
    this.holders.set(id, { primaryShard, revision, step, locks, writeBytes: writes.length, mayBeLong })
    this.keys.add(id, locks)
  }

  /** Throws LOCKED if a transaction other than `own` excludes this access. */
  check(key: string, isExclusive: boolean, own = ''): void {
    if (this.keys.has(key) && this.keys.excludes(key, isExclusive, id => id === own))
      throw new RoundhouseError('LOCKED', { key, isExclusive })
  }
}
