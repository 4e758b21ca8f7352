import type { DatabaseLimit } from '../../../base/api/databases.ts'

export interface DatabaseUsage extends DatabaseLimit {
  readonly keys: number
  readonly bytes: number
  readonly evictedKeys: number
}

/** A database whose limit was ever changed, as the leaders last reported it. Without a limit, `bytes` is 0. */
export interface DatabaseStatus extends DatabaseUsage {
  /** Writes that add data are rejected. */
  readonly isFull: boolean
  /** It is kept below its limit, because a disk is short of space. */
  readonly isShrunk: boolean
  /** Every shard has been reported since this node started. */
  readonly isKnown: boolean
}

/** `ageMs` is that of the shard's next victims, or -1 if it will not evict soon. */
export type ShardReport = readonly [
  shard: number,
  bytes: number,
  keys: number,
  evictedKeys: number,
  isExhausted: number,
  ageMs: number,
  term: number,
  isCounted: number,
]

export interface DatabaseReport {
  readonly database: number
  /** The shards that the sender leads. */
  readonly shards: readonly ShardReport[]
  /** The keys that the sender's clients have used, in base64: for each, its shard (2) and its hash (4), little-endian. */
  readonly uses: string
  readonly node?: string | undefined
  /** The size that the disk of that node has space for, if it is short (disk-ceilings.ts). */
  readonly ceilingBytes?: number | undefined
}
