import { databaseCount, isDatabase } from '../../base/api/databases.ts'
import { bytesOfJson, type JsonBytes } from '../../base/api/json/bytes.ts'
import { keepJsonText, type Numbering, quotedField } from '../../base/api/json/fields.ts'
import { recordFields } from '../../base/api/json/record.ts'
import { isPartitioner, type Partitioner, partitioners } from '../../base/api/streams/partitioner.ts'
import { invalid } from '../../base/errors.ts'
import { Malformed } from '../../base/lib/byte-reader.ts'
import { isCount } from '../../base/lib/shape.ts'
import { parseItem } from '../../core/keyspace/redis-streams/items.ts'
import { isSlots } from '../../core/metadata/streams.ts'
import { isTopicConfigs, type TopicConfigs } from '../../core/metadata/topic-configs.ts'

/**
 * The lines of a backup, one JSON object each. `export` prints the same lines, and `import` reads them. Bytes are a string
 * or `{"base64": "…"}`. A record's line is the output of `consume -o json` plus the stream name.
 */
export type BackupLine =
  | KeyLine
  | GeoObjectLine
  | StreamLine
  | PartitionLine
  | RecordLine
  | GroupLine
  | FenceLine

export type Element = JsonBytes | readonly JsonBytes[] | readonly [JsonBytes, JsonBytes, number]

export interface KeyLine {
  /**
   * Absent for database 0. For any other database, the line's text has the key's name in `database_key` instead of `key`, so that an
   * earlier release rejects the line instead of writing the key to database 0.
   */
  readonly database?: number
  readonly key: JsonBytes
  readonly type: 'string' | 'hash' | 'list' | 'set' | 'zset' | 'stream'
  /**
   * A string's bytes, the elements of a list or set, the [member, score] pairs of a sorted set, or the [field, value]
   * pairs of a hash. A hash field that expires is [field, value, ms since 1970]. A stream key has a list
   * of items (keyspace/redis-streams/items.ts).
   */
  readonly value: JsonBytes | readonly Element[]
  /** In ms since 1970. Absent if the key does not expire. */
  readonly expires_at_ms?: number
  /** The next line has more elements of this key. */
  readonly more?: true
}

export interface GeoObjectLine {
  readonly namespace: JsonBytes
  readonly place: JsonBytes
  readonly latitude: number
  readonly longitude: number
  readonly expires_at_ms?: number
}

/** Precedes a stream's other lines in an export. A backup stores this information in its manifest. */
export interface StreamLine {
  readonly stream: string
  readonly partitions: number
  /** The age at which a record is deleted if its key has a later one. Absent if the stream is not compacted. */
  readonly compact_after_ms?: number
  /** Absent for `xxhash64`. */
  readonly partitioner?: Partitioner
  /** Absent if there are none. */
  readonly kafka_configs?: TopicConfigs
  /** The slot of each partition. Present only if fences depend on them. */
  readonly slots?: readonly number[] | undefined
}

/** Precedes the records of a partition. */
export interface PartitionLine {
  readonly stream: string
  readonly stream_id: number
  readonly partition: number
  readonly start: number
  readonly end: number
  /** The timestamp of the last record, even if it has been deleted. */
  readonly last_ms: number
  /** The offsets have gaps. */
  readonly compacted?: true
  /** All gaps are records of Kafka transactions that were aborted or open. */
  readonly aborted?: true
}

/** A record without an offset is appended to the stream. */
export interface RecordLine {
  readonly stream: string
  readonly partition?: number
  readonly offset?: number
  readonly timestamp?: string
  readonly value: JsonBytes
  readonly key?: JsonBytes
  /** An object by name, or a list of [name, value] if an object would change the order. */
  readonly headers?: object
  readonly type?: number
  /** The next three fields exist since format 4. */
  readonly producer_timestamp_ms?: number
  readonly null_value?: boolean
  readonly null_headers?: readonly number[]
}

/** Each offset is that of the next record to read. */
export interface GroupLine {
  readonly group: JsonBytes
  readonly offsets: readonly {
    readonly stream: string
    readonly partition: number
    readonly offset: number
    /** The text that a Kafka client committed with the offset. */
    readonly metadata?: string | undefined
    /** The leader epoch that a Kafka client committed with it. */
    readonly leader_epoch?: number | undefined
  }[]
}

