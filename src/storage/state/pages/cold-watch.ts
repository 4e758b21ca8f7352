/**
 * Decides whether calls should check the page cache before they run. The check costs about as much as a cached read, so it
 * is on only after the main thread has waited for the disk, and for as long as some checks find data missing.
 */
import { type ThreadReads, threadReads } from '../../../base/system/page-cache.ts'

export const coldWatchLimits = {
  /** The checks end after this many in a row have found their data cached. */
  cachedChecksMax: 4_096,
  /** They end sooner if none has found anything missing. The thread may have waited for a page of the program itself. */
  trialChecksMax: 256,
  /** The thread's counters are read at most once in this many calls and this much time. */
  callsBetweenSamples: 4,
  sampleIntervalMs: 1,
  /** Smaller reads are those of the file system's own blocks. */
  sectorsMin: 32,
} as const

export class ColdWatch {
  private readonly readsOfThread: () => ThreadReads
  private readonly nowMs: () => number
  private seen: ThreadReads
  private sampledMs = Number.NEGATIVE_INFINITY
  private calls = 0
  /** Any call may need rows, but only reads need records. A consumer that is far behind therefore costs writes nothing. */
  private rowChecksLeft = 0
  private recordChecksLeft = 0

  constructor(readsOfThread = threadReads, nowMs = () => performance.now()) {
    this.readsOfThread = readsOfThread
    this.nowMs = nowMs
    this.seen = readsOfThread()
  }

  isCold(access: 'read' | 'write'): boolean {
    if (++this.calls === coldWatchLimits.callsBetweenSamples) this.sample()
    return this.rowChecksLeft > 0 || (this.recordChecksLeft > 0 && access === 'read')
  }

  private sample(): void {
    this.calls = 0
    const nowMs = this.nowMs()
    if (nowMs - this.sampledMs < coldWatchLimits.sampleIntervalMs) return
    this.sampledMs = nowMs
    const before = this.seen
    this.seen = this.readsOfThread()
    // Rows are read through a memory map, and records with system calls.
    const { trialChecksMax, sectorsMin } = coldWatchLimits
    if (this.seen.majorFaults !== before.majorFaults)
      this.rowChecksLeft = Math.max(this.rowChecksLeft, trialChecksMax)
    else if ((this.seen.sectors - before.sectors) >>> 0 >= sectorsMin)
      this.recordChecksLeft = Math.max(this.recordChecksLeft, trialChecksMax)
  }

  noteMissing(data: 'rows' | 'records'): void {
    if (data === 'rows') this.rowChecksLeft = coldWatchLimits.cachedChecksMax
    else this.recordChecksLeft = coldWatchLimits.cachedChecksMax
  }

  /** Follows every check, before any `noteMissing` for it. */
  noteCheck(): void {
    if (this.rowChecksLeft > 0) this.rowChecksLeft--
    if (this.recordChecksLeft > 0) this.recordChecksLeft--
  }
}
