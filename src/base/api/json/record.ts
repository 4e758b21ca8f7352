/** The JSON form of a record, one object per line. `produce --json` and HTTP read it, and `consume -o json` prints it. */
import { bytesOfJson, isUnicode, type JsonBytes, jsonOf, unpairedSurrogate } from './bytes.ts'
import { keepJsonText, quotedField } from './fields.ts'

/** The parts of a record that a producer supplies. */
export interface GivenRecord {
  readonly value: Buffer
  readonly key: Buffer | undefined
  readonly headers: { name: string; value: Buffer; isNull?: true }[]
  readonly type: number
  readonly producerTimestampMs?: number
  /** Whether an empty value is null. Absent if the line does not say. */
  readonly isNull?: boolean
}

/** A record as a consumer receives it. */
export interface ReadRecord {
  readonly partition: number
  readonly offset: number
  readonly value: Uint8Array
  readonly key: Uint8Array | null
  readonly headers: readonly (readonly [name: string, value: Uint8Array | null])[]
  readonly type: number
  readonly timestampMs: number
  readonly producerTimestampMs?: number | undefined
  readonly isNull?: boolean | undefined
  /** The indexes of the headers whose values are null. */
  readonly nullHeaders?: readonly number[] | undefined
}

/** A line is not a valid record. The message says why and what is expected. */
export class NoRecord extends Error {
  override readonly name: string = 'NoRecord'
  readonly reason: string

  constructor(reason: string) {
    super(`${reason}; expected ${recordForm}`)
    this.reason = reason
  }
}

/** Usually the line is an application's own object, of which only `value` would be stored. */
export class UnknownField extends NoRecord {
  override readonly name = 'UnknownField'

  constructor(field: string) {
    super(`a record has no field ${quotedField(field)}; to store a whole object, put it in "value"`)
  }
}

export const recordFields: readonly string[] = [
  'value',
  'key',
  'headers',
  'type',
  'producer_timestamp_ms',
  'null_value',
  'null_headers',
  'header_order',
]
/** `consume -o json` adds these. The stream assigns them again, so they are accepted and not stored. */
const consumedFields = [...recordFields, 'partition', 'offset', 'timestamp']
export const fieldsOfRecord = (given: object) => ('offset' in given ? consumedFields : recordFields)

export const recordForm =
  '{"value": …, "key": …, "headers": {"name": "…"}, "type": 0}, of which only value is required'
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

const reject = (reason: string): never => {
  throw new NoRecord(reason)
}

const isObject = (given: unknown): given is Record<string, unknown> =>
  typeof given === 'object' && given !== null && !Array.isArray(given)

const isBelow = (given: unknown, end: number): given is number =>
  typeof given === 'number' && Number.isInteger(given) && given >= 0 && given < end

/** Throws NoRecord. */
export function recordOfJson(line: Uint8Array): GivenRecord {
  let text: string
  let given: unknown
  try {
    text = utf8.decode(line)
    given = JSON.parse(text)
  } catch (error) {
    return reject(error instanceof SyntaxError ? error.message : 'it is not UTF-8')
  }
  if (isObject(given) && !keepJsonText(given, text, ['key', 'value'])) reject('it is nested too deeply')
  requireKnownFields(given)
  return recordOf(given)
}

/** Throws UnknownField. */
export function requireKnownFields(given: unknown): void {
  if (!isObject(given)) return
  const known = fieldsOfRecord(given)
  for (const name in given) if (!known.includes(name)) throw new UnknownField(name)
}

/** Converts a line that is already parsed. Throws NoRecord. */
export function recordOf(given: unknown): GivenRecord {
  if (!isObject(given)) return reject('it is not a JSON object')
  const { value, key, headers = {}, type = 0 } = given
  if (value === undefined) reject('it has no value')
  if (typeof type !== 'number' || !Number.isInteger(type) || type < 0 || type > 0xffff_ffff)
    return reject('its type is not an unsigned 32-bit integer')
  if (typeof headers !== 'object' || headers === null) return reject('its headers are not an object')
  const bytesOf = (each: unknown, description: string): Buffer =>
    bytesOfJson(each) ??
    reject(
      `its ${description} ${typeof each === 'string' ? unpairedSurrogate : 'is neither a string nor valid {"base64": "…"}'}`,
    )
  const {
    producer_timestamp_ms: producerTimestampMs,
    null_value: isNull = value === null ? true : undefined,
    null_headers: nulls = [],
    header_order: order,
  } = given
  if (producerTimestampMs !== undefined && !isBelow(producerTimestampMs, 2 ** 52))
    return reject('its producer_timestamp_ms is not a number of milliseconds since 1970')
  if (isNull !== undefined && typeof isNull !== 'boolean') return reject('its null_value is not a boolean')
  const pairs = headerPairs(headers)
  if (!pairs.every(([name]) => isUnicode(name))) return reject(`the name of a header ${unpairedSurrogate}`)
  if (!Array.isArray(nulls) || !nulls.every(index => isBelow(index, pairs.length)))
    return reject('its null_headers is not a list of indexes of its headers')
  const nullSet = nulls.length === 0 ? null : new Set<number>(nulls)
  if (order !== undefined && !isPermutation(order, pairs.length))
    return reject('its header_order does not list each index of its headers once')
  const written = pairs.map(([name, one], i): GivenRecord['headers'][number] => {
    const header = { name, value: bytesOf(one ?? '', `header ${name}`) }
    return one === null || nullSet?.has(i) === true ? { ...header, isNull: true } : header
  })
  return {
    value: bytesOf(value ?? '', 'value'),
    key: key === undefined || key === null ? undefined : bytesOf(key, 'key'),
    headers: order === undefined ? written : order.map(index => written[index]!),
    type,
    ...(producerTimestampMs === undefined ? {} : { producerTimestampMs }),
    ...(isNull === undefined ? {} : { isNull }),
  }
}

