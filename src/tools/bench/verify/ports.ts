import type { Value } from '../linearizability/operation.ts'
import type { Recorder } from '../linearizability/recorder.ts'
import type { Caller, CallerOptions } from './calls.ts'
import type { Ledger, Series, SeriesKind } from './ledger.ts'

export interface WorkloadOptions extends Omit<CallerOptions, 'onFailure'> {
  readonly recorder: Recorder
  readonly clients: number
  /** Number of registers, counters and lists in use at a time. It must be at least 4. */
  readonly keys: number
  /** Target operations per second across all clients, as long as responses keep up. Null runs a closed loop. */
  readonly rate: number | null
  /** The workload stops after this many calls. */
  readonly callsMax: number
  /** Time limit for retrying a call. */
  readonly tryMsMax: number
  /** The prefix of all keys. */
  readonly prefix: string
}

/** What the clients of a workload share. `Workload` implements it. */
export interface WorkloadState {
  readonly settings: WorkloadOptions
  readonly ledger: Ledger
  series(kind: SeriesKind): Series
  hot(): Series
  seen(key: string, value?: Value): Value
  acknowledged(key: string): void
  caller(pick?: () => string): Caller
}
