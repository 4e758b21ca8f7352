import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import {
  cellsAround,
  distanceWithin,
  type Position,
  positionOf,
  type Shape,
  scoresOf,
  world,
} from '../../geometry/cells.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Excerpt, ListItem, Reply } from '../command.ts'
import { itemwise } from '../redis/itemwise.ts'
import type { RedisValue } from '../redis/value.ts'
import { rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { parseIndex } from '../shared/lists.ts'
import { fromDouble, longDoubleText } from '../shared/long-double.ts'
import { listOf } from '../shared/replies.ts'
import { parseScore, readScore, scoreText } from '../shared/score.ts'

/** A search for members near a location. GEOSEARCH and the GEORADIUS commands express it in different syntax. */
export interface GeoSearch {
  readonly center: Position | { readonly member: Bytes }
  readonly shape: Shape
  readonly unitMeters: number
  readonly order: 'nearest' | 'farthest' | null
  /** 0 means no limit. */
  readonly count: number
  /** True if any `count` matches are enough, not necessarily the nearest. */
  readonly isAny: boolean
  readonly shows: { readonly distance: boolean; readonly hash: boolean; readonly position: boolean }
  readonly destination: Bytes | undefined
  readonly storesDistance: boolean
  /** The positions of STORE, STOREDIST and their keys among the arguments. */
  readonly storeArguments: readonly number[]
}

export interface FoundMember {
  readonly member: Bytes
  readonly score: number
  readonly position: Position
  /** In the unit of the search. */
  readonly distance: number
}

const units: Readonly<Record<string, number>> = { M: 1, KM: 1000, FT: 0.3048, MI: 1609.34 }

/** Returns the length of the unit in meters. Throws SYNTAX. */
export function readUnit(text: Bytes): number {
  const name = toLatin1(text).toUpperCase()
  return Object.hasOwn(units, name)
    ? units[name]!
    : rejectOptions('unsupported unit provided. please use M, KM, FT, MI')
}

/** Throws NOT_FLOAT, SYNTAX. */
export function readPosition(longitudeText: Bytes, latitudeText: Bytes): Position {
  const [longitude, latitude] = [readScore(longitudeText), readScore(latitudeText)]
  const isInRange =
    longitude >= world.west && longitude <= world.east && latitude >= world.south && latitude <= world.north
  if (!isInRange)
    rejectOptions(`invalid longitude,latitude pair ${longitude.toFixed(6)},${latitude.toFixed(6)}`)
  return { longitude, latitude }
}

function readLength(text: Bytes, description: string, negative: string): number {
  const length = parseScore(text) ?? rejectOptions(`need numeric ${description}`)
  return length < 0 ? rejectOptions(negative) : length
}

export interface SearchForm {
  readonly command: string
  /** GEOSEARCH gives the center and shape as options. The older commands start with them. */
  readonly starts: 'options' | 'position' | 'member'
  /** Whether the command takes STORE or STOREDIST with a key, STOREDIST as a flag, or neither. */
  readonly stores: 'key' | 'flag' | 'none'
}

/** `args` are the arguments after the keys. Throws SYNTAX, NOT_FLOAT, NOT_INTEGER. */
export function parseSearch(args: readonly Bytes[], { command, starts, stores }: SearchForm): GeoSearch {
  let center: GeoSearch['center'] | null = null
  let shape: Shape | null = null
  let unitMeters = 1
  let order: GeoSearch['order'] = null
  let count = 0
  let destination: Bytes | undefined
  const given = new Set<string>()
  const storeArguments: number[] = []
  let at = 0
  const circle = () => {
    const radius = readLength(args[at++]!, 'radius', 'radius cannot be negative')
    unitMeters = readUnit(args[at++]!)
    shape = { kind: 'circle', radius: radius * unitMeters }
  }
  if (starts === 'position') center = readPosition(args[at++]!, args[at++]!)
  if (starts === 'member') center = { member: args[at++]! }
  if (starts !== 'options') circle()
  const hasMore = (words: number) => at + words <= args.length
  while (at < args.length) {
    const option = toLatin1(args[at++]!).toUpperCase()
    const isFree = starts === 'options'
    if (['WITHDIST', 'WITHHASH', 'WITHCOORD', 'ANY'].includes(option)) given.add(option)
    else if (option === 'ASC') order = 'nearest'
    else if (option === 'DESC') order = 'farthest'
    else if (option === 'COUNT' && hasMore(1)) {
      count = parseIndex(args[at++]!)
      if (count <= 0) rejectOptions('COUNT must be > 0')
    } else if ((option === 'STORE' || option === 'STOREDIST') && stores === 'key' && hasMore(1)) {
      storeArguments.push(at - 1, at)
      destination = args[at++]!
      if (option === 'STOREDIST') given.add(option)
      else given.delete('STOREDIST')
    } else if (option === 'STOREDIST' && stores === 'flag') {
      storeArguments.push(at - 1)
      given.add(option)
    } else if (option === 'FROMMEMBER' && isFree && center === null && hasMore(1))
      center = { member: args[at++]! }
    else if (option === 'FROMLONLAT' && isFree && center === null && hasMore(2))
      center = readPosition(args[at++]!, args[at++]!)
    else if (option === 'BYRADIUS' && isFree && shape === null && hasMore(2)) circle()
    else if (option === 'BYBOX' && isFree && shape === null && hasMore(3)) {
      const sides = ['width', 'height'].map(side =>
        readLength(args[at++]!, side, 'height or width cannot be negative'),
      )
      unitMeters = readUnit(args[at++]!)
      shape = { kind: 'box', width: sides[0]! * unitMeters, height: sides[1]! * unitMeters }
    } else rejectSyntax(`unexpected argument ${option.slice(0, 32)}`)
  }
  const shows = {
    distance: given.has('WITHDIST'),
    hash: given.has('WITHHASH'),
    position: given.has('WITHCOORD'),
  }
  if ((destination !== undefined || stores === 'flag') && (shows.distance || shows.hash || shows.position)) {
    const storing = stores === 'flag' ? 'GEOSEARCHSTORE' : 'STORE option in GEORADIUS'
    rejectOptions(`${storing} is not compatible with WITHDIST, WITHHASH and WITHCOORD options`)
  }
  const name = command.toLowerCase()
  if (center === null) rejectOptions(`exactly one of FROMMEMBER or FROMLONLAT can be specified for ${name}`)
  if (shape === null) rejectOptions(`exactly one of BYRADIUS and BYBOX can be specified for ${name}`)
  const isAny = given.has('ANY')
  if (isAny && count === 0) rejectOptions('the ANY argument requires COUNT argument')
  // COUNT without ANY returns the nearest members.
  if (count > 0 && order === null && !isAny) order = 'nearest'
  return {
    center,
    shape,
    unitMeters,
    order,
    count,
    isAny,
    shows,
    destination,
    storesDistance: given.has('STOREDIST'),
    storeArguments,
  }
}

/** `reader` is the command that only finds the members, and `args` are those of the search. */
export function excerptOf(
  reader: string,
  key: Bytes,
  args: readonly Bytes[],
  { center, storeArguments }: GeoSearch,
): Excerpt {
  const search = { command: reader, args: [key, ...args.filter((_, at) => !storeArguments.includes(at))] }
  return 'member' in center ? { kind: 'search', search, center: center.member } : { kind: 'search', search }
}

export const hasEdges = ({ level }: Keyspace) => level >= featureLevels.geoEdges

/** Throws WRONG_TYPE, and SYNTAX if the member at the center is missing. */
export function findMembers(keyspace: Keyspace, key: Bytes, search: GeoSearch): FoundMember[] {
  const { sortedSets } = keyspace
  const { shape, unitMeters, order, count, isAny } = search
  if (sortedSets.count(key) === 0) return []
  const center = centerOf(keyspace, key, search)
  const found: FoundMember[] = []
  for (const cell of cellsAround(shape, center, hasEdges(keyspace))) {
    const [from, to] = scoresOf(cell)
    const ranks = sortedSets.countBefore(key, { score: from, member: '' }, { score: to, member: '' })
    for (const { score, member } of sortedSets.slice(key, ranks[0]!, ranks[1]!)) {
      if (isAny && found.length >= count) break
      const position = positionOf(score, hasEdges(keyspace))
      const meters = distanceWithin(shape, center, position)
      if (meters !== null)
        found.push({ member: fromLatin1(member), score, position, distance: meters / unitMeters })
    }
  }
  if (order !== null)
    found.sort((a, b) => (order === 'nearest' ? a.distance - b.distance : b.distance - a.distance))
  return count > 0 ? found.slice(0, count) : found
}

function centerOf(keyspace: Keyspace, key: Bytes, { center }: GeoSearch): Position {
  if (!('member' in center)) return center
  const score = keyspace.sortedSets.score(key, center.member)
  return score === undefined
    ? rejectOptions('could not decode requested zset member')
    : positionOf(score, hasEdges(keyspace))
}

/** Replaces the destination with the members found, scored by cell or by distance, and returns their number. */
export function storeMembers(
  keyspace: Keyspace,
  destination: Bytes,
  matches: readonly FoundMember[],
  { storesDistance }: GeoSearch,
): number {
  const entries = matches.map(({ member, score, distance }) => ({
    member: toLatin1(member),
    score: storesDistance ? distance : score,
  }))
  return keyspace.sortedSets.replace(destination, entries)
}

// --- Replies ----------------------------------------------------------------------------------------------------------

export const degreesText = (degrees: number) => longDoubleText(fromDouble(degrees))

/** Each item's key is a member. Its value holds the fields of WITHDIST, WITHHASH and WITHCOORD, separated by spaces. */
export function membersReply(matches: readonly FoundMember[], { shows }: GeoSearch, level: number): Reply {
  const itemOf = ({ member, score, position, distance }: FoundMember): ListItem => {
    const shown = [
      ...(shows.distance ? [distance.toFixed(4)] : []),
      ...(shows.hash ? [scoreText(Math.trunc(score), level)] : []),
      ...(shows.position ? [degreesText(position.longitude), degreesText(position.latitude)] : []),
    ]
    return shown.length === 0 ? { key: member } : { key: member, value: fromLatin1(shown.join(' ')) }
  }
  return listOf(matches, itemOf, 'ask for fewer with COUNT')
}

/** Converts the reply to Redis's form, which is an array of arrays if it has more than the members. */
export function resultsValue(reply: Reply, { shows }: GeoSearch): RedisValue | null {
  if (reply.kind !== 'list' || !(shows.distance || shows.hash || shows.position)) return null
  const resultOf = ({ key, value }: ListItem): RedisValue => {
    const words = toLatin1(value!).split(' ')
    return {
      kind: 'array',
      items: [
        { kind: 'bulk', value: key! },
        ...(shows.distance ? [{ kind: 'bulk', value: fromLatin1(words.shift()!) } as const] : []),
        ...(shows.hash ? [{ kind: 'integer', value: integerOf(words.shift()!) } as const] : []),
        ...(shows.position ? [positionValue(words)] : []),
      ],
    }
  }
  return itemwise(reply, ({ items }) => ({ kind: 'array', items: items.map(resultOf) }))
}

/** The hash of a position on the eastern edge exceeds 2^53. */
const integerOf = (text: string) => (Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text))

export function positionValue(words: readonly string[]): RedisValue {
  return { kind: 'array', items: words.map(word => ({ kind: 'double', value: fromLatin1(word) })) }
}
