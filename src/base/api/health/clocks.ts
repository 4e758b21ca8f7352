import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { amount } from '../../lib/plural.ts'

/** A node without a cluster time reports offsets only if it has rejected a jump. They are then relative to the last known time. */
export function clockJump({ timeMs, nodes }: StatusResponse) {
  const aheadS = Math.max(0, ...nodes.map(({ clockOffsetS = 0 }) => clockOffsetS))
  if (timeMs !== 0n || aheadS === 0) return null
  const hours = Math.floor(aheadS / 3_600)
  const ahead = hours < 48 ? amount(hours, 'hour') : amount(Math.floor(hours / 24), 'day')
  return {
    code: 'clock_jump',
    severity: 'unavailable',
    message: `the clocks are ${ahead} ahead of the last known time, which exceeds clock_jump_max`,
    actions: [
      { text: 'If the clocks are wrong, correct them. No data has expired.' },
      { text: 'If the cluster was down that long, start the nodes once with --clock-jump-max 0.' },
    ],
  } as const
}
