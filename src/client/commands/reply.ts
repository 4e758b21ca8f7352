/** Converts replies to JavaScript values. Each method has one kind of reply, and therefore one result type. */
import type { ResultKind } from '../../base/api/command-facts.ts'
import { convertNested } from '../../base/api/nested.ts'
import type { CommandResponse, KeyValue, Nested } from '../../base/gen/clusterpb/cluster.ts'
import { CallError } from '../core/call-error.ts'
import { type StreamReplyTypes, streamReaders } from '../redis-streams/replies.ts'

/** Converts bytes to the caller's data type. */
export type Decode<Data> = (bytes: Buffer) => Data

export const decodeText: Decode<string> = bytes => bytes.toString('utf8')
/** Copies the bytes, because they are a view of a larger network buffer that a retained value would keep alive. */
export const decodeBytes: Decode<Buffer> = bytes => Buffer.from(bytes)

export interface ScoredMember<Data> {
  readonly member: Data
  readonly score: number
}

export interface Versioned<Data> {
  readonly value: Data
  /** The revision of the key's last change. */
  readonly revision: number
}

export interface Coordinates {
  readonly longitude: number
  readonly latitude: number
}

export interface GeoMember<Data> extends Coordinates {
  readonly member: Data
  /** The distance from the center, in the unit of the search. */
  readonly distance: number
  /** The member's score in the sorted set. */
  readonly hash: number
}

/** Byte offsets; both ends are included. */
type ByteRange = readonly [start: number, end: number]

export interface CommonSubsequence {
  /** Where each part is in the first and in the second value, last part first. */
  readonly matches: { readonly first: ByteRange; readonly second: ByteRange; readonly length: number }[]
  readonly length: number
}

/** The type of each kind of result. null stands for a key, field, element or member that does not exist. */
export interface ReplyTypes<Data> extends StreamReplyTypes<Data> {
  value: Data | null
  data: Data
  text: string
  maybeText: string | null
  integer: number
  maybeInteger: number | null
  float: number
  maybeFloat: number | null
  boolean: boolean
  done: undefined
  list: Data[]
  values: (Data | null)[]
  maybeList: Data[] | null
  integers: number[]
  maybeIntegers: (number | null)[]
  maybeFloats: (number | null)[]
  booleans: boolean[]
  record: Record<string, Data>
  entries: [field: Data, value: Data][]
  scored: ScoredMember<Data>[]
  maybeScored: ScoredMember<Data> | null
  maybeRanked: { rank: number; score: number } | null
  popped: { key: Data; elements: Data[] } | null
  poppedScored: { key: Data; members: ScoredMember<Data>[] } | null
  versioned: Versioned<Data> | null
  positions: (Coordinates | null)[]
  locations: GeoMember<Data>[]
  matches: CommonSubsequence
  script: NestedValue<Data>
}

interface ResultResponse<Kind extends ResultKind> {
  readonly name: string
  readonly access: 'read' | 'write'
  readonly reply: Kind
}

/** Throws CallError if the reply is not of the expected kind. */
export function readReply<Data, Kind extends ResultKind>(
  { name, access, reply }: ResultResponse<Kind>,
  response: CommandResponse,
  decode: Decode<Data>,
): ReplyTypes<Data>[Kind] {
  return readers[reply](new Reader(name, access, response, decode)) as ReplyTypes<Data>[Kind]
}

class Reader<Data> {
  private readonly command: string
  private readonly access: 'read' | 'write'
  private readonly response: CommandResponse
  readonly decode: Decode<Data>

  constructor(command: string, access: 'read' | 'write', response: CommandResponse, decode: Decode<Data>) {
    this.command = command
    this.access = access
    this.response = response
    this.decode = decode
  }

  get isNil(): boolean {
    return this.response.response === undefined
  }

  bytes(): Buffer | null {
    const { response } = this.response
    if (response === undefined) return null
    return response.$case === 'value' ? response.value : this.unexpected(response.$case)
  }

  value(): Data | null {
    const bytes = this.bytes()
    return bytes === null ? null : this.decode(bytes)
  }

  /** A script's reply is nil, a value, a count or nested. */
  any(): NestedValue<Data> {
    return readValue(this.response, this.decode) as NestedValue<Data>
  }

