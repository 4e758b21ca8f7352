/**
 * The `entries-read` and `lag` of a consumer group, by the rules in Redis's documentation of XINFO GROUPS. Both count
 * in terms of all entries ever added, so they are unknown where a deleted entry may be among those counted.
 */

import { featureLevels } from '../../../base/feature-levels.ts'
import type { StreamGroup } from './group.ts'
import { type EntryId, minId } from './ids.ts'
import type { Stream } from './stream.ts'

/** Moves a group past the next entry. */
export function advance(stream: Stream, group: StreamGroup, id: EntryId): void {
  const { entriesRead } = group
  const mayHaveSkipped =
    stream.keys.level >= featureLevels.streamKeyCounters
      ? mayHaveLostEntries(stream, group)
      : hasGapFrom(stream, id)
  group.entriesRead = entriesRead === null || mayHaveSkipped ? addedThrough(stream, id) : entriesRead + 1
  group.lastId = id
}

/** A group cannot have read more entries than were ever added. Returns true if its counter was lowered. */
export function limitEntriesRead({ keys, header }: Stream, group: StreamGroup): boolean {
  if (keys.level < featureLevels.streamKeyCounters || (group.entriesRead ?? 0) <= header.entriesAdded)
    return false
  group.entriesRead = header.entriesAdded
  return true
}

export function lagOf(stream: Stream, group: StreamGroup): number | null {
  const { entriesRead, lastId } = group
  const { entriesAdded, length } = stream.header
  if (entriesAdded === 0) return 0
  const isCurrent = stream.keys.level >= featureLevels.streamKeyCounters
  if (isCurrent && length === 0) return 0
  const isStale = isCurrent ? mayHaveLostEntries(stream, group) : hasGapFrom(stream, lastId)
  const read = entriesRead === null || isStale ? addedThrough(stream, lastId) : entriesRead
  if (read === null) return null
  const lag = entriesAdded - read
  // An impossible lag comes from a counter that a client has set, or that missed a trim below `featureLevels.streamKeyCounters`.
  return isCurrent && (lag < 0 || lag > length) ? stream.countAfter(lastId) : lag
}

/** Whether entries that the group has not read may have been trimmed or deleted. The stream must not be empty. */
function mayHaveLostEntries(stream: Stream, { lastId }: StreamGroup): boolean {
  return lastId < stream.firstId! || hasGapFrom(stream, lastId)
}

/** Whether an entry at or after this ID was deleted from the middle or the end of the stream. */
function hasGapFrom(stream: Stream, id: EntryId): boolean {
  const { length, maxDeletedId } = stream.header
  return length > 0 && maxDeletedId !== minId && maxDeletedId >= id && maxDeletedId >= stream.firstId!
}

/** Counts the entries ever added up to an ID. That is known only at the two ends of the stream. */
function addedThrough(stream: Stream, id: EntryId): number | null {
  const { entriesAdded, length, lastId } = stream.header
  if (entriesAdded === 0) return 0
  if (id > lastId) return null
  if (id === lastId || length === 0) return entriesAdded
  const firstId = stream.firstId!
  if (id > firstId || hasGapFrom(stream, minId)) return null
  return entriesAdded - length + (id === firstId ? 1 : 0)
}
