import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, quote, toLatin1 } from '../../../base/lib/bytes.ts'
import { type Area, areaOfShape, type Shape } from '../../geometry/area.ts'
import type { Position } from '../../geometry/cells.ts'
import type { FoundObject } from '../../keyspace/geo/objects.ts'
import { limits } from '../../keyspace/limits.ts'
import type { ListItem } from '../command.ts'
import { scanEnd } from '../shared/cursor.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { parseSafeInteger } from '../shared/integer.ts'
import { parseScore } from '../shared/score.ts'
import { readAreaCursor } from './area-cursor.ts'

/** The geo commands share this parsing and formatting of positions, areas and replies. */

const cornersMax = 1_000
const objectsMax = 1_000_000

/** Throws INVALID_ARGUMENT, TOO_LARGE. */
export function checkNamespace({ length }: Bytes): void {
  if (length === 0) throw invalid('empty namespace', 'a name')
  if (length > limits.namespaceBytesMax)
    throw new RoundhouseError('TOO_LARGE', {
      what: 'namespace',
      bytes: length,
      max: limits.namespaceBytesMax,
    })
}

/** Throws INVALID_ARGUMENT. */
export function readPosition(latitude: Bytes, longitude: Bytes): Position {
  return {
    latitude: readDegrees('latitude', latitude, 90),
    longitude: readDegrees('longitude', longitude, 180),
  }
}

function readDegrees(description: string, text: Bytes, max: number): number {
  const degrees = parseScore(text)
  if (degrees === undefined || Math.abs(degrees) > max)
    throw invalid(`${description} ${quote(text)}`, `degrees from -${max} to ${max}`)
  return degrees
}

/** Throws INVALID_ARGUMENT. */
export function readMeters(text: Bytes): number {
  const meters = parseScore(text)
  if (meters === undefined || meters < 0) throw invalid(`distance ${quote(text)}`, 'a number of meters')
  return meters
}

/** Parses a count of at least 1. Throws INVALID_ARGUMENT. */
export function readObjectsMax(text: Bytes): number {
  const count = parseSafeInteger(text)
  if (count === undefined || count < 1) throw invalid(`number of things ${quote(text)}`, 'a positive integer')
  return Math.min(count, objectsMax)
}

export interface AreaQuery {
  readonly area: Area
  /** null means as many as fit in a reply. */
  readonly objectsMax: number | null
  readonly cursor: Bytes
  /** The arguments that describe the area. */
  readonly rest: readonly Bytes[]
}

/** Parses the arguments after the namespace. Throws SYNTAX, INVALID_ARGUMENT. */
export function readAreaQuery(args: readonly Bytes[]): AreaQuery {
  const kind = toLatin1(args[0]!).toUpperCase()
  let end = 1
  while (end < args.length && !/^(limit|cursor)$/i.test(toLatin1(args[end]!))) end++
  const area = knownArea(args.slice(0, end), () => areaOfShape(readShape(kind, args.slice(1, end))))
  let objectsMax: number | null = null
  let cursor = scanEnd
  for (let at = end; at < args.length; at += 2) {
    const value = args[at + 1] ?? rejectSyntax('LIMIT and CURSOR need a value')
    const option = toLatin1(args[at]!).toUpperCase()
    if (option === 'LIMIT') objectsMax = readObjectsMax(value)
    else if (option === 'CURSOR') {
      readAreaCursor(value)
      cursor = value
    } else rejectSyntax(`unexpected argument ${quote(args[at]!)}`)
  }
  return { area, objectsMax, cursor, rest: args.slice(0, end) }
}

/** Recently parsed areas by their arguments, because a query passes the same area to every shard on a node. */
const areas = new Map<string, Area>()
const areasMax = 16
const areaBytesMax = 1_024

function knownArea(words: readonly Bytes[], read: () => Area): Area {
  const name = words.map(toLatin1).join(' ')
  const known = areas.get(name)
  if (known !== undefined || name.length > areaBytesMax) return known ?? read()
  const area = read()
  if (areas.size >= areasMax) areas.clear()
  areas.set(name, area)
  return area
}

/** Throws SYNTAX, INVALID_ARGUMENT. */
export function readShape(kind: string, words: readonly Bytes[]): Shape {
  if (kind === 'BOX' && words.length === 4) {
    const [a, b] = [readPosition(words[0]!, words[1]!), readPosition(words[2]!, words[3]!)]
    return { kind: 'box', latitudes: [a.latitude, b.latitude], west: a.longitude, east: b.longitude }
  }
  if (kind === 'CIRCLE' && words.length === 3)
    return { kind: 'circle', ...readPosition(words[0]!, words[1]!), meters: readMeters(words[2]!) }
  if (kind === 'POLYGON' && words.length >= 6 && words.length % 2 === 0 && words.length <= 2 * cornersMax) {
    const corners: Position[] = []
    for (let at = 0; at < words.length; at += 2)
      corners.push({
        latitude: readDegrees('latitude', words[at]!, 90),
        // A polygon that crosses the antimeridian has longitudes beyond 180 degrees.
        longitude: readDegrees('longitude', words[at + 1]!, 360),
      })
    return { kind: 'polygon', corners }
  }
  return rejectSyntax(
    `expected BOX lat lon lat lon, CIRCLE lat lon meters, or POLYGON with 3 to ${cornersMax} pairs of lat lon`,
  )
}

/** Formats degrees with the fewest digits that round-trip. */
export function degreesText(degrees: number): string {
  return Object.is(degrees, -0) ? '-0' : String(degrees)
}

/** Formats a position as `latitude longitude`. */
export function positionText({ latitude, longitude }: Position): string {
  return `${degreesText(latitude)} ${degreesText(longitude)}`
}

/** All items share one buffer, because allocating one for each took longer than formatting the digits. */
export function itemsOf(objects: readonly FoundObject[]): ListItem[] {
  const values = objects.map(({ position }) => positionText(position))
  const { buffer, byteOffset } = fromLatin1(objects.map(({ id }, i) => id + values[i]!).join(''))
  let at = byteOffset
  const next = ({ length }: string) => {
    at += length
    return new Uint8Array(buffer, at - length, length)
  }
  return objects.map(({ id }, i) => ({ key: next(id), value: next(values[i]!) }))
}
