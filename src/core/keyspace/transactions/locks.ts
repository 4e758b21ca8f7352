import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { RowStore } from '../rows/row-store.ts'
import { transactionLimits } from './limits.ts'
import {
  decodePrepared,
  type KeyLocks,
  type Lock,
  locksIn,
  type PreparedPiece,
  preparedIn,
  withoutLocks,
  workFlagsAt,
} from './rows.ts'

export type Holder = Omit<PreparedPiece, 'writes'> & {
  readonly writeBytes: number
  /** Applying its writes may take long, however few bytes they have. */
  readonly mayBeLong: boolean
}

/** The only claim on a key. Most keys have one, and the keys of an owner share it. */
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

  /** Unlike an iterator, `forEach` allocates nothing for each key. */
  add(owner: Owner, locks: KeyLocks): void {
    let sole: SoleClaim<Owner> | undefined
    locks.forEach((isExclusive, key) => {
      const claims = this.byKey.get(key)
      if (sole?.[1] !== isExclusive) sole = [owner, isExclusive]
      if (claims === undefined) this.byKey.set(key, sole)
      else if (claims instanceof Map) claims.set(owner, isExclusive)
      else this.byKey.set(key, new Map([claims, sole]))
    })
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
    for (const key of locks.keys())
      if (this.byKey.has(key) && this.excludes(key, locks.get(key)!, isIgnored)) return true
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
  /** The changes that `noteIncrementally` has yet to follow, or null. */
  private postponed: (readonly [id: string, value: Bytes | null])[] | null = null

  /** The number of prepared pieces. */
  get size(): number {
    return this.holders.size
  }

  reload(rows: RowStore): void {
    this.postponed = null
    this.holders.clear()
    this.keys = new KeyClaims()
    for (const [id, piece] of preparedIn(rows)) this.add(id, piece)
  }

  /** Follows a committed change of a piece's row. `value` is null for a deletion. `known` is its decoded form. */
  note(id: string, value: Bytes | null, known?: PreparedPiece): void {
    if (this.postponed !== null) {
      this.postponed.push([id, value])
      return
    }
    const old = this.holders.get(id)
    if (old !== undefined) this.keys.remove(id, old.locks)
    if (value === null) this.holders.delete(id)
    else this.add(id, known ?? decodePrepared(value))
  }

  /**
   * Runs `commit`, and then follows the changes that it has noted, in increments. The index is incomplete during a pause. No entry
   * or read runs then, and the lock gate needs no more than a hint.
   */
  *noteIncrementally(commit: Pausable<void>): Pausable<void> {
    const changes: Locks['postponed'] = []
    this.postponed = changes
    yield* commit
    this.postponed = null
    for (const [id, value] of changes) {
      yield* inIncrements(this.holders.get(id)?.locks ?? [], part => this.keys.remove(id, part))
      if (value === null) this.holders.delete(id)
      else yield* this.addIncrementally(id, value)
    }
  }

  private *addIncrementally(id: string, prepared: Bytes): Pausable<void> {
    const locks = new Map<string, boolean>()
    yield* inIncrements(locksIn(prepared), part => {
      for (const [key, isExclusive] of part) locks.set(key, isExclusive)
      this.keys.add(id, part)
    })
    this.hold(id, withoutLocks(prepared), locks)
  }

  private add(id: string, piece: PreparedPiece): void {
    this.hold(id, piece, piece.locks)
    this.keys.add(id, piece.locks)
  }

  private hold(
    id: string,
    { primaryShard, revision, step, shards, withdrawal, writes }: Omit<PreparedPiece, 'locks'>,
    locks: KeyLocks,
  ): void {
    const mayBeLong = workFlagsAt(writes, 0) !== 0
    this.holders.set(id, {
      primaryShard,
      revision,
      step,
      shards,
      withdrawal,
      locks,
      writeBytes: writes.length,
      mayBeLong,
    })
  }

  /** Throws LOCKED if a transaction other than `own` excludes this access. */
  check(key: string, isExclusive: boolean, own = ''): void {
    if (this.keys.has(key) && this.keys.excludes(key, isExclusive, id => id === own))
      throw new RoundhouseError('LOCKED', { key, isExclusive })
  }
}

function* inIncrements(locks: Iterable<Lock>, handle: (part: KeyLocks) => void): Pausable<void> {
  for (const part of partsOf(locks, transactionLimits.unpausedArgumentsMax)) {
    handle(new Map(part))
    if (part.length === transactionLimits.unpausedArgumentsMax) yield
  }
}
