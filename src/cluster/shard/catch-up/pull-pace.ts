/**
 * Paces the chunks that one process downloads. They never exceed the configured bandwidth. While they yield to clients, they
 * also pass through a window:
 *
 * - At the full share (transfer/bulk-share.ts), the window holds what arrives within `inFlightMsMax`. That fills a slow link, but
 *   keeps its queue short, in which Raft's messages wait too.
 * - At a lower share, it holds one chunk, which keeps its place during the rest that follows it.
 */
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { Fifo } from '../../../base/lib/fifo.ts'
import { restMsAfter } from '../../../base/transfer/bulk-share.ts'

export const wholeChunkBytes = 512 * 1024
/** A rest ends this long after a whole chunk was requested, which guarantees 3.3 MiB/s. After a smaller chunk, it ends sooner. */
export const gapMsMax = 150
/**
 * The longest that one chunk may use the configured bandwidth or the window. The sender regards a silent receiver as gone, at first
 * after 5 s. Each of 16 queued downloads must get its turn before that, or it would start again forever.
 */
export const turnMsMax = 250
const inFlightMsMax = 150
/** With one chunk, the link would be idle while the next is requested. */
const chunksInFlightMin = 2

interface Waiting {
  readonly bytes: number
  readonly share: () => number
  readonly admit: () => void
}

export class PullPace {
  private readonly clock: Clock
  private readonly bytesPerSecond: number
  /** A moving average of the time from request to response. */
  private chunkMs = inFlightMsMax
  /** When the bandwidth allows the next request, on the monotonic clock. */
  private nextAtMs = 0
  private readonly waiting = new Fifo<Waiting>()
  private windowBytes = 0
  /** The number of chunks that wait because of the configured bandwidth. */
  overBandwidth = 0

  constructor(clock: Clock, bytesPerSecond: number) {
    this.clock = clock
    this.bytesPerSecond = bytesPerSecond
  }

  get chunkBytesMax(): number {
    return Math.ceil((this.bytesPerSecond * turnMsMax) / 1000)
  }

  /** Calls `fetch` when it is the chunk's turn. `share` is null if the chunk does not yield to clients. */
  async pull<Result>(
    bytes: number,
    share: (() => number) | null,
    fetch: () => Promise<Result>,
  ): Promise<Result> {
    const { clock } = this
    await this.reserveBandwidth(bytes)
    if (share === null) return fetch()
    await new Promise<void>(admit => {
      this.waiting.push({ bytes, share, admit })
      this.admitWaiting()
    })
    const sentMs = clock.now()
    let isInWindow = true
    const leave = () => {
      if (!isInWindow) return
      isInWindow = false
      this.windowBytes -= bytes
      this.admitWaiting()
    }
    const cancel = clock.after(turnMsMax, leave)
    try {
      return await fetch()
    } finally {
      cancel()
      const tookMs = clock.now() - sentMs
      this.chunkMs += (Math.min(tookMs, turnMsMax) - this.chunkMs) / 4
      const restMs = Math.min(restMsAfter(tookMs, share()), (gapMsMax * bytes) / wholeChunkBytes - tookMs)
      if (restMs >= 1) clock.after(restMs, leave)
      else leave()
    }
  }

  private async reserveBandwidth(bytes: number): Promise<void> {
    const nowMs = this.clock.now()
    const atMs = Math.max(nowMs, this.nextAtMs)
    this.nextAtMs = atMs + (bytes * 1000) / this.bytesPerSecond
    if (atMs === nowMs) return
    this.overBandwidth++
    await sleep(this.clock, atMs - nowMs)
    this.overBandwidth--
  }

  private admitWaiting(): void {
    for (let next = this.waiting.first; next !== undefined; next = this.waiting.first) {
      const chunks = next.share() < 1 ? 1 : Math.max(chunksInFlightMin, inFlightMsMax / this.chunkMs)
      if (this.windowBytes > 0 && this.windowBytes + next.bytes > chunks * wholeChunkBytes) return
      this.waiting.shift()
      this.windowBytes += next.bytes
      next.admit()
    }
  }
}
