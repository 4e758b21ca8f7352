import { bytesOfJson, type JsonBytes } from '../../api/json/bytes.ts'
import { RoundhouseError } from '../../errors.ts'

/**
 * What a backup consists of, a JSON object a line; the same lines are what `export` prints and `import` reads. Bytes are a text
 * or `{"base64": "…"}`. A record's line is that of `consume -o json`, with the stream's name.
 */
export type Line = KeyLine | PlaceLine | StreamLine | PartitionLine | RecordLine | GroupLine | FenceLine

export type Element = JsonBytes | readonly [JsonBytes, JsonBytes] | readonly [JsonBytes, JsonBytes, number]

export interface KeyLine {
  readonly key: JsonBytes
  readonly type: 'string' | 'hash' | 'list' | 'set' | 'zset'
  /**
   * Of a string its bytes, of a list or set the elements, of a sorted set [member, score], of a hash [field, value], or with the
   * field's own expiry [field, value, ms since 1970].
   */
  readonly value: JsonBytes | readonly Element[]
  /** Ms since 1970; absent: never. */
  readonly expires_at_ms?: number
  /** The next line has more elements of this key. */
  readonly more?: true
}

export interface PlaceLine {
  readonly namespace: JsonBytes
  readonly place: JsonBytes
  readonly latitude: number
  readonly longitude: number
  readonly expires_at_ms?: number
}

/** In an export, before anything of the stream; a backup has these facts in its manifest. */
export interface StreamLine {
  readonly stream: string
  readonly partitions: number
  /** Of the records of a key the last stays, and others go when they are so old; absent: all stay. */
  readonly compact_after_ms?: number
}

/** Before the records of a partition. */
export interface PartitionLine {
  readonly stream: string
  readonly stream_id: number
  readonly partition: number
  readonly start: number
  readonly end: number
  /** Of its last record, there or not any more. */
  readonly last_ms: number
  /** There are gaps between its records. */
  readonly compacted?: true
}

/** Without an offset: it is appended wherever the stream ends. */
export interface RecordLine {
  readonly stream: string
  readonly partition?: number
  readonly offset?: number
  readonly timestamp?: string
  readonly value: JsonBytes
  readonly key?: JsonBytes
  /** By name, or a list of [name, value] where an object would change their order. */
  readonly headers?: object
  readonly type?: number
}

/** Offsets are those of the records to be read next. */
export interface GroupLine {
  readonly group: JsonBytes
  readonly offsets: readonly {
    readonly stream: string
    readonly partition: number
    readonly offset: number
  }[]
}

/** Each shard has all of them. Written back when all else is: what is restored did not happen there. */
export interface FenceLine {
  readonly fence: string
  readonly namespace: JsonBytes
  readonly events: string
  /** The words of GEO.WITHIN. */
  readonly area: readonly string[]
  readonly detect: readonly string[]
}

const types = ['string', 'hash', 'list', 'set', 'zset'] as const
const isCount = (each: unknown) => Number.isSafeInteger(each) && (each as number) >= 0
const isBytes = (each: unknown) => bytesOfJson(each) !== null
const isPair = (each: unknown) => Array.isArray(each) && each.length === 2 && each.every(isBytes)
const isField = (each: unknown) =>
  isPair(each) || (Array.isArray(each) && each.length === 3 && isPair(each.slice(0, 2)) && isCount(each[2]))
const isAbsentOr = (check: (each: unknown) => boolean) => (each: unknown) => each === undefined || check(each)

/** Throws INVALID_ARGUMENT, with the line's number. What a record holds beside its place is read by `recordOf`. */
export function lineOf(text: string, number: number): Line {
  const refuse = (accepted: string): never => {
    throw new RoundhouseError('INVALID_ARGUMENT', { what: `line ${number}`, accepted })
  }
  let line: Record<string, unknown>
  try {
    line = JSON.parse(text) as typeof line
  } catch {
    return refuse('a JSON object')
  }
  if (typeof line !== 'object' || line === null || Array.isArray(line)) return refuse('a JSON object')
  const expect = (checks: Readonly<Record<string, (each: unknown) => boolean>>, what: string) => {
    const wrong = Object.keys(checks).filter(name => !checks[name]!(line[name]))
    if (wrong.length > 0)
      refuse(`${what} with another ${wrong.join(', ')} (docs/reference/backup-format.md has the forms)`)
  }
  const isName = (each: unknown) => typeof each === 'string'
  if ('stream' in line) {
    if ('partitions' in line)
      expect({ stream: isName, partitions: isCount, compact_after_ms: isAbsentOr(isCount) }, 'a stream')
    else if ('start' in line) {
      const counts = {
        stream_id: isCount,
        partition: isCount,
        start: isCount,
        end: isCount,
        last_ms: isCount,
        compacted: isAbsentOr(each => each === true),
      }
      expect({ stream: isName, ...counts }, 'a partition')
    } else if ('offset' in line) {
      const isTime = (each: unknown) => isName(each) && !Number.isNaN(Date.parse(each as string))
      expect({ stream: isName, partition: isCount, offset: isCount, timestamp: isTime }, 'a record')
    } else expect({ stream: isName, partition: isAbsentOr(isCount) }, 'a record')
  } else if ('fence' in line) {
    const areNames = (each: unknown) => Array.isArray(each) && each.every(isName)
    expect({ fence: isName, namespace: isBytes, events: isName, area: areNames, detect: areNames }, 'a fence')
  } else if ('group' in line) {
    const isOffset = (each: unknown) => {
      const { stream, partition, offset } = (each ?? {}) as Record<string, unknown>
      return isName(stream) && isCount(partition) && isCount(offset)
    }
    expect({ group: isBytes, offsets: each => Array.isArray(each) && each.every(isOffset) }, 'a group')
  } else if ('place' in line) {
    const numbers = { latitude: Number.isFinite, longitude: Number.isFinite }
    expect({ namespace: isBytes, place: isBytes, ...numbers, expires_at_ms: isAbsentOr(isCount) }, 'a place')
  } else if ('key' in line) {
    line.type ??= 'string'
    const isElement = line.type === 'hash' ? isField : line.type === 'zset' ? isPair : isBytes
    const isValue = (each: unknown) =>
      line.type === 'string' ? isBytes(each) : Array.isArray(each) && each.length > 0 && each.every(isElement)
    const isType = (each: unknown) => types.includes(each as (typeof types)[number])
    const isMore = isAbsentOr(each => each === true && line.type !== 'string')
    expect(
      { key: isBytes, type: isType, value: isValue, expires_at_ms: isAbsentOr(isCount), more: isMore },
      'a key',
    )
  } else refuse('an object with key, place, fence, stream or group')
  return line as unknown as Line
}
