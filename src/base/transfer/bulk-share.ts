/**
 * The share of its time that a node gives to bulk work: making, sending and installing snapshots, and scheduled backups. Each
 * such task rests after an increment, for as long as this share requires.
 *
 * The share follows the two queues in which a call waits behind that work: the event loop's, which also shows a lack of CPU time,
 * and the journal's. It rises while their delay is below a fixed target, and falls while it is above.
 *
 * The target is not learned from an idle node. Such a baseline changes with the load, and load that a move causes itself (a new
 * node's first entries) would hold the share at its minimum forever.
 */
export const delayTargetMs = 10
/** Clients that saturate a node keep its delay above any target, and a move must still end. */
export const shareMin = 1 / 4
/** Without any delay, the share would rise from 0 to 1 in this time. Other nodes learn it a second late, so it must not be shorter. */
const riseMs = 3_000
/** A sample counts as at most this delay and this interval, so that one stall does not slow a move for long. */
const delayMsMax = 4 * delayTargetMs
const intervalMsMax = 250

export class BulkShare {
  value = 1
  /** How much more the recent samples waited for the disk than for the event loop. */
  private diskLeadMs = 0
  private sampledMs = Number.NEGATIVE_INFINITY

  /** Takes how late a timer has run, and how long a write of the journal takes now. */
  sample(nowMs: number, loopMs: number, syncMs: number): void {
    const intervalMs = Math.min(intervalMsMax, nowMs - this.sampledMs)
    this.sampledMs = nowMs
    const delayMs = Math.min(delayMsMax, Math.max(loopMs, syncMs))
    const change = ((1 - delayMs / delayTargetMs) * intervalMs) / riseMs
    this.value = Math.max(shareMin, Math.min(1, this.value + change))
    // The end of a write is noticed by the event loop, so its time includes that wait.
    this.diskLeadMs += ((syncMs - 2 * loopMs - this.diskLeadMs) * intervalMs) / riseMs
  }

  get waitsForDisk(): boolean {
    return this.diskLeadMs > 0
  }
}

/** The rest that follows `workedMs` of bulk work. */
export const restMsAfter = (workedMs: number, share: number) => workedMs * (1 / share - 1)
