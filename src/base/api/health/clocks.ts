import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { amount } from '../../lib/plural.ts'

function roughly(seconds: number): string {
  if (seconds < 2 * 3_600) return amount(Math.round(seconds / 60), 'minute')
  const hours = Math.round(seconds / 3_600)
  return hours < 48 ? amount(hours, 'hour') : amount(Math.floor(hours / 24), 'day')
}

/** If the cluster time is ahead by less than this, the clocks catch up within two hours. */
const leadSecondsMin = 60
/** The cluster time runs 1% slower while it is ahead. */
const catchUpFactor = 100

/**
 * Reports a cluster time that is ahead of the clocks, because it followed wrong clocks that were corrected later. A cluster's time can
 * never go back: the times in the archive depend on that, and so does the guarantee that no write is applied twice. Only a new cluster
 * starts again with the time of the clocks.
 */
export function timeAhead(live: StatusResponse['nodes']) {
  const leads = live.map(({ clockOffsetS = 0 }) => -clockOffsetS).filter(lead => lead >= leadSecondsMin)
  if (2 * leads.length <= live.length) return null
  const leadS = Math.min(...leads)
  return {
    code: 'time_ahead',
    severity: 'warning',
    message: `the cluster time is ${roughly(leadS)} ahead of the clocks, so keys with an absolute expiry time expire too early`,
    actions: [
      {
        text: `If the clocks are wrong, correct them. Otherwise the difference lasts ${roughly(catchUpFactor * leadS)}.`,
      },
      { text: 'To set the time back, stop the clients, and run:', command: ['backup', 'DIRECTORY'] },
      {
        text: 'Then restart the nodes with empty data directories and --await-restore, and run:',
        command: ['restore', 'DIRECTORY'],
      },
    ],
  } as const
}

/**
 * Reports that the clocks have jumped too far ahead. A node that has no cluster time reports clock offsets only if it has rejected such a
 * jump. The offsets are then relative to the last known time.
 */
export function clockJump({ timeMs, nodes }: StatusResponse) {
  const aheadS = Math.max(0, ...nodes.map(({ clockOffsetS = 0 }) => clockOffsetS))
  if (timeMs !== 0n || aheadS === 0) return null
  return {
    code: 'clock_jump',
    severity: 'unavailable',
    message: `the clocks are ${roughly(aheadS)} ahead of the last known time, which exceeds clock_jump_max`,
    actions: [
      { text: 'If the clocks are wrong, correct them. No data has expired.' },
      { text: 'If the cluster was down that long, start the nodes once with --clock-jump-max 0.' },
    ],
  } as const
}
