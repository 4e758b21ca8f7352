/** How the text of a query or path parameter becomes a field of a request message. */
import { parseEventTime } from '../../base/api/event-log/filters.ts'
import { parseDuration, parseInteger } from '../../base/lib/units.ts'

export interface Parameter<Value> {
  readonly name: string
  readonly description: string
  /** Completes the error message "expected …". */
  readonly accepted: string
  readonly isRequired?: true
  /** Takes every occurrence of the parameter. Returns undefined if they are invalid. */
  readonly read: (texts: readonly string[], wallMs: number) => Value | undefined
}

const kind =
  <Value>(accepted: string, read: (text: string, wallMs: number) => Value | undefined) =>
  (name: string, description = ''): Parameter<Value> => ({
    name,
    description,
    accepted,
    read: ([first], wallMs) => read(first!, wallMs),
  })

export const required = <Value>(parameter: Parameter<Value>): Parameter<Value> => ({
  ...parameter,
  isRequired: true,
})

export const text = kind('a text', given => given)
export const nodeId = kind('a node ID', given => given || undefined)
export const flag = kind('true or false', given => [true, false].find(each => String(each) === given))
export const shard = kind('its number, as in /shards', given =>
  parseInteger(given, 0, Number.POSITIVE_INFINITY),
)

export const integer = (min: number, max: number) =>
  kind(`an integer from ${min} to ${max}`, given => parseInteger(given, min, max))

export const uint64 = kind(`an integer from 0 to ${Number.MAX_SAFE_INTEGER}`, given =>
  bigintOf(parseInteger(given, 0, Number.MAX_SAFE_INTEGER)),
)

export const timeForms = 'a time with a zone, such as 2026-11-20T02:00Z, or an age, such as 12h'
export const time = kind(timeForms, (given, wallMs) => bigintOf(parseEventTime(given, wallMs, false)))

export const milliseconds = kind(
  'a positive duration, such as 500ms or 2s',
  given => parseDuration(given) || undefined,
)

export const microseconds = kind('a duration, such as 500ms or 2s', given =>
  bigintOf(parseDuration(given), 1_000),
)

/** Items that are separated by commas, or that each repeat the parameter. */
export function list<Item>(
  name: string,
  description: string,
  item: (text: string) => Item,
): Parameter<Item[]> {
  const read = (texts: readonly string[]) => texts.flatMap(each => each.split(',')).map(each => item(each))
  return { name, description, accepted: 'a list', read }
}

const bigintOf = (value: number | null | undefined, factor = 1) =>
  value == null ? undefined : BigInt(Math.floor(value * factor))
