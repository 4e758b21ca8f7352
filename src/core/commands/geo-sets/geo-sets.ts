/** Redis's geospatial commands, which store positions as scores in a sorted set. */

import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { distanceOf, type Position, positionOf, scoreOf, world } from '../../geometry/cells.ts'
import { type ListItem, read, write } from '../command.ts'
import { itemwise } from '../redis/itemwise.ts'
import { writeOnly } from '../rights.ts'
import { rejectNotANumber, rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { count, nil } from '../shared/replies.ts'
import { radiusCommand } from './radius.ts'
import {
  degreesText,
  excerptOf,
  findMembers,
  hasEdges,
  membersReply,
  parseSearch,
  positionValue,
  readPosition,
  readUnit,
  resultsValue,
  storeMembers,
} from './search.ts'

const geoadd = write({
  name: 'GEOADD',
  summary:
    'Adds members with their positions to a sorted set and returns how many are new; CH also counts moved members',
  usage: 'key [NX | XX] [CH] longitude latitude member [longitude latitude member …]',
  returns: 'custom',
  rights: writeOnly,
  events: 'zadd',
  redis: { since: '3.2.0', group: 'geo', flags: 'denyoom', reply: 'integer' },
  check: args => void parseGeoadd(args),
  run(keyspace, args) {
    const { pairs, only, countsChanges } = parseGeoadd(args)
    const rule = { only, move: null, isIncrement: false }
    const added = keyspace.sortedSets.add(args[0]!, pairs, rule, rejectNotANumber)
    const isCounted = (outcome: string) => outcome === 'added' || (countsChanges && outcome === 'updated')
    return count(added.filter(({ outcome }) => isCounted(outcome)).length)
  },
})

/** Throws SYNTAX, NOT_FLOAT. */
function parseGeoadd([, ...args]: readonly Bytes[]) {
  const options = new Set<string>()
  let at = 0
  for (; at < args.length; at++) {
    const option = toLatin1(args[at]!).toUpperCase()
    if (!['NX', 'XX', 'CH'].includes(option)) break
    options.add(option)
  }
  const pointArgs = args.slice(at)
  if (pointArgs.length === 0 || pointArgs.length % 3 !== 0)
    rejectSyntax('each member needs a longitude and a latitude')
  if (options.has('NX') && options.has('XX')) rejectOptions('syntax error')
  const pairs: [score: number, member: Bytes][] = []
  for (let i = 0; i < pointArgs.length; i += 3)
    pairs.push([scoreOf(readPosition(pointArgs[i]!, pointArgs[i + 1]!)), pointArgs[i + 2]!])
  const only = options.has('NX') ? ('new' as const) : options.has('XX') ? ('present' as const) : null
  return { pairs, only, countsChanges: options.has('CH') }
}

const geodist = read({
  name: 'GEODIST',
  summary: 'Returns the distance between two members, in meters or the given unit',
  usage: 'key member1 member2 [M | KM | FT | MI]',
  returns: 'maybeFloat',
  redis: { since: '3.2.0', group: 'geo', reply: 'bulk' },
  check([, , , unit, ...more]) {
    if (more.length > 0) rejectSyntax('expected at most one unit')
    if (unit !== undefined) readUnit(unit)
  },
  run(keyspace, [key, first, second, unit]) {
    const { sortedSets } = keyspace
    const [a, b] = [sortedSets.score(key!, first!), sortedSets.score(key!, second!)]
    if (a === undefined || b === undefined) return nil
    const [from, to] = [positionOf(a, hasEdges(keyspace)), positionOf(b, hasEdges(keyspace))]
    const distance = distanceOf(from, to) / (unit === undefined ? 1 : readUnit(unit))
    return { kind: 'value', value: fromLatin1(distance.toFixed(4)) }
  },
})

const letters = '0123456789bcdefghjkmnpqrstuvwxyz'
/** Standard geohashes cover all latitudes up to the poles, unlike the scores. */
const wholeEarth = { ...world, south: -90, north: 90 }

const geohash = read({
  name: 'GEOHASH',
  summary: 'Returns the 11-character geohashes of members, with nil for a missing member',
  usage: 'key [member …]',
  returns: 'values',
  redis: { since: '3.2.0', group: 'geo', reply: 'array' },
  run(keyspace, [key, ...members]) {
    const { sortedSets } = keyspace
    sortedSets.count(key!)
    const items = members.map((member): ListItem => {
      const score = sortedSets.score(key!, member)
      return score === undefined ? {} : { value: fromLatin1(hashOf(positionOf(score, hasEdges(keyspace)))) }
    })
    return { kind: 'list', items }
  },
})

/** Each character encodes five bits. The 52 bits of a score do not fill the eleventh, so it is always 0. */
function hashOf(position: Position): string {
  const bits = scoreOf(position, wholeEarth)
  const word = Array.from({ length: 10 }, (_, i) => letters[Math.floor(bits / 2 ** (47 - 5 * i)) % 32])
  return `${word.join('')}0`
}

const geopos = read({
  name: 'GEOPOS',
  summary: 'Returns the longitude and latitude of members, with nil for a missing member',
  usage: 'key [member …]',
  returns: 'positions',
  redis: {
    since: '3.2.0',
    group: 'geo',
    reply: 'array',
    value(reply) {
      if (reply.kind !== 'list') return null
      const positionOf = ({ value }: ListItem) =>
        value === undefined ? ({ kind: 'null-array' } as const) : positionValue(toLatin1(value).split(' '))
      return itemwise(reply, ({ items }) => ({ kind: 'array', items: items.map(positionOf) }))
    },
  },
  run(keyspace, [key, ...members]) {
    const { sortedSets } = keyspace
    sortedSets.count(key!)
    const items = members.map((member): ListItem => {
      const score = sortedSets.score(key!, member)
      if (score === undefined) return {}
      const { longitude, latitude } = positionOf(score, hasEdges(keyspace))
      return { value: fromLatin1(`${degreesText(longitude)} ${degreesText(latitude)}`) }
    })
    return { kind: 'list', items }
  },
})

const geosearch = read({
  name: 'GEOSEARCH',
  summary: 'Returns the members within a circle or a box around a position or a member',
  usage:
    'key FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius M | KM | FT | MI | BYBOX width height M | KM | FT | MI [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]',
  returns: 'custom',
  arity: { min: 6, max: Number.POSITIVE_INFINITY },
  redis: {
    since: '6.2.0',
    group: 'geo',
    reply: 'array',
    value: (reply, args) => resultsValue(reply, parseGeosearch(args)),
  },
  work: 'unbounded',
  check: args => void parseGeosearch(args),
  run(keyspace, args) {
    const search = parseGeosearch(args)
    return membersReply(findMembers(keyspace, args[0]!, search), search, keyspace.level)
  },
})

const parseGeosearch = (args: readonly Bytes[]) =>
  parseSearch(args.slice(1), { command: 'GEOSEARCH', starts: 'options', stores: 'none' })

const geosearchstore = write({
  name: 'GEOSEARCHSTORE',
  summary: 'Stores the members that GEOSEARCH finds in another key and returns their number',
  usage:
    'destination source FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius M | KM | FT | MI | BYBOX width height M | KM | FT | MI [ASC | DESC] [COUNT count [ANY]] [STOREDIST]',
  returns: 'custom',
  arity: { min: 7, max: Number.POSITIVE_INFINITY },
  keys: 'pair',
  redis: { since: '6.2.0', group: 'geo', flags: 'denyoom', reply: 'integer' },
  work: 'unbounded',
  across: 'stored',
  excerpt: args => excerptOf(geosearch.name, args[1]!, args.slice(2), parseGeosearchstore(args)),
  check: args => void parseGeosearchstore(args),
  run(keyspace, args) {
    const search = parseGeosearchstore(args)
    return count(storeMembers(keyspace, args[0]!, findMembers(keyspace, args[1]!, search), search))
  },
})

const parseGeosearchstore = (args: readonly Bytes[]) =>
  parseSearch(args.slice(2), { command: 'GEOSEARCHSTORE', starts: 'options', stores: 'flag' })

const georadius = radiusCommand('GEORADIUS', 'position', '3.2.0')

const georadiusbymember = radiusCommand('GEORADIUSBYMEMBER', 'member', '3.2.0')

const georadiusRo = radiusCommand('GEORADIUS_RO', 'position', '3.2.10')

const georadiusbymemberRo = radiusCommand('GEORADIUSBYMEMBER_RO', 'member', '3.2.10')

export const geoSetCommands = [
  geoadd,
  geodist,
  geohash,
  geopos,
  geosearch,
  geosearchstore,
  georadius,
  georadiusbymember,
  georadiusRo,
  georadiusbymemberRo,
]