  integer(): number {
    const { response, affected } = this.response
    const count =
      response?.$case === 'count'
        ? response.value
        : response?.$case === 'success'
          ? (affected ?? (response.value ? 1n : 0n))
          : this.unexpected(response?.$case)
    return this.exact(count)
  }

  /** Throws RangeError instead of rounding. */
  exact(count: bigint): number {
    const number = Number(count)
    if (!Number.isSafeInteger(number)) {
      throw new RangeError(
        `${this.command} returned ${count}, which a number cannot hold exactly; use run('${this.command}', …) to get the exact value`,
      )
    }
    return number
  }

  success(): boolean {
    const { response } = this.response
    return response?.$case === 'success' ? response.value : this.integer() > 0
  }

  items(): KeyValue[] {
    const { response } = this.response
    return response?.$case === 'list' ? response.value.list : this.unexpected(response?.$case)
  }

  /** A nil reply has no items. */
  nestedItems(): Nested[] {
    const { response } = this.response
    if (response === undefined) return []
    return response.$case === 'nested' ? response.value.items : this.unexpected(response.$case)
  }

  itemKey({ key, keyBytes }: KeyValue): Data {
    return this.decode(keyBytes.length > 0 || key === undefined ? keyBytes : Buffer.from(key, 'utf8'))
  }

  itemName({ key, keyBytes }: KeyValue): string {
    return keyBytes.length > 0 || key === undefined ? keyBytes.toString('utf8') : key
  }

  itemValue({ value }: KeyValue): Data | null {
    return value === undefined ? null : this.decode(value)
  }

  /** Returns the item's value, or its key if it has no value. */
  item(item: KeyValue): Data {
    return this.itemValue(item) ?? this.itemKey(item)
  }

  itemInteger({ value }: KeyValue): number {
    return this.exact(BigInt(String(value)))
  }

  scored(item: KeyValue): ScoredMember<Data> {
    return { member: this.itemKey(item), score: parseScore(String(item.value)) }
  }

  private unexpected(found = 'nothing'): never {
    const command = this.command
    const outcome = this.access === 'write' ? 'applied' : 'refused'
    // A session stores only short replies for retries. For a long one, it records only that the write was applied.
    if (found === 'success') {
      const message = `${command}: the write was applied, but its reply was lost and was too long to be stored for a retry`
      throw new CallError({ code: 'REPLY_LOST', message, outcome, command })
    }
    const message = `${command}: unexpected kind of reply: ${found}`
    throw new CallError({ code: 'UNEXPECTED_REPLY', message, outcome, command })
  }
}

function parseScore(text: string): number {
  if (text === 'inf' || text === '+inf') return Number.POSITIVE_INFINITY
  return text === '-inf' ? Number.NEGATIVE_INFINITY : Number(text)
}

/** Some replies pack several numbers into one value, such as `4-7 5-8`. */
const numbersIn = (text: unknown, separator: string | RegExp = ' ') =>
  String(text).split(separator).map(Number)

