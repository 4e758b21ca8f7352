/** The progress of a backup or a restore, as the CLI and the web UI show it. */
import { secondsLeft } from '../lib/time-left.ts'
import { bytesText, secondsText } from '../lib/units.ts'

export interface ByteProgress {
  readonly doneBytes: number
  readonly totalBytes: number
  /** The total is extrapolated, because the size of some shards is not known yet. */
  readonly isEstimate: boolean
  readonly bytesPerSecond: number
}

/** A backup or a restore in progress. */
export interface Job extends ByteProgress {
  readonly id: string
  readonly kind: 'backup' | 'restore'
}

/** `120 MiB of about 800 MiB, 60.0 MiB/s, 12s left`. */
export function byteProgressText({
  doneBytes,
  totalBytes,
  isEstimate,
  bytesPerSecond,
}: ByteProgress): string {
  const parts = [`${bytesText(doneBytes)} of ${isEstimate ? 'about ' : ''}${bytesText(totalBytes)}`]
  if (bytesPerSecond > 0) parts.push(`${bytesText(bytesPerSecond)}/s`)
  const seconds = secondsLeft(totalBytes - doneBytes, bytesPerSecond, doneBytes / bytesPerSecond)
  if (seconds !== null) parts.push(`${secondsText(seconds)} left`)
  return parts.join(', ')
}
