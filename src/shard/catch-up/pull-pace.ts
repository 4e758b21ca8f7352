import { type Clock, sleep } from '../../lib/clock.ts'

/**
 * Paces snapshot downloads: never above the configured bandwidth, and slower when the nodes are busy. A chunk's latency
 * from request to write measures the current load, because it competes with client writes for event loops, CPUs and
 * disks, and the sender adds its journal sync latency (Node.readChunk). Each chunk is followed by a pause of
 * `restFactor` times that latency. On an idle machine the pause is negligible. On a busy one, downloads take a bounded
 * share and slow down as the load grows.
 *
 * The method needs no baseline and learns no value that could become stale. The pause is capped, which guarantees one
 * full chunk per `gapMsMax`, or 3.3 MiB/s. Every move therefore finishes, and each of 16 queued downloads sends its
 * next request long before the sender discards the snapshot. Smaller chunks pause proportionally less, so that a
 * thousand empty shards move quickly.
 *
 * AIMD against an idle sync latency would not work here. The baseline changes with the load, and load caused by the
 * move itself (a new node's first entries) would hold the rate at its minimum forever.
 */
export const restFactor = 11
export const gapMsMax = 150
/** The chunk size that is followed by a full pause. */
export const wholeChunkBytes = 512 * 1024
/**
 * The longest that one chunk may use the configured bandwidth. The sender regards a silent receiver as gone, at first after
 * 5 s. Each of 16 queued downloads must get its turn before that, or it would start again forever.
 */
export const turnMsMax = 250

export class PullPace {
  private readonly clock: Clock
  private readonly bytesPerSecond: number
  /** A moving average of chunk latency, in which the last chunk has half the weight. */
  private chunkMs = 0
  /** The earliest time for the next request, on the monotonic clock. */
  private nextAtMs = 0

  constructor(clock: Clock, bytesPerSecond: number) {
    this.clock = clock
    this.bytesPerSecond = bytesPerSecond
  }

  get chunkBytesMax(): number {
    return Math.ceil((this.bytesPerSecond * turnMsMax) / 1000)
  }

  /** Resolves when `bytes` may be requested. All downloads of a node share one queue. */
  async turn(bytes: number): Promise<void> {
    const nowMs = this.clock.now()
    const atMs = Math.max(nowMs, this.nextAtMs)
    const gapMs = Math.min(gapMsMax, (1 + restFactor) * this.chunkMs) * Math.min(1, bytes / wholeChunkBytes)
    this.nextAtMs = atMs + Math.max((bytes * 1000) / this.bytesPerSecond, gapMs)
    if (atMs > nowMs) await sleep(this.clock, atMs - nowMs)
  }

  /** Records the latency of a chunk. */
  note(ms: number): void {
    this.chunkMs = (this.chunkMs + ms) / 2
  }
}
