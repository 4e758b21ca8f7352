/** The first moments of a task say little about its speed, so an estimate may be at most this many times as long as the measurement. */
const extrapolationMax = 9
/** A rate that was measured over this period supports any estimate. */
export const steadySeconds = 30

/** Returns null while there is no estimate worth showing. `perSecond` was measured over `measuredSeconds`. */
export function secondsLeft(left: number, perSecond: number, measuredSeconds: number): number | null {
  if (!(left > 0 && perSecond > 0)) return null
  const seconds = left / perSecond
  return measuredSeconds >= steadySeconds || seconds <= extrapolationMax * measuredSeconds ? seconds : null
}