const isPermutation = (given: unknown, length: number): given is number[] =>
  Array.isArray(given) &&
  given.length === length &&
  new Set(given.filter(index => isBelow(index, length))).size === length

/** Headers may also be a list of [name, value], which preserves their order. */
function headerPairs(headers: object): (readonly [name: string, value: unknown])[] {
  if (!Array.isArray(headers))
    return Object.entries(headers).flatMap(([name, each]) =>
      (Array.isArray(each) ? each : [each]).map(one => [name, one] as const),
    )
  return headers.map((pair: unknown) =>
    Array.isArray(pair) && pair.length === 2 && typeof pair[0] === 'string'
      ? ([pair[0], pair[1]] as const)
      : reject('its headers are not a list of [name, value]'),
  )
}

/** Returns the headers as the client takes them. */
export function headerInputs({ headers }: GivenRecord): (readonly [name: string, value: Buffer | null])[] {
  return headers.map(({ name, value, isNull }) => [name, isNull && value.length === 0 ? null : value])
}

/** A record as a node stores it. */
interface DecodedRecord extends Omit<ReadRecord, 'partition' | 'offset' | 'headers' | 'nullHeaders'> {
  readonly headers: readonly {
    readonly name: string
    readonly value: Uint8Array
    readonly isNull?: boolean | undefined
  }[]
}

/** Like `recordJson`, for a stored record. */
export function storedJson(
  partition: number,
  offset: number,
  record: DecodedRecord,
): Record<string, unknown> {
  const { value, key, headers, type, timestampMs, producerTimestampMs, isNull } = record
  // The fields are listed because V8 takes microseconds for an object that starts with a spread and then gains fields.
  return recordJson({
    partition,
    offset,
    value,
    key,
    headers: headers.map(header => [header.name, header.value]),
    type,
    timestampMs,
    producerTimestampMs,
    isNull,
    nullHeaders: nullIndexesOf(headers),
  })
}

export function nullIndexesOf(headers: DecodedRecord['headers']): number[] {
  return headers.flatMap(({ isNull }, i) => (isNull === true ? [i] : []))
}

/** The inverse of `recordOfJson`. A null is an empty string and a further field, because readers expect strings. */
export function recordJson(record: ReadRecord): Record<string, unknown> {
  const { producerTimestampMs, isNull, nullHeaders = [] } = record
  const headers = new Map<string, JsonBytes[]>()
  for (const [name, value] of record.headers) {
    if (!headers.has(name)) headers.set(name, [])
    headers.get(name)!.push(value === null ? '' : jsonOf(value))
  }
  const positions = writtenPositions(record)
  return {
    partition: record.partition,
    offset: record.offset,
    timestamp: new Date(record.timestampMs).toISOString(),
    ...(record.key === null ? {} : { key: jsonOf(record.key) }),
    value: jsonOf(record.value),
    ...(headers.size === 0 ? {} : { headers: Object.fromEntries([...headers].map(oneOrMany)) }),
    ...(record.type === 0 ? {} : { type: record.type }),
    ...(producerTimestampMs === undefined ? {} : { producer_timestamp_ms: producerTimestampMs }),
    ...(isNull === undefined ? {} : { null_value: isNull }),
    ...(nullHeaders.length === 0
      ? {}
      : { null_headers: nullHeaders.map(i => positions[i]!).sort((a, b) => a - b) }),
    ...(positions.every((position, i) => position === i) ? {} : { header_order: positions }),
  }
}

/** Returns the position of each header in the JSON object, which groups them by name and puts numeric names first. */
function writtenPositions({ headers }: ReadRecord): number[] {
  if (headers.length < 2) return headers.map(() => 0)
  const byName: Record<string, number[]> = Object.create(null)
  for (const [i, [name]] of headers.entries()) {
    byName[name] ??= []
    byName[name].push(i)
  }
  const positions = headers.map(() => 0)
  for (const [position, index] of Object.values(byName).flat().entries()) positions[index] = position
  return positions
}

/** A header that occurs once is written without a list. */
function oneOrMany([name, values]: [string, JsonBytes[]]): [string, JsonBytes | JsonBytes[]] {
  return [name, values.length === 1 ? values[0]! : values]
}