const readers: { [Kind in ResultKind]: <Data>(reply: Reader<Data>) => ReplyTypes<Data>[Kind] } = {
  ...streamReaders,
  value: reply => reply.value(),
  data: reply => reply.value()!,
  text: reply => reply.bytes()?.toString('utf8') ?? '',
  maybeText: reply => reply.bytes()?.toString('utf8') ?? null,
  integer: reply => reply.integer(),
  maybeInteger: reply => (reply.isNil ? null : reply.integer()),
  float: reply => parseScore(String(reply.bytes())),
  maybeFloat: reply => (reply.isNil ? null : parseScore(String(reply.bytes()))),
  boolean: reply => reply.success(),
  done: () => undefined,
  list: reply => reply.items().map(item => reply.item(item)),
  values: reply => reply.items().map(item => reply.itemValue(item)),
  maybeList: reply => (reply.isNil ? null : reply.items().map(item => reply.item(item))),
  integers: reply => reply.items().map(item => reply.itemInteger(item)),
  maybeIntegers: reply =>
    reply.items().map(item => (item.value === undefined ? null : reply.itemInteger(item))),
  maybeFloats: reply =>
    reply.items().map(({ value }) => (value === undefined ? null : parseScore(String(value)))),
  booleans: reply => reply.items().map(item => reply.itemInteger(item) > 0),
  // Assignment would mishandle a field named __proto__.
  record: reply =>
    Object.fromEntries(reply.items().map(item => [reply.itemName(item), reply.itemValue(item)!])),
  entries: reply => reply.items().map(item => [reply.itemKey(item), reply.itemValue(item)!]),
  scored: reply => reply.items().map(item => reply.scored(item)),
  maybeScored: reply => readers.scored(reply)[0] ?? null,
  maybeRanked(reply) {
    const [rank, score] = reply.nestedItems()
    return rank === undefined
      ? null
      : { rank: reply.exact(rank.integer), score: parseScore(String(score!.text)) }
  },
  popped(reply) {
    if (reply.isNil) return null
    const [first, ...rest] = reply.items()
    return { key: reply.itemKey(first!), elements: rest.map(item => reply.item(item)) }
  },
  poppedScored(reply) {
    if (reply.isNil) return null
    const [first, ...rest] = reply.items()
    return { key: reply.itemKey(first!), members: rest.map(item => reply.scored(item)) }
  },
  versioned(reply) {
    if (reply.isNil) return null
    const [value, revision] = reply.items()
    return { value: reply.item(value!), revision: reply.itemInteger(revision!) }
  },
  positions: reply =>
    reply.items().map(({ value }) => {
      if (value === undefined) return null
      const [longitude, latitude] = numbersIn(value) as [number, number]
      return { longitude, latitude }
    }),
  locations: reply =>
    reply.items().map(item => {
      const [distance, hash, longitude, latitude] = numbersIn(item.value) as [number, number, number, number]
      return { member: reply.itemKey(item), distance, hash, longitude, latitude }
    }),
  script: reply => reply.any(),
  matches(reply) {
    const items = reply.items()
    const matches = items.slice(0, -1).map(item => {
      const [a, b, c, d] = numbersIn(reply.itemName(item), /[- ]/) as [number, number, number, number]
      return { first: [a, b] as const, second: [c, d] as const, length: reply.itemInteger(item) }
    })
    return { matches, length: reply.itemInteger(items.at(-1)!) }
  },
}

// --- Without a type -------------------------------------------------------------------------------------------------

/** The result of `run`, whose type depends on the command. */
export type Value<Data> =
  | null
  | boolean
  | number
  | bigint
  | Data
  | (Data | null | [field: Data, value: Data | null])[]
  | Page<Data>
  | NestedValue<Data>

/** A reply with several levels, such as that of XRANGE. A map is an array of [name, value] pairs. */
export type NestedValue<Data> =
  | null
  | number
  | bigint
  | Data
  | { readonly error: string }
  | NestedValue<Data>[]

export function readNested<Data>(nested: Nested, decode: Decode<Data>): NestedValue<Data> {
  return convertNested<NestedValue<Data>>(nested, {
    nil: null,
    bytes: decode,
    status: decode,
    error: text => ({ error: decodeText(text) }),
    integer: value => (Number.isSafeInteger(Number(value)) ? Number(value) : value),
    array: items => items,
    pairs: pairs => pairs,
  })
}

/** A page of a scan. Pass `cursor` to the next call; it is 0 at the end. */
export interface Page<Data> {
  readonly cursor: string
  readonly items: (Data | null | [field: Data, value: Data | null])[]
}

export function readValue<Data>(message: CommandResponse, decode: Decode<Data>): Value<Data> {
  const { response, affected, cursor } = message
  const reply = new Reader('', 'read', message, decode)
  switch (response?.$case) {
    case undefined:
      return null
    case 'value':
      return decode(response.value)
    case 'success':
      return affected === undefined ? response.value : Number(affected)
    case 'count':
      return Number.isSafeInteger(Number(response.value)) ? Number(response.value) : response.value
    case 'list': {
      const items = response.value.list.map((item): Data | null | [Data, Data | null] => {
        const isNamed = item.key !== undefined || item.keyBytes.length > 0
        if (!isNamed) return reply.itemValue(item)
        return item.value === undefined ? reply.itemKey(item) : [reply.itemKey(item), reply.itemValue(item)]
      })
      return cursor === undefined ? items : { cursor: cursor.toString('latin1'), items }
    }
    case 'nested':
      return readNested(response.value, decode)
    case 'map':
      return null
  }
}
