/** How `status` and the web UI describe a continuous backup. */
import type { Archive } from '../../gen/roundhouse/v1/admin.ts'
import { secondsText } from '../../lib/units.ts'

/** A working archive is a few seconds behind. The shipped alert rule has the same threshold. */
export const archiveLagMsMax = 60_000

/** Returns a text such as `2s behind`, followed by any reason why the latest writes cannot be restored. */
export function archiveText({ state, throughMs, lagMs, error }: Archive): string {
  const lag = secondsText(Number(lagMs) / 1_000)
  const isStarting = state === 'starting'
  // Before the first backup, nothing can be restored, and showing a short lag would suggest that the data is protected.
  const showsLag = !isStarting || lagMs > archiveLagMsMax
  return [
    ...(showsLag ? [throughMs === undefined ? `no report for ${lag}` : `${lag} behind`] : []),
    ...(isStarting ? ['nothing can be restored yet, waiting for its first backup'] : []),
    ...(state === 'gap' ? ['has a gap until the next backup'] : []),
    ...(error === '' ? [] : [`failing: ${error}`]),
  ].join(', ')
}
