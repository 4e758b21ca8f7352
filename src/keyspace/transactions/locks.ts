import { RoundhouseError } from '../../errors.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { RowStore } from '../rows/row-store.ts'
import { decodePrepared, type KeyLocks, type PreparedPiece, preparedIn } from './rows.ts'

export type Holder = Omit<PreparedPiece, 'writes'> & { readonly hasWrites: boolean }

/** A table of shared and exclusive claims on keys. */
export class KeyClaims<Owner> {
  private readonly byKey = new Map<string, Map<Owner, boolean>>()

  /** The number of claimed keys. */
  get size(): number {
    return this.byKey.size
  }

  has(key: string): boolean {
    return this.byKey.has(key)
  }

  add(owner: Owner, locks: KeyLocks): void {
    for (const [key, isExclusive] of locks) {
      const owners = this.byKey.get(key)
      if (owners === undefined) this.byKey.set(key, new Map([[owner, isExclusive]]))
      else owners.set(owner, isExclusive)
    }
  }

  remove(owner: Owner, locks: KeyLocks): void {
    for (const key of locks.keys()) {
      const owners = this.byKey.get(key)
      if (owners?.delete(owner) === true && owners.size === 0) this.byKey.delete(key)
    }
  }

  /** Whether a claim on the key excludes this access. Only two shared accesses are compatible. */
  excludes(key: string, isExclusive: boolean, isIgnored?: (owner: Owner) => boolean): boolean {
    const owners = this.byKey.get(key)
    if (owners === undefined) return false
    for (const [owner, isHeldExclusively] of owners)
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
  readonly holders = new Map<string, Holder>()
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
    this.holders.set(id, { primaryShard, revision, step, locks, hasWrites: writes.length > 0 })
    this.keys.add(id, locks)
  }

  /** Throws LOCKED if a transaction other than `own` excludes this access. */
  check(key: string, isExclusive: boolean, own = ''): void {
    if (this.keys.has(key) && this.keys.excludes(key, isExclusive, id => id === own))
      throw new RoundhouseError('LOCKED', { key, isExclusive })
  }
}
