/** The progress of a backup or a restore, in bytes. */
import { randomUUID } from 'node:crypto'
import type { ByteProgress, Job } from '../base/api/byte-progress.ts'

export type Amounts = Pick<ByteProgress, 'doneBytes' | 'totalBytes' | 'isEstimate'>

const intervalMs = 500
/** The rate is the average over this many intervals. */
const samplesMax = 20

/** Reports the latest amounts and their rate twice per second, also while the work stalls. */
export class ProgressMeter {
  private readonly report: (progress: ByteProgress) => void
  private readonly now: () => number
  private amounts: Amounts | null = null
  private samples: { readonly atMs: number; readonly doneBytes: number }[] = []
  private timer: NodeJS.Timeout | undefined

  constructor(report: (progress: ByteProgress) => void, now = () => performance.now()) {
    this.report = report
    this.now = now
  }

  readonly set = (amounts: Amounts): void => {
    // A backup that starts over with a barrier counts from 0 again.
    if (this.amounts === null || amounts.doneBytes < this.amounts.doneBytes)
      this.samples = [{ atMs: this.now(), doneBytes: amounts.doneBytes }]
    this.amounts = amounts
    this.timer ??= setInterval(() => this.sample(), intervalMs).unref()
  }

  /** For work whose total is known: returns a function that adds bytes. */
  toward(totalBytes: number): (bytes: number) => void {
    let doneBytes = 0
    const add = (bytes: number) => {
      doneBytes = Math.min(doneBytes + bytes, totalBytes)
      this.set({ doneBytes, totalBytes, isEstimate: false })
    }
    add(0)
    return add
  }

  sample(): void {
    if (this.amounts === null) return
    const [atMs, { doneBytes }] = [this.now(), this.amounts]
    this.samples = [...this.samples.slice(-samplesMax), { atMs, doneBytes }]
    const first = this.samples[0]!
    const bytesPerSecond = Math.round(
      (1_000 * (doneBytes - first.doneBytes)) / Math.max(1, atMs - first.atMs),
    )
    this.report({ ...this.amounts, bytesPerSecond })
  }

  /** Reports the final amounts, unless it has stopped already. */
  stop(): void {
    clearInterval(this.timer)
    this.sample()
    this.amounts = null
  }
}

/** Passes progress to a node for the web UI, one call at a time. A failure ends the reports. */
export function jobReporter(
  kind: Job['kind'],
  send: (job: Job) => Promise<unknown>,
): (progress: ByteProgress) => void {
  const id = randomUUID()
  let isReady = true
  return progress => {
    if (!isReady) return
    isReady = false
    send({ ...progress, id, kind }).then(
      () => {
        isReady = true
      },
      () => {},
    )
  }
}