/** Every shard has every fence. Fences are restored last, so that restored objects do not trigger events. */
export interface FenceLine {
  readonly fence: string
  readonly namespace: JsonBytes
  readonly events: string
  /** The area, as the arguments of GEO.WITHIN. */
  readonly area: readonly string[]
  readonly detect: readonly string[]
}

const isBytes = (each: unknown) => bytesOfJson(each) !== null
const isPair = (each: unknown) => Array.isArray(each) && each.length === 2 && each.every(isBytes)
const isField = (each: unknown) =>
  isPair(each) || (Array.isArray(each) && each.length === 3 && isPair(each.slice(0, 2)) && isCount(each[2]))
const isName = (each: unknown) => typeof each === 'string'
const areNames = (each: unknown) => Array.isArray(each) && each.every(isName)

/** How a field is checked, and what an error says is expected. */
type Form = readonly [check: (each: unknown) => boolean, expected: string]
type Forms = Readonly<Record<string, Form>>

const optional = ([check, expected]: Form): Form => [each => each === undefined || check(each), expected]
const name: Form = [isName, 'a string']
const names: Form = [areNames, 'a list of strings']
const count: Form = [isCount, 'a non-negative integer']
const bytes: Form = [isBytes, 'a string or {"base64": "…"}']
const degrees: Form = [Number.isFinite, 'a number']
const flag = optional([each => each === true, 'true'])
const listOf = (isElement: (each: unknown) => boolean, description: string): Form => [
  each => Array.isArray(each) && each.length > 0 && each.every(isElement),
  `a non-empty list of ${description}`,
]
/** For the fields that `recordOf` and `applyTtl` check. */
const checkedElsewhere: Form = [() => true, '']
const expiry = { expires_at_ms: optional(count), ttl: checkedElsewhere }
const record = { stream: name, ...Object.fromEntries(recordFields.map(each => [each, checkedElsewhere])) }
const keyWith = (value: Form, more = flag): Forms => ({ key: bytes, type: name, value, more, ...expiry })

function isOffset(each: unknown): boolean {
  const {
    stream,
    partition,
    offset,
    metadata = '',
    leader_epoch: epoch = 0,
    ...others
  } = (each ?? {}) as Record<string, unknown>
  if (Object.keys(others).length > 0) return false
  const isEpoch = isCount(epoch) && (epoch as number) < 2 ** 31
  return isName(stream) && isCount(partition) && isCount(offset) && typeof metadata === 'string' && isEpoch
}

function isStreamItem(each: unknown): boolean {
  if (!Array.isArray(each) || !each.every(isBytes)) return false
  try {
    parseItem(each.map(part => bytesOfJson(part)!))
    return true
  } catch (error) {
    if (error instanceof Malformed) return false
    throw error
  }
}

const keyForms: ReadonlyMap<unknown, Forms> = new Map([
  ['string', keyWith(bytes, [each => each === undefined, 'no such field for a string'])],
  ['hash', keyWith(listOf(isField, '["field", "value"] pairs'))],
  ['list', keyWith(listOf(isBytes, 'strings'))],
  ['set', keyWith(listOf(isBytes, 'strings'))],
  ['zset', keyWith(listOf(isPair, '["member", "score"] pairs of strings'))],
  ['stream', keyWith(listOf(isStreamItem, 'items such as ["entry", "1-0", "field", "value"]'))],
])

