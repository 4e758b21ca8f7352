import type { TopSort, TopView } from '../../../base/api/top.ts'
import type { Subject } from '../slow-log/ports.ts'
import type { Trace } from '../slow-log/trace.ts'

export interface TopQuery {
  readonly by: TopView
  readonly sort: TopSort
  readonly durationMs: number
  /** Absent: all shards. */
  readonly shard?: number | undefined
}

export interface Counts {
  reads: number
  writes: number
  /** The size of the arguments and the replies. */
  bytes: number
  /** What the calls have cost (base/lib/prices.ts). */
  timeUs: number
}

/** Identifies a row. Its name has one character per byte. */
export interface Label {
  readonly kind: Subject['kind'] | 'prefix' | 'shard' | 'client' | 'command'
  readonly name: string
  readonly database: number
  readonly partition?: number
  readonly user?: string
  /** One of the keys of a prefix. A reader who may see the key may see the prefix. */
  readonly example?: string
}

export interface Row extends Counts {
  readonly label: Label
  /** Null unless all of its calls used the same shard. */
  shard: number | null
}

/** The rates per second of one node's clients. Nodes exchange it as JSON. */
export interface Sample {
  readonly total: Counts
  /** Busiest first. */
  readonly rows: readonly Row[]
}

export interface ClusterRow extends Row {
  readonly leader: string | null
  /** The nodes that the clients have called, each with its part of the row's weight. The largest comes first. */
  readonly called: readonly { readonly nodeId: string; readonly share: number }[]
}

export interface ClusterSample extends Sample {
  readonly rows: readonly ClusterRow[]
  readonly missing: readonly string[]
}

/** One key, partition, namespace or channel that a call has used. */
export interface Access {
  /** Null if it has no name that is safe to show. */
  readonly label: Label | null
  readonly shard: number | null
  readonly isWrite: boolean
}

export type Origin = Pick<Trace, 'client' | 'user' | 'clientName'>

export interface SampledCall {
  readonly origin: Origin
  readonly command: string
  readonly bytes: number
  readonly timeUs: number
  /** The number of calls that this one stands for. */
  readonly weight: number
  /** Never empty. */
  readonly accesses: readonly Access[]
  /** The number of the call's accesses that each of these stands for. */
  readonly accessWeight: number
}
