/** Records in JSON, an object a line: what `produce --json` and HTTP take, and `consume -o json` prints. */
import { bytesOfJson, type JsonBytes, jsonOf } from './bytes.ts'

/** What a producer says of a record. */
export interface GivenRecord {
  readonly value: Buffer
  readonly key: Buffer | undefined
  readonly headers: { name: string; value: Buffer }[]
  readonly type: number
}

/** A record as it is read. */
export interface ReadRecord {
  readonly partition: number
  readonly offset: number
  readonly value: Uint8Array
  readonly key: Uint8Array | null
  readonly headers: readonly (readonly [name: string, value: Uint8Array])[]
  readonly type: number
  readonly timestampMs: number
}

/** A line that is no record; the message says why, and what is accepted. */
export class NoRecord extends Error {
  override readonly name = 'NoRecord'
}

const accepted =
  '{"value": …, "key": …, "headers": {name: …}, "type": number}, where … is a text or {"base64": "…"}, of a header also a list'
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

const refuse = (why: string): never => {
  throw new NoRecord(`${why}; accepted is ${accepted}`)
}

/** Throws NoRecord. */
export function recordOfJson(line: Uint8Array): GivenRecord {
  let given: unknown
  try {
    given = JSON.parse(utf8.decode(line))
  } catch (error) {
    return refuse(error instanceof SyntaxError ? error.message : 'it is not UTF-8')
  }
  return recordOf(given)
}

/** Of a line that was parsed already. Throws NoRecord. */
export function recordOf(given: unknown): GivenRecord {
  if (typeof given !== 'object' || given === null || Array.isArray(given)) return refuse('it is no object')
  const { value, key, headers = {}, type = 0 } = given as Record<string, unknown>
  if (value === undefined) refuse('it has no value')
  if (typeof type !== 'number' || !Number.isInteger(type) || type < 0 || type > 0xffff_ffff)
    return refuse('its type is no 32-bit number')
  if (typeof headers !== 'object' || headers === null) return refuse('its headers are no object')
  const bytesOf = (each: unknown, what: string): Buffer =>
    bytesOfJson(each) ?? refuse(`its ${what} is no bytes`)
  return {
    // In a compacted stream an empty value deletes its key, and other tools write that as null.
    value: bytesOf(value ?? '', 'value'),
    key: key === undefined || key === null ? undefined : bytesOf(key, 'key'),
    headers: headerPairs(headers).map(([name, one]) => ({ name, value: bytesOf(one, `header ${name}`) })),
    type,
  }
}

/** A list of [name, value] keeps an order that an object would not. */
function headerPairs(headers: object): (readonly [name: string, value: unknown])[] {
  if (!Array.isArray(headers))
    return Object.entries(headers).flatMap(([name, each]) =>
      (Array.isArray(each) ? each : [each]).map(one => [name, one] as const),
    )
  return headers.map((pair: unknown) =>
    Array.isArray(pair) && pair.length === 2 && typeof pair[0] === 'string'
      ? ([pair[0], pair[1]] as const)
      : refuse('its headers are no list of [name, value]'),
  )
}

/** A record as a line of JSON; what `recordOfJson` takes back. */
export function recordJson(record: ReadRecord): Record<string, unknown> {
  const headers = new Map<string, JsonBytes[]>()
  for (const [name, value] of record.headers) headers.set(name, [...(headers.get(name) ?? []), jsonOf(value)])
  return {
    partition: record.partition,
    offset: record.offset,
    timestamp: new Date(record.timestampMs).toISOString(),
    ...(record.key === null ? {} : { key: jsonOf(record.key) }),
    value: jsonOf(record.value),
    ...(headers.size === 0 ? {} : { headers: Object.fromEntries([...headers].map(oneOrMany)) }),
    ...(record.type === 0 ? {} : { type: record.type }),
  }
}

/** A name that comes once is as most people write it. */
function oneOrMany([name, values]: [string, JsonBytes[]]): [string, JsonBytes | JsonBytes[]] {
  return [name, values.length === 1 ? values[0]! : values]
}
