/**
 * Expires the offsets of streams that a group no longer uses, although the group itself lives on. A stream's offsets go together,
 * once no member has read it and nothing was committed in it for `groupEmptyMs`.
 *
 * Heartbeats and commits do this. Until `offsetsDueMs` it costs them nothing.
 */
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import { kafkaRows, leftStreamRows } from './kafka/rows.ts'
import type { GroupRow, Subscription } from './rows.ts'
import type { GroupStore } from './store.ts'

/**
 * Must follow every change of `row.streams`. An idle partition has no recent commit, so its offset would otherwise be lost while
 * its only reader restarts.
 */
export function noteLeftStreams(
  { rows, logNowMs }: Keys,
  name: string,
  row: GroupRow,
  before: readonly Subscription[],
): void {
  if (row.offsetsDueMs === undefined) return
  const read = new Set(row.streams.map(({ stream }) => stream))
  const left = before.filter(({ stream }) => !read.has(stream))
  if (left.length === 0) return
  const stored = leftStreamRows(rows, name)
  stored.put([
    ...new Map([...(stored.get() ?? []), ...left.map(({ stream }) => [stream, logNowMs] as const)]),
  ])
}

/** Returns true if the row has changed. */
export function expireOffsets(keys: Keys, store: GroupStore, name: string, row: GroupRow): boolean {
  const { rows, level, logNowMs: nowMs } = keys
  if (level < featureLevels.offsetExpiry || nowMs < (row.offsetsDueMs ?? 0)) return false
  const isFirst = row.offsetsDueMs === undefined
  row.offsetsDueMs = nowMs + limits.groupEmptyMs
  // Nothing says when a stream was left before the first call, or what the members of another protocol type read.
  const protocolType = row.members === 0 ? undefined : kafkaRows(rows, name).group.get()?.protocolType
  if (isFirst || (protocolType ?? 'consumer') !== 'consumer') return true

  const read = new Set(row.streams.map(({ stream }) => stream))
  const unread = store.offsets(row, null).filter(({ stream }) => !read.has(stream))
  const stored = leftStreamRows(rows, name)
  const usedMs = new Map(stored.get())
  for (const { stream, committedMs } of unread)
    usedMs.set(stream, Math.max(usedMs.get(stream) ?? 0, committedMs))
  const kept = new Map<number, number>()
  for (const each of unread) {
    const lastMs = usedMs.get(each.stream)!
    if (lastMs + limits.groupEmptyMs <= nowMs) store.removeOffset(row, each)
    else {
      kept.set(each.stream, lastMs)
      row.offsetsDueMs = Math.min(row.offsetsDueMs, lastMs + limits.groupEmptyMs)
    }
  }
  // Many streams that expire one after the other must not cause as many scans.
  row.offsetsDueMs = Math.max(row.offsetsDueMs, nowMs + limits.offsetScanMs)
  if (kept.size === 0) stored.delete()
  else stored.put([...kept])
  return true
}
