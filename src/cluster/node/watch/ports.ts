import type { Bytes } from '../../../base/lib/bytes.ts'
import type { ListItem } from '../../../core/commands/command.ts'
import type { Change } from '../../../core/keyspace/watch/changes.ts'

/** The options of a watch. Exactly one of `key` and `prefix` is set; an empty prefix matches all keys. */
export interface WatchOptions {
  readonly key: Bytes | null
  readonly prefix: Bytes | null
  /** The default is 0. */
  readonly database?: number | 'all' | undefined
  /**
   * The entry to start after, by shard, or for a key a revision from a reply. With null, the watch starts after every write
   * that was acknowledged before the call.
   */
  readonly from: ReadonlyMap<number, number> | number | null
  /** Start with the existing keys if `from` is null, and load them again instead of ending with COMPACTED (initial-watch.ts). */
  readonly initial?: { readonly hasValues: boolean } | undefined
  /** Watch all shards even if the prefix contains a hash tag. */
  readonly isSpread?: true
  /**
   * A shard without a leader does not end the watch. With a null `from`, it is watched from a replica's position instead of
   * failing the call.
   */
  readonly isLenient?: true | undefined
  /** The node itself is the caller and bounds the number of its watches, which do not count toward the limits of clients. */
  readonly isInternal?: true
  /** The watch does not need expiries to be reported promptly (listeners.ts). */
  readonly ignoresExpiry?: true
  /** The cursor promptly advances past entries without changes, even in shards of which this node has no replica. */
  readonly isPrompt?: boolean | undefined
  /**
   * Whether the caller is waiting for its client to read. With this, the node keeps the watch's unread changes for as long as only the
   * node itself delays them (retention.ts). The caller must then not wait for a shard between two calls of `next`.
   */
  readonly isBlocked?: (() => boolean) | undefined
  readonly signal?: AbortSignal
}

export interface WatchService {
  /** Throws OVERLOADED, INVALID_ARGUMENT if the cursor cannot belong to this cluster, and the errors of a read. */
  open(options: WatchOptions): Promise<OpenWatch>
}

export interface AreaWatchOptions extends Pick<WatchOptions, 'isPrompt' | 'isBlocked'> {
  readonly namespace: Bytes
  /** The area arguments of GEO.WITHIN: BOX, CIRCLE or POLYGON, followed by its numbers. */
  readonly area: readonly Bytes[]
  /** The entry to start after, by shard. With null, the watch starts after every write acknowledged before the call. */
  readonly from: ReadonlyMap<number, number> | null
  /**
   * Receives the existing objects first, with positions as GEO.GET returns them. The changes continue from exactly that
   * state.
   */
  readonly onObjects?: (objects: readonly Required<Pick<ListItem, 'key' | 'value'>>[]) => Promise<void>
  readonly signal?: AbortSignal
}

export interface GeoWatchService {
  /** Throws the same errors as a watch of keys. geo/watches.ts describes the changes. */
  open(options: AreaWatchOptions): Promise<OpenWatch>
}

export interface OpenWatch {
  /**
   * The last entry read, by shard. It includes everything that `next` has returned. With `initial`, it is empty from the mark
   * `loading` until an `idle` result that follows `loaded`.
   */
  readonly cursor: ReadonlyMap<number, number>
  /**
   * Returns about `bytesMax` of changes from one shard, in whole entries, or `idle` after at most `waitMs`, which may be infinite.
   * After a doubling it returns `idle` once, and `cursor` then has the children instead of their parents (target.ts).
   * A closed watch returns `idle` at once, so its caller must stop. Calls must not overlap. Throws SHUTTING_DOWN, NO_LEADER and
   * COMPACTED, after which `cursor` is the position to resume from.
   */
  next(bytesMax: number, waitMs: number): Promise<WatchResult>
  close(): void
}

export type WatchResult =
  | {
      readonly kind: 'changes'
      readonly shard: number
      readonly changes: readonly Change[]
      /** The shard's position after these changes. */
      readonly position: number
      /** Only in a watch of all databases, which continues past a gap in one of them. `changes` may then be empty. */
      readonly hasGap?: true
      /** Only with `initial`: these are existing keys of any shards, in byte order. They have no time and no position. */
      readonly isInitial?: true
    }
  | {
      readonly kind: 'idle'
      /** Only with `initial`. `loading`: the existing keys follow, and replace all that the client has. `loaded`: they are complete. */
      readonly mark?: 'loading' | 'loaded'
      /** The client should get the cursor now, because a restart would lose the history before it. */
      readonly isCursorDue?: true
    }
