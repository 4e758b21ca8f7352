/**
 * Relocates the entries that reference the oldest segment. If the journal is at its budget and their replicas cannot be
 * compacted yet, the few remaining entries are rewritten as `copy` records and the segment is freed. Copies only
 * restate existing entries, so they never truncate the log on replay.
 */
import type { Entry } from '../../core/raft/types.ts'
import type { FrameRecord } from './frame.ts'
import type { SegmentReferences } from './journal-index.ts'
import { segmentKey } from './journal-index.ts'
import type { ReplicaLog } from './journal-log.ts'
import type { Segment } from './journal-segments.ts'

/** The most copied bytes per batch, which bounds the added client latency. */
export const copyBytesMax = 512 * 1024

type CopyRecord = Extract<FrameRecord<Entry>, { kind: 'copy' }>

/** The old location of a copied entry. If the entry is still there when the copy is durable, it moves to the copy. */
export interface Relocation {
  readonly log: ReplicaLog
  readonly index: number
  readonly oldSegment: number
  readonly oldPosition: number
  readonly entry: Entry
}

export class Copier {
  private readonly references: SegmentReferences
  /** The last segment that was too full to be worth copying, and its number of live entries then. */
  private rejected = { segment: 0, count: 0 }

  constructor(references: SegmentReferences) {
    this.references = references
  }

  /**
   * Returns the next copies of the entries that reference `segment`, or none if it is too full for copying to pay off. With
   * `isForced`, it always pays off. If `read` throws CORRUPT, that replica's entries stay in place.
   */
  next(
    { number: segment, bytes: segmentBytes }: Segment,
    logs: Iterable<ReplicaLog>,
    read: (log: ReplicaLog, from: number, to: number) => Entry[],
    isForced: boolean,
  ): { records: CopyRecord[]; relocations: Relocation[] } {
    const key = segmentKey(segment)
    const count = this.references.count(key)
    const records: CopyRecord[] = []
    const relocations: Relocation[] = []
    if (count === 0) return { records, relocations }
    const isRejected = this.rejected.segment === segment && count > this.rejected.count / 2
    if (isRejected && !isForced) return { records, relocations }
    const users = [...logs].filter(log => log.index.references.count(key) > 0)
    if (!isForced && users.reduce((sum, log) => sum + bytesIn(log, key), 0) > segmentBytes / 2) {
      this.rejected = { segment, count }
      return { records, relocations }
    }
    let bytes = 0
    for (const log of users) {
      for (const run of runsIn(log, key)) {
        let to = run.from
        while (to < run.to && bytes < copyBytesMax) bytes += log.index.lengthAt(to++)
        if (to === run.from) return { records, relocations }
        let entries: Entry[]
        try {
          entries = read(log, run.from, to)
        } catch {
          break
        }
        records.push({ kind: 'copy', replica: log.replica, first: run.from, entries })
        for (const entry of entries) {
          const oldPosition = log.index.positionAt(entry.index)
          relocations.push({ log, index: entry.index, oldSegment: segment, oldPosition, entry })
        }
      }
    }
    return { records, relocations }
  }
}

/** A replica that must be compacted through `index`. */
export interface Overflow {
  readonly replica: number
  readonly index: number
}

/**
 * Chooses the replicas whose entries in `segment` are not worth relocating. The smallest ones stay, up to a quarter of the
 * segment, so that one active shard does not cost the quiet ones the entries that an absent member needs.
 */
export function overflowOf(
  { number: segment, bytes: segmentBytes }: Segment,
  logs: Iterable<ReplicaLog>,
  mayRelocate: boolean,
  isProtected: (replica: number) => boolean,
): Overflow[] {
  const key = segmentKey(segment)
  const users = [...logs]
    .filter(log => log.index.references.count(key) > 0)
    .map(log => ({ log, bytes: bytesIn(log, key), isProtected: isProtected(log.replica) }))
    .sort((a, b) => Number(b.isProtected) - Number(a.isProtected) || a.bytes - b.bytes)
  const overflow: Overflow[] = []
  let stayingBytes = 0
  for (const { log, bytes } of users) {
    stayingBytes += bytes
    if (mayRelocate && stayingBytes <= segmentBytes / 4) continue
    let index = 0
    for (const { to } of runsIn(log, key)) index = to - 1
    overflow.push({ replica: log.replica, index })
  }
  return overflow
}

function bytesIn(log: ReplicaLog, key: number): number {
  let bytes = 0
  for (const { from, to } of runsIn(log, key)) {
    for (let index = from; index < to; index++) bytes += log.index.lengthAt(index)
  }
  return bytes
}

/** Yields the index ranges [from, to) of `log` that are stored in the segment with this `key`. */
function* runsIn(log: ReplicaLog, key: number): Generator<{ from: number; to: number }> {
  let left = log.index.references.count(key)
  for (let index = log.index.first; left > 0; index++) {
    if (log.index.keyAt(index) !== key) continue
    const from = index
    while (index <= log.lastIndex && log.index.keyAt(index) === key) index++
    left -= index - from
    yield { from, to: index }
  }
}
