import type { Stream } from '../../../base/gen/roundhouse/v1/streams.ts'
import type { Failures } from '../failures.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { VanishedRule } from '../follow/vanished.ts'
import type { Changes } from '../source.ts'
import type { StreamSides } from './ports.ts'

/** What the copies of the streams and groups of one subscription share. */
export interface StreamsContext extends StreamSides {
  readonly ledger: Ledger
  readonly failures: Failures
  /** Only `delete` lets a stream or a record be deleted because the source lacks it. */
  readonly vanished: VanishedRule
  /** Whether a stream is selected. The destination's audit stream cannot be copied into, so it must fail this or `check`. */
  isCopied(stream: string): boolean
  /** Throws if the stream cannot be copied. It runs before the copy is created or changed. */
  check?(stream: Stream): void
  /** Throws if the source only hides a stream that it no longer lists. */
  requireDeleted?(stream: string): Promise<void>
  readonly onCopied: Changes['copied']
  /** Lowers the number of partitions that are copied together, and with it the memory. */
  readonly partitionsAtOnce?: number
  readonly signal: AbortSignal
}
