/** Reading a partition from a position and waiting at its end, for every protocol that streams records. */
import { hasCode, isError, isTransient } from '../../base/errors.ts'
import { turnOfReceiver } from '../../base/lib/fan-out.ts'
import type { TurnBudget } from '../../base/lib/turn-budget.ts'
import type { Trace } from '../../cluster/node/slow-log/trace.ts'
import { offsetAt, type ReadRecords } from '../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import type { PartitionLocation } from '../../core/metadata/partition-slots.ts'
import { usesCreateTime } from '../../core/metadata/topic-configs.ts'
import type { PacedRead } from './read-budget.ts'

export type Position =
  | { readonly kind: 'offset'; readonly offset: number }
  | { readonly kind: 'earliest' }
  | { readonly kind: 'latest' }
  | { readonly kind: 'time'; readonly timestampMs: number }
  /** A consumer group's committed offset, or the start of the partition if it has none. */
  | { readonly kind: 'committed'; readonly offsetOf: (location: PartitionLocation) => Promise<number | null> }

export async function startOf(
  streams: StreamService,
  location: PartitionLocation,
  position: Position,
): Promise<number> {
  switch (position.kind) {
    case 'offset':
      return position.offset
    case 'earliest':
      return (await streams.rangeOf(location)).start
    case 'latest':
      return (await streams.rangeOf(location)).visibleEnd
    case 'time': {
      if (!usesCreateTime(streams.known(location.id) ?? {}))
        return streams.seek(location, position.timestampMs)
      // The end is read first, so that a record that arrives during the search is not skipped.
      const { end } = await streams.rangeOf(location)
      return (await streams.search(location, position.timestampMs))?.offset ?? end
    }
    // An offset that retention has overtaken is returned as it is, so that the reader learns of the gap.
    case 'committed':
      return (await position.offsetOf(location)) ?? (await streams.rangeOf(location)).start
  }
}

export interface FollowOptions {
  readonly streams: StreamService
  readonly budget: TurnBudget
  readonly signal: AbortSignal
  readonly pacedRead: PacedRead
  /** Limits of one read. */
  readonly bytesMax: number
  readonly timeoutMs: number
  /** Returns the trace for one read. The waits between reads are not slow calls. */
  readonly newTrace?: () => Trace
  /** Stops when no record has arrived for this long. Absent or null: never. */
  readonly idleMs?: number | null
  /** Records below this offset are fetched from the leader if the local replica does not have them yet. */
  readonly promisedEnd?: number
}

export type Followed =
  | { readonly kind: 'records'; readonly found: ReadRecords; readonly offsetOf: (i: number) => number }
  /** The records in [from, start) were deleted before they were read. Reading continues at `start`. */
  | { readonly kind: 'gap'; readonly from: number; readonly start: number; readonly error: Error }

/** One wait at the end of a partition; without an idle limit, another follows. */
const waitMsMax = 60_000
/** Following fails when reads have failed for this long. */
const failingMsMax = 30_000
/** The same if the partition has no leader. It is longer than an election, but the client should soon try another node. */
const leaderlessMsMax = 5_000

/** Reads only when the caller asks for more, so a client that stops reading costs the memory of one read and no CPU time. */
export async function* follow(
  options: FollowOptions,
  location: PartitionLocation,
  offset: number,
): AsyncGenerator<Followed> {
  const { streams, signal, pacedRead, timeoutMs, idleMs = null, promisedEnd = 0 } = options
  let next = offset
  let failingMs = 0
  let isLinearizable = false
  while (!signal.aborted) {
    const from = next
    let found: ReadRecords
    let hasStarted = false
    const read = (bytesMax: number) => {
      hasStarted = true
      const trace = options.newTrace?.()
      return streams.read(location, from, { bytesMax, isLinearizable, timeoutMs, signal, trace })
    }
    try {
      // The retries for a shard without a leader would take the memory of the others, so they read one record without reserving any.
      found = await (failingMs > 0 ? read(1) : pacedRead(options.bytesMax, signal, read))
      failingMs = 0
    } catch (error) {
      if (signal.aborted) return
      if (isError(error, 'OFFSET_OUT_OF_RANGE') && from < error.facts.start) {
        next = error.facts.start
        yield { kind: 'gap', from, start: next, error }
        continue
      }
      // A shard without a leader elects one soon, so the client need not reconnect.
      failingMs += timeoutMs
      const msMax = hasCode(error, 'NO_LEADER') ? leaderlessMsMax : failingMsMax
      if (!hasStarted || !isTransient(error) || failingMs >= msMax) throw error
      continue
    }
    isLinearizable = found.stored.length === 0 && from < promisedEnd && !isLinearizable
    if (found.stored.length > 0) {
      next = offsetAt(found, from, found.stored.length - 1) + 1
      yield { kind: 'records', found, offsetOf: i => offsetAt(found, from, i) }
    } else if (!isLinearizable) {
      next = Math.max(from, found.next)
      const hasMore = idleMs !== 0 && (await streams.wait(location, next, idleMs ?? waitMsMax, signal))
      if (!hasMore && idleMs !== null) return
      await turnOfReceiver(options.budget, 'waking consumers')
    }
  }
}
