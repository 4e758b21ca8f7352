/**
 * Loads old entries into the page cache before a leader sends them to a follower that is behind. A replica's entries lie
 * between those of all others, which that follower needs too, so whole regions of a segment are loaded.
 */
import type { LoadFile } from '../../base/system/page-cache.ts'
import { segmentKey } from './journal-index.ts'
import type { ReplicaLog } from './journal-log.ts'
import type { SegmentFiles } from './journal-segments.ts'

const regionBytesMax = 1024 * 1024
/** A follower may get a snapshot instead of the entries that were loaded for it. */
const rememberedRegionsMax = 4_096

export class JournalPrefetch {
  private readonly files: SegmentFiles
  private readonly load: LoadFile
  /** By replica and first index. A region that was loaded once is read even if it has been evicted again. */
  private readonly regions = new Map<string, 'loading' | 'loaded'>()

  constructor(files: SegmentFiles, load: LoadFile) {
    this.files = files
    this.load = load
  }

  /** See `Journal.loadedEnd`. */
  loadedEnd(log: ReplicaLog, from: number, to: number, bytesMax: number, onLoaded: () => void): number {
    const { index } = log
    let bytes = 0
    for (let first = from; first < to && log.cached.get(first) === undefined; ) {
      const key = index.keyAt(first)
      const segment = this.files.find(key, segmentKey)
      if (segment === undefined || bytes > bytesMax) break
      const position = index.positionAt(first)
      let next = first
      let end = position
      do {
        end = index.positionAt(next) + index.lengthAt(next)
        bytes += index.lengthAt(next++)
      } while (
        next < to &&
        bytes <= bytesMax &&
        index.keyAt(next) === key &&
        index.positionAt(next) >= end &&
        index.positionAt(next) < position + regionBytesMax
      )
      const start = (done: () => void) =>
        this.load(segment.file.path, { position, length: end - position }, done)
      if (this.isLoading(`${log.replica} ${first}`, start, onLoaded)) return first
      first = next
    }
    return to
  }

  private isLoading(region: string, start: (done: () => void) => boolean, onLoaded: () => void): boolean {
    const { regions } = this
    if (regions.get(region) === 'loading') return true
    if (regions.delete(region)) return false
    const isStarted = start(() => {
      regions.set(region, 'loaded')
      onLoaded()
    })
    if (regions.size >= rememberedRegionsMax) regions.clear()
    if (isStarted) regions.set(region, 'loading')
    return isStarted
  }
}
