/** The progress of a backup or a restore, in bytes. */
import type { ByteProgress } from '../api/byte-progress.ts'

export type Amounts = Pick<ByteProgress, 'doneBytes' | 'totalBytes' | 'isEstimate'>

const intervalMs = 500
/** The rate is the average over this many intervals. */
const samplesMax = 20

/** Adds the rate to a series of amounts, and passes on at most two per second, and the last one. */
export function metered(
  report: (progress: ByteProgress) => void,
  now = () => performance.now(),
): (amounts: Amounts) => void {
  let samples: { readonly atMs: number; readonly doneBytes: number }[] = []
  return amounts => {
    const { doneBytes, totalBytes, isEstimate } = amounts
    const atMs = now()
    // A backup that starts over with a barrier counts from 0 again.
    if (doneBytes < (samples.at(-1)?.doneBytes ?? 0)) samples = []
    const isLast = doneBytes === totalBytes && !isEstimate
    if (!isLast && atMs - (samples.at(-1)?.atMs ?? Number.NEGATIVE_INFINITY) < intervalMs) return
    samples = [...samples.slice(-samplesMax), { atMs, doneBytes }]
    const first = samples[0]!
    const bytesPerSecond = Math.round(
      (1_000 * (doneBytes - first.doneBytes)) / Math.max(1, atMs - first.atMs),
    )
    report({ ...amounts, bytesPerSecond })
  }
}
