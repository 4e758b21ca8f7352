/** How `status` and the web UI describe a continuous backup. */
import type { Archive } from '../../gen/roundhouse/v1/admin.ts'
import { secondsText } from '../../lib/units.ts'

/** A working archive is a few seconds behind. The shipped alert rule has the same threshold. */
export const archiveLagMsMax = 60_000

/** `2s behind`, followed by whatever keeps the present from being restored. */
export function archiveText({ state, throughMs, lagMs, error }: Archive): string {
  const lag = secondsText(Number(lagMs) / 1_000)
  const isStarting = state === 'starting'
  // Without a backup, a short lag would look like protection.
  const showsLag = !isStarting || lagMs > archiveLagMsMax
  return [
    ...(showsLag ? [throughMs === undefined ? `no report for ${lag}` : `${lag} behind`] : []),
    ...(isStarting ? ['nothing can be restored yet, waiting for its first backup'] : []),
    ...(state === 'gap' ? ['has a gap until the next backup'] : []),
    ...(error === '' ? [] : [`failing: ${error}`]),
  ].join(', ')
}
