/**
 * The `entries-read` and `lag` of a consumer group, by the rules in Redis's documentation of XINFO GROUPS. Both count
 * in terms of all entries ever added, so they are unknown where a deleted entry may be among those counted.
 */
import type { StreamGroup } from './group.ts'
import { type EntryId, minId } from './ids.ts'
import type { Stream } from './stream.ts'

/** Moves a group past the next entry. */
export function advance(stream: Stream, group: StreamGroup, id: EntryId): void {
  const { entriesRead } = group
  group.entriesRead =
    entriesRead === null || hasGapFrom(stream, id) ? addedThrough(stream, id) : entriesRead + 1
  group.lastId = id
}

export function lagOf(stream: Stream, { entriesRead, lastId }: StreamGroup): number | null {
  const { entriesAdded } = stream.header
  if (entriesAdded === 0) return 0
  const read = entriesRead === null || hasGapFrom(stream, lastId) ? addedThrough(stream, lastId) : entriesRead
  return read === null ? null : entriesAdded - read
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
