import { createColors } from 'picocolors'
import type { Output, Shell } from './shell.ts'

export type Colors = ReturnType<typeof createColors>

/**
 * Colors for `output`. Pipes and files never get colors, although picocolors would enable them on a CI machine.
 * NO_COLOR disables them in a terminal too (https://no-color.org).
 */
export function colorsFor(output: Pick<Output, 'isTerminal'>, env: Shell['env']): Colors {
  return createColors(output.isTerminal && (env.NO_COLOR ?? '') === '' && env.TERM !== 'dumb')
}