const forms = {
  stream: {
    stream: name,
    partitions: count,
    compact_after_ms: optional(count),
    partitioner: optional([isPartitioner, partitioners.join(' or ')]),
    kafka_configs: optional([isTopicConfigs, 'an object of strings']),
    slots: optional([isSlots, 'a slot from 0 to 16383 for each partition']),
  },
  partition: {
    stream: name,
    stream_id: count,
    partition: count,
    start: count,
    end: count,
    last_ms: count,
    compacted: flag,
    aborted: flag,
  },
  copiedRecord: {
    ...record,
    partition: count,
    offset: count,
    timestamp: [each => typeof each === 'string' && !Number.isNaN(Date.parse(each)), 'an ISO 8601 time'],
  },
  appendedRecord: { ...record, partition: optional(count) },
  fence: { fence: name, namespace: bytes, events: name, area: names, detect: names },
  group: {
    group: bytes,
    offsets: [each => Array.isArray(each) && each.every(isOffset), 'a list of {stream, partition, offset}'],
  },
  place: { namespace: bytes, place: bytes, latitude: degrees, longitude: degrees, ...expiry },
  unknownType: { type: [() => false, `one of ${[...keyForms.keys()].join(', ')}`] },
} as const satisfies Readonly<Record<string, Forms>>

function formsOf(line: Record<string, unknown>): Forms | null {
  if ('stream' in line) {
    if ('partitions' in line) return forms.stream
    if ('start' in line) return forms.partition
    return 'offset' in line ? forms.copiedRecord : forms.appendedRecord
  }
  if ('fence' in line) return forms.fence
  if ('group' in line) return forms.group
  if ('place' in line) return forms.place
  if (!('key' in line)) return null
  line.type ??= 'string'
  return keyForms.get(line.type) ?? forms.unknownType
}

/** Throws INVALID_ARGUMENT with the line's number. */
export function lineOf(text: string, number: number, numbering: Numbering = 'line'): BackupLine {
  const reject = (accepted: string, detail = ''): never => {
    throw invalid(`${numbering} ${number}${detail}`, accepted)
  }
  let line: Record<string, unknown>
  try {
    line = JSON.parse(text) as typeof line
  } catch (error) {
    return reject(
      numbering === 'line' ? 'one JSON object per line' : 'a JSON object',
      ` (${(error as Error).message})`,
    )
  }
  if (typeof line !== 'object' || line === null || Array.isArray(line))
    return reject('one JSON object per line')
  const database = takeDatabase(line, reject)
  const fields = formsOf(line) ?? reject('an object with the field key, stream, place, fence or group')
  const hasElements = !('stream' in line) && line.type !== 'string'
  if (!keepJsonText(line, text, hasElements ? ['key'] : ['key', 'value'])) reject('less deeply nested JSON')
  for (const field in fields)
    if (!fields[field]![0](line[field])) reject(fields[field]![1], `, field "${field}"`)
  for (const field in line)
    if (!Object.hasOwn(fields, field))
      reject(`only ${Object.keys(fields).join(', ')}`, `, unknown field ${quotedField(field)}`)
  if ('ttl' in line && !applyTtl(line))
    reject(
      'a positive number of seconds, or -1 for no expiry, and no expires_at_ms beside it',
      ', field "ttl"',
    )
  if (database !== 0) line.database = database
  return line as unknown as BackupLine
}

/** Turns the line of a key in another database into an ordinary one, and returns the database. Returns 0 for any other line. */
function takeDatabase(
  line: Record<string, unknown>,
  reject: (accepted: string, detail: string) => never,
): number {
  if (!('database_key' in line) || ['key', 'stream', 'place', 'fence', 'group'].some(field => field in line))
    return 0
  const { database, database_key: key } = line
  if (typeof database !== 'number' || database === 0 || !isDatabase(database))
    reject(`an integer from 1 to ${databaseCount - 1}`, ', field "database"')
  if (!isBytes(key)) reject(bytes[1], ', field "database_key"')
  delete line.database
  delete line.database_key
  line.key = key
  return database
}

/** Converts `ttl`, in seconds from now, to `expires_at_ms`. Returns false if it is invalid. */
function applyTtl(line: Record<string, unknown>): boolean {
  const seconds = typeof line.ttl === 'string' ? Number(line.ttl) : line.ttl
  // Redis's TTL command reports -1 for a key that does not expire.
  if (seconds === null || seconds === -1) return true
  if (typeof seconds !== 'number' || !(seconds > 0) || line.expires_at_ms !== undefined) return false
  line.expires_at_ms = Date.now() + Math.ceil(seconds * 1_000)
  return isCount(line.expires_at_ms)
}
