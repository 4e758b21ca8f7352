import type { ListItem } from '../../commands/command.ts'
import type { Change } from '../../keyspace/watch/changes.ts'
import type { Bytes } from '../../lib/bytes.ts'

/** Watches, as wires see them. One of `key` and `prefix` is null; an empty prefix stands for all keys. */
export interface WatchOptions {
  readonly key: Bytes | null
  readonly prefix: Bytes | null
  /**
   * By shard the entry after which to begin; a number: for a key, a revision from a reply. null: what comes after all that
   * was acknowledged before the call.
   */
  readonly from: ReadonlyMap<number, number> | number | null
  /** A hash tag in the prefix means nothing: what begins so is in all shards. */
  readonly isSpread?: true
  /** With `from` null: a shard that does not answer is watched from where a replica stands, in place of a refusal. */
  readonly isLenient?: true
  readonly signal?: AbortSignal
}

export interface WatchService {
  /** Throws OVERLOADED, INVALID_ARGUMENT where the cursor can't be one of this cluster, and what a read may throw. */
  open(options: WatchOptions): Promise<OpenWatch>
}

export interface ThingWatchOptions {
  readonly namespace: Bytes
  /** The words of GEO.WITHIN: BOX, CIRCLE or POLYGON with its numbers. */
  readonly area: readonly Bytes[]
  /** By shard the entry after which to begin; null: what comes after all that was acknowledged before the call. */
  readonly from: ReadonlyMap<number, number> | null
  /** Is given all that is there first, with positions as GEO.GET has them; what comes follows exactly on that. */
  readonly onThings?: (things: readonly Required<ListItem>[]) => Promise<void>
  readonly signal?: AbortSignal
}

export interface ThingWatchService {
  /** Throws as a watch of keys does. Changes are as thing-watches.ts describes them. */
  open(options: ThingWatchOptions): Promise<OpenWatch>
}

export interface OpenWatch {
  /** By shard the last entry that it is through with: what `next` gave is before it. */
  readonly cursor: ReadonlyMap<number, number>
  /**
   * Changes of one shard, whole entries, about `bytesMax` of them; idle when there were none for `waitMs`. One call at a
   * time. Throws COMPACTED, and then `cursor` is where to go on; SHUTTING_DOWN.
   */
  next(bytesMax: number, waitMs: number): Promise<WatchResult>
  close(): void
}

export type WatchResult =
  | {
      readonly kind: 'changes'
      readonly shard: number
      readonly changes: readonly Change[]
      /** The cursor of the shard after them. */
      readonly place: number
    }
  | { readonly kind: 'idle' }
