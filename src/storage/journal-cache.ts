/**
 * The entries that were written last, in memory, so that applying them and sending them to followers touches no disk.
 * A block (one replica's part of one batch) leaves when its replica releases it, or as the oldest when all together pass the
 * limit; those of a batch that is not on disk yet stay, because nowhere else could they be read from.
 */
import type { Entry } from '../raft/types.ts'

/** What an entry costs beside its data: the object and its slot. */
const entryOverheadBytes = 96
const blockOverheadBytes = 160
/**
 * Several times what is under way at a busy node. With more, small entries would outlive the heap's young generation, and be
 * copied twice by its collector for the sake of a follower that lags: that one is served from the page cache.
 */
const entriesMax = 8_192

const noEntries: readonly Entry[] = []

interface Block {
  readonly owner: CachedEntries
  readonly sequence: number
  /** The index of its first entry. */
  readonly first: number
  entries: readonly Entry[]
  bytes: number
}

/** One replica's cached entries: blocks in order of index, the newest last. */
export class CachedEntries {
  private readonly cache: JournalCache
  private blocks: Block[] = []

  constructor(cache: JournalCache) {
    this.cache = cache
  }

  /** `entries` replace what stands at and after their first index. `sequence` is the frame that makes them durable. */
  append(entries: readonly Entry[], sequence: number): void {
    if (entries.length === 0) return
    const first = entries[0]!.index
    this.truncate(first)
    const block = { owner: this, sequence, first, entries, bytes: bytesOf(entries) }
    this.blocks.push(block)
    this.cache.add(block)
  }

  get(index: number): Entry | undefined {
    let high = this.blocks.length
    // What is asked for is nearly always among the newest: the search begins there, in steps that double.
    let low = high
    for (let step = 1; low > 0 && this.blocks[low - 1]!.first > index; step *= 2) {
      high = low - 1
      low = Math.max(0, low - step)
    }
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.blocks[middle]!.first <= index) low = middle + 1
      else high = middle
    }
    const block = this.blocks[low - 1]
    return block?.entries[index - block.first]
  }

  truncate(index: number): void {
    for (;;) {
      const block = this.blocks.at(-1)
      if (block === undefined || block.first + block.entries.length <= index) return
      const kept = Math.max(0, index - block.first)
      this.cache.shrink(block, kept === 0 ? [] : block.entries.slice(0, kept))
      if (kept > 0) return
      this.blocks.pop()
    }
  }

  compact(index: number): void {
    const { blocks } = this
    while (blocks.length > 0 && blocks[0]!.first + blocks[0]!.entries.length - 1 <= index)
      this.cache.shrink(blocks.shift()!, noEntries)
  }

  /** The cache needs room: `block` is the oldest one here. */
  evict(block: Block): void {
    if (this.blocks[0] === block) this.blocks.shift()
  }
}

export class JournalCache {
  bytes = 0
  private count = 0
  private readonly bytesMax: number
  /** Oldest first from `head` on; emptied blocks are skipped when they get there. */
  private queue: Block[] = []
  private head = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  add(block: Block): void {
    this.queue.push(block)
    this.count += block.entries.length
    this.bytes += block.bytes
  }

  shrink(block: Block, entries: readonly Entry[]): void {
    this.bytes -= block.bytes
    this.count += entries.length - block.entries.length
    block.entries = entries
    block.bytes = entries.length === 0 ? 0 : bytesOf(entries)
    this.bytes += block.bytes
  }

  /** Frames up to `sequence` are on disk: their blocks may leave. */
  trim(sequence: number): void {
    while (this.head < this.queue.length) {
      const block = this.queue[this.head]!
      if (block.entries.length > 0) {
        const isFull = this.bytes > this.bytesMax || this.count > entriesMax
        if (!isFull || block.sequence > sequence) break
        this.shrink(block, noEntries)
        block.owner.evict(block)
      }
      this.head++
    }
    if (this.head > 1024 && this.head * 2 > this.queue.length) {
      this.queue = this.queue.slice(this.head)
      this.head = 0
    }
  }
}

function bytesOf(entries: readonly Entry[]): number {
  let bytes = blockOverheadBytes
  for (const entry of entries) bytes += entry.data.length + entryOverheadBytes
  return bytes
}
