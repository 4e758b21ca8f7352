import type { SlowCallSort, SlowPart } from '../../../base/api/slow-calls.ts'

/** What a call was about, for the access rules. The name has one character per byte. */
export interface Subject {
  readonly kind: 'key' | 'stream' | 'geo' | 'channel'
  readonly name: string
  readonly database: number
}

/** An entry of the slow log, without any value. Nodes exchange it as JSON. */
export interface SlowCall {
  /** The node that the client called, and its ID for the entry, as in SLOWLOG GET. */
  readonly node: string
  readonly id: number
  /** When the call ended, in ms since 1970. */
  readonly timeMs: number
  readonly protocol: string
  readonly client: string
  readonly command: string
  /** Its first key, its stream or its geo namespace. Null if it has none, or if the reader may not see it. */
  readonly subject: Subject | null
  /** The code of its error, or ''. A message could quote a value. */
  readonly error: string
  readonly durationUs: number
  readonly partsUs: Readonly<Record<SlowPart, number>>
  /** The cause that took the most time, and where. */
  readonly cause: string
  readonly causeNode: string
  readonly shard: number | null
  /** The cause in words. */
  readonly reason: string
}

export interface SlowCalls {
  readonly calls: readonly SlowCall[]
  /** The nodes whose logs are missing, because they did not respond. */
  readonly missing: readonly string[]
}

export interface SlowCallsQuery {
  /** Absent: all nodes. */
  readonly node?: string | undefined
  readonly sinceMs?: number
  readonly minUs?: number
  /** The limit keeps the first calls in this order. Absent: newest first. */
  readonly sort?: SlowCallSort
  readonly limit: number
}
