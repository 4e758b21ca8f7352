/** The types that every kind of benchmark uses. */

import type { MapResponse, StatsResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import type { Security } from '../../../client/core/tls.ts'

export interface BenchCluster {
  readonly security: Security
  map(): Promise<MapResponse>
  /** Returns the stats of the node at this address, or null if it does not respond. */
  stats(address: string): Promise<StatsResponse | null>
  /** Returns the slot of each partition. If the list is empty, the slots follow from the partitions' names. */
  createStream(name: string, partitions: number): Promise<readonly number[]>
  deleteStream(name: string): Promise<void>
}

export interface Failure {
  readonly what: string
  readonly count: number
}

export interface Latency {
  readonly mean: number
  readonly p50: number
  readonly p90: number
  readonly p99: number
  readonly p99_9: number
  readonly max: number
}
