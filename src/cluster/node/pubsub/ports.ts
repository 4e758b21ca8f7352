/** Channels and blocking pops, as the protocols see them. Channel names and patterns are strings of one character per byte. */
import type { CollectionType } from '../../../base/api/pubsub/blocking-pops.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { StreamReader } from '../redis-streams/tail.ts'
import type { Trace } from '../slow-log/trace.ts'

/** `sharded` is the separate namespace of Redis's SSUBSCRIBE. */
export type ChannelKind = 'channel' | 'pattern' | 'sharded'

export interface Message {
  /** A key notification reaches only the patterns that name the keyspace, and stays on its node. */
  readonly kind: 'channel' | 'sharded' | 'notification'
  readonly channel: Bytes
  readonly message: Bytes
  /** The call that is charged for the deliveries. */
  readonly trace?: Trace | undefined
}

/** A message for the subscribers of one channel or pattern, who all get the same object. */
export interface Delivery {
  readonly channel: string
  readonly message: Bytes
  /** The pattern that matched the channel, or null for a subscription by name. */
  readonly pattern: string | null
  /** By format. The first subscriber that needs an encoding stores it here for the others. */
  readonly encodings: Record<string, Buffer>
}

/** Takes a few hundred messages at most. Work that it defers must wait for the budget of a turn. */
export type Subscriber = (deliveries: readonly Delivery[]) => void

/** Selects channels, or patterns, that have subscribers. */
export interface ChannelQuery {
  readonly kind: ChannelKind
  /** Only these names. */
  readonly names?: readonly string[]
  /** Only the names that match this glob. */
  readonly pattern?: string
}

export type ChannelCounts = readonly (readonly [name: string, subscribers: number])[]

/** Subscriber counts that one node sends to another (subscriber-directory.ts). */
export interface Announcement {
  /** Identifies the series. */
  readonly id: number
  readonly isFirst: boolean
  readonly counts: readonly (readonly [kind: ChannelKind, name: string, subscribers: number])[]
}

/** A pop that waits. Both functions run with the caller's rights. */
export interface WaitingPop<Result> {
  readonly type: CollectionType | 'stream'
  readonly keys: readonly Bytes[]
  /** Present for the type `stream`. */
  readonly reader?: StreamReader
  /** The default is 0. */
  readonly database?: number | undefined
  /**
   * The first key that has an element. This read comes first because even an empty pop is a log entry. Rejects if the first
   * existing key has another type. Absent if the caller has just tried the pop.
   */
  readonly find?: () => Promise<Bytes | null>
  /** Resolves with null if there was no element. It may ignore the keys after `last`. */
  readonly pop: (last?: Bytes) => Promise<Result | null>
  /** The connection, which the preview of a rewind names. */
  readonly origin?: Pick<Trace, 'client' | 'user' | 'clientName'> | undefined
  /** `pop` only reports an element; the client removes it in a separate request. */
  readonly isDeferred?: true
  /** Called once if the caller has to wait: there is no element, or none is left by earlier waiters. It may abort the signal. */
  readonly onWait?: (() => void) | undefined
}

export interface PopService {
  /**
   * Resolves with null after `waitMs` (0 waits forever) or when `signal` aborts. Throws OVERLOADED, SHUTTING_DOWN and the
   * errors of the pop.
   */
  take<Result>(pop: WaitingPop<Result>, waitMs: number, signal: AbortSignal): Promise<Result | null>
}
