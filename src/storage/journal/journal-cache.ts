/**
 * Caches recently written entries, so that applying and replicating them needs no disk read. A block is one replica's
 * part of one batch. It is evicted when its replica releases it, or oldest first when the cache is over its limit.
 * Blocks that are not yet on disk are never evicted for space, because the cache has the only readable copy.
 */
import type { Entry } from '../../core/raft/types.ts'

/** The memory overhead per entry: the object and its array slot. */
const entryOverheadBytes = 96
const blockOverheadBytes = 160
/**
 * Several times the entries in flight on a busy node. With a higher limit, small entries would outlive the young
 * generation and be copied twice by the garbage collector. A lagging follower is served from the page cache instead.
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
    // Lookups nearly always hit recent entries, so gallop backward from the end.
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
      const retained = Math.max(0, index - block.first)
      this.cache.shrink(block, retained === 0 ? [] : block.entries.slice(0, retained))
      if (retained > 0) return
      this.blocks.pop()
    }
  }

  compact(index: number): void {
    const { blocks } = this
    while (blocks.length > 0 && blocks[0]!.first + blocks[0]!.entries.length - 1 <= index)
      this.cache.shrink(blocks.shift()!, noEntries)
  }

  /** Removes `block`, the oldest one, when the cache needs space. */
  evict(block: Block): void {
    if (this.blocks[0] === block) this.blocks.shift()
  }
}

export class JournalCache {
  bytes = 0
  private count = 0
  private readonly bytesMax: number
  /** A FIFO that starts at `head`. Emptied blocks are skipped when they reach the front. */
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

  /** Evicts blocks while over the limit. Only frames up to `sequence` are on disk and eligible. */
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
