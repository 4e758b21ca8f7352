/** What `import` needs from a source. Database numbers are those of the destination. */
import type { KeyPart } from '../restore/key-writer.ts'

/** Receives the keys that were read. A key that reaches none of these methods does not exist. */
export interface KeySink {
  /** The parts of a key are consecutive. */
  add(part: KeyPart): Promise<void>
  /** Discards the parts of the current key. */
  abandon(): Promise<void>
  /** Reports a key that cannot be imported. `reason` completes "keys …", as in "with an empty name". */
  leaveOut(key: Buffer, reason: string): void
  /** If present, takes the keys that need several round trips, which are then not read. */
  readonly defer?: (key: Buffer) => void
}

/** Repeats work after a temporary error. */
export type Retry = <Result>(work: () => Promise<Result>) => Promise<Result>

/** Reads the keys of a server or cluster. Calls may be concurrent, and must see every change that was reported before. */
export interface KeyReader {
  /** Yields pages with every key that exists throughout the scan. Each request goes through `retry`. */
  scan(database: number, retry: Retry): AsyncIterable<readonly Buffer[]>
  /** Returns the names that do not exist. */
  missing(database: number, names: readonly Buffer[]): Promise<Buffer[]>
  read(database: number, names: readonly Buffer[], sink: KeySink): Promise<void>
  /** Throws unless the source is known to be current. Otherwise, every earlier change of a key has been reported. */
  confirm?(): Promise<void>
  close(): void
}

/** Receives what a source learns about its changes. */
export interface Changes {
  /** The key may have been written or deleted. If too many keys wait, their databases are copied again instead. */
  key(database: number, name: Buffer): void
  /** Like `key` for many keys, but at a lower priority. It waits for capacity. `position` follows these keys. */
  keys(database: number, names: readonly Buffer[], position?: string): Promise<void>
  /** Any key of these databases may differ. `reason` is printed, and is null for the first copy. */
  everything(databases: readonly number[], reason: string | null): void
  /**
   * The source has itself copied a change of this item, such as "partition orders/0". That is progress, and at the end of a
   * drain it shows that the source is still in use. With `earlierMs`, the call only gives the times of its last changes since 1970.
   */
  copied(item: string, earlierMs?: readonly number[]): void
  /** Ends the subscription, because changes may be lost. After a temporary error, the source is subscribed to again. */
  fail(error: unknown): void
  /** For work outside the calls of the subscription, which the caller retries. */
  readonly retry: Retry
  /** The source must write nothing. It reads all that it would copy itself, and `remarks` then has what would fail. */
  readonly isDryRun: boolean
}

export interface Subscription extends KeyReader {
  /**
   * Resolves once every earlier change of a key has been reported, and every other earlier change has been copied. It is
   * called repeatedly, one call at a time. The result is a position from which to resume, or null if there is none.
   * After a temporary error it is called again, in the same subscription.
   */
  sync(isDraining: boolean): Promise<string | null>
  /** For each server, its own ID and those of the servers from which its data descends. */
  lineage?(): readonly (readonly string[])[]
  /** Words without spaces, as of the latest `sync` or `confirm`. A flush of any database adds one that was never there before. */
  flushes?(): readonly string[]
  /** Runs at the end of a drain, when everything is copied. After a temporary error, the drain is repeated. */
  finish?(): Promise<void>
}

export interface Difference {
  /** Such as `key` or `stream`. */
  readonly kind: string
  readonly database?: number
  readonly name: Buffer
  /** A `missing` item is only in the source, and an `extra` one only in the destination. */
  readonly how: 'missing' | 'extra' | 'different'
  readonly detail?: string
}

/** The streams and groups that can be copied. */
export interface Preview {
  readonly topics: readonly { name: string; partitions: number; offsets: number; configs: object }[]
  readonly groups: readonly string[]
}

export interface RecordCounts {
  readonly written: number
  /** An upper bound, because it counts offsets. */
  readonly waiting: number
  readonly compared: number
}

export interface ChangeSource {
  /** The databases that it may write to. */
  readonly databases: readonly number[]
  /**
   * Reports changes until `signal` aborts. `position` is the latest result of `sync`, also of an earlier process, before
   * which everything is copied. A source that cannot resume there calls `everything`.
   */
  subscribe(changes: Changes, position: string | null, signal: AbortSignal): Promise<Subscription>
  /** Present after a dry run of a source with streams. */
  readonly preview?: Preview | undefined
  /** Present if the source has no keys, so that its progress is reported in records. */
  records?(): RecordCounts
  /** Describes what was not copied besides keys. `failures` has all data that the destination may lack, and fails the copy. */
  remarks?(isAllSelected: boolean): {
    readonly notes: readonly string[]
    readonly failures: readonly string[]
  }
}

export interface Source extends ChangeSource {
  /** Identifies the source in messages and across restarts. It contains no secret. */
  readonly name: string
  /** The source is the destination if this is the destination's ID. Null if the source has none. */
  readonly clusterId: string | null
  /** Returns the IDs of its processes, and of the data that those replicate which are replicas. Absent if `name` is an ID. */
  identify?(): Promise<{ readonly processes: readonly string[]; readonly replicated: readonly string[] }>
  /** Opens the source for a comparison. */
  open(signal: AbortSignal): Promise<KeyReader>
  /** Describes the destination's data other than keys that the source could replace, such as "2 streams". */
  otherData?(): Promise<string[]>
  /** Removes from the ledger what the source no longer has besides keys, so that it is never deleted. */
  release?(): Promise<void>
  /** Returns the names of all its streams. */
  streamNames?(): Promise<string[]>
  hasGeoObjects?(): Promise<boolean>
  /** Says why the database that its URL selects has no keys, or returns null. */
  whyEmpty?(): string | null
  /** Compares everything other than keys. Each request goes through `retry`. */
  otherDifferences?(retry: Retry): AsyncIterable<Difference>
}
