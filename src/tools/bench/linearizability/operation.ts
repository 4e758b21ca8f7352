/**
 * An operation is a client's request and its result. A history contains no server clocks or log positions, so the
 * verdict depends only on what the clients observed.
 */

/** Arguments and results are text, including numbers and booleans. Null is a missing value. */
export type Value = string | null

export interface Operation {
  readonly process: string
  /** The function's name in the model: `read`, `set`, `cas` … */
  readonly f: string
  /** Operations on different keys are independent, so each key is checked separately. */
  readonly key: string
  readonly args: readonly Value[]
  /** Undefined if the result is unknown or carries no information, like the "ok" of a write. */
  readonly result: Value | undefined
  /**
   * The position of the call among all events, such as a line number or a time. At equal positions, calls precede
   * returns.
   */
  readonly calledAt: number
  /**
   * The position of the return. Infinity means an unknown outcome: the call may take effect at any later time, or
   * never.
   */
  readonly returnedAt: number
  /** For display only. Null if the history has no times. */
  readonly calledMs: number | null
  readonly returnedMs: number | null
}

/** Formats a call for display, such as `cas 3 4`. */
export function callText(operation: Operation): string {
  return [operation.f, ...operation.args.map(valueText)].join(' ')
}

/** Longer values are shortened in the middle, so that an appended suffix stays visible. */
const valueCharactersMax = 44

export function valueText(value: Value): string {
  if (value === null) return 'nil'
  if (/^(-?\d{1,20}|true|false)$/.test(value)) return value
  if (value.length <= valueCharactersMax) return JSON.stringify(value)
  const half = valueCharactersMax / 2
  return `${JSON.stringify(value.slice(0, half))}…${JSON.stringify(value.slice(-half))}`
}
