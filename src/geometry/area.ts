import { distanceOf, earthRadiusMeters, type Position, radians } from './cells.ts'
import { arcsine, cosine, sine } from './trigonometry.ts'

/**
 * Areas of the earth, and whether a position is in one: edges and corners are. A meridian that has two names, 180 and -180,
 * is one, and a pole is one point, whatever longitude a position there was given.
 *
 * An area knows the boxes that hold all of it; a search looks there and asks `contains` for each position.
 */
export interface Area {
  readonly boxes: readonly Box[]
  contains(position: Position): boolean
}

/** Degrees; `west` ≤ `east`, both within -180 … 180. */
export interface Box {
  readonly south: number
  readonly north: number
  readonly west: number
  readonly east: number
}

const all = { west: -180, east: 180 }

/** Latitudes in either order; longitudes run eastwards, so that 170 … -170 is 20° wide. */
export function boxArea(latitudes: readonly [number, number], west: number, east: number): Area {
  const meridians =
    west <= east
      ? [{ west, east }]
      : [
          { west, east: 180 },
          { west: -180, east },
        ]
  const [south, north] = [Math.min(...latitudes), Math.max(...latitudes)]
  const boxes = meridians.map(each => ({ south, north, ...each }))
  if (meridians.some(({ east }) => east === 180)) boxes.push({ south, north, west: -180, east: -180 })
  if (meridians.some(({ west }) => west === -180)) boxes.push({ south, north, west: 180, east: 180 })
  if (north >= 90 && south <= 90) boxes.push({ south: 90, north: 90, ...all })
  if (south <= -90 && north >= -90) boxes.push({ south: -90, north: -90, ...all })
  return { boxes, contains: position => isInOne(boxes, position) }
}

/** Latitudes and longitudes in either order; a box over the antimeridian goes past 180 or -180. */
export function unorderedBoxArea(
  latitudes: readonly [number, number],
  longitudes: readonly [number, number],
): Area {
  return boxArea(latitudes, ...eastwards(longitudes))
}

/** From the western to the eastern one, within -180 … 180. */
export function eastwards(longitudes: readonly [number, number]): readonly [west: number, east: number] {
  const [west, east] = [Math.min(...longitudes), Math.max(...longitudes)]
  return east - west >= 360 ? [-180, 180] : [turned(west), turned(east)]
}

/** The same meridian within -180 … 180. */
function turned(longitude: number): number {
  if (longitude >= -180 && longitude <= 180) return longitude
  const rest = longitude % 360
  return rest > 180 ? rest - 360 : rest < -180 ? rest + 360 : rest
}

function isInOne(boxes: readonly Box[], position: Position): boolean {
  for (const box of boxes) if (isIn(box, position)) return true
  return false
}

function isIn({ south, north, west, east }: Box, { latitude, longitude }: Position): boolean {
  return latitude >= south && latitude <= north && longitude >= west && longitude <= east
}

// --- Circles ----------------------------------------------------------------------------------------------------------

/** Metres over a sphere. */
export function distanceBetween(a: Position, b: Position): number {
  return distanceOf(oneName(a), oneName(b))
}

function oneName({ latitude, longitude }: Position): Position {
  if (Math.abs(latitude) === 90) return { latitude, longitude: 0 }
  return { latitude, longitude: longitude === -180 ? 180 : longitude }
}

/** What an area is made from, as JSON can keep it. */
export type Shape =
  /** Longitudes run eastwards from `west` to `east`. */
  | {
      readonly kind: 'box'
      readonly latitudes: readonly [number, number]
      readonly west: number
      readonly east: number
    }
  | ({ readonly kind: 'circle'; readonly meters: number } & Position)
  | { readonly kind: 'polygon'; readonly corners: readonly Position[] }

export function areaOfShape(shape: Shape): Area {
  switch (shape.kind) {
    case 'box':
      return boxArea(shape.latitudes, shape.west, shape.east)
    case 'circle':
      return circleArea(shape, shape.meters)
    case 'polygon':
      return polygonArea(shape.corners)
  }
}

export function circleArea(centre: Position, radiusMeters: number): Area {
  const boxes = boxesAround(centre, radiusMeters)
  return {
    boxes,
    contains: position => isInOne(boxes, position) && distanceBetween(centre, position) <= radiusMeters,
  }
}

/** What rounding may take from a box is added to it, and more. */
const slackDegrees = 1e-7

function boxesAround({ latitude, longitude }: Position, radiusMeters: number): readonly Box[] {
  const angle = radiusMeters / earthRadiusMeters
  const reach = (angle * 180) / Math.PI + slackDegrees
  const [south, north] = [latitude - reach, latitude + reach]
  // A pole is inside: there all longitudes are.
  if (north >= 90 || south <= -90) return [{ south, north, ...all }]
  // Where a meridian touches the circle: sin(width) = sin(angle) / cos(latitude).
  const width = (arcsine(sine(angle) / cosine(radians(latitude))) * 180) / Math.PI
  const side = width * (1 + slackDegrees) + slackDegrees
  const { boxes } = unorderedBoxArea([south, north], [longitude - side, longitude + side])
  return boxes
}

// --- Polygons ---------------------------------------------------------------------------------------------------------

/**
 * Edges are straight in latitude and longitude, as in GeoJSON; the ring may be closed or open. One over the antimeridian goes
 * past 180 or -180.
 */
export function polygonArea(corners: readonly Position[]): Area {
  const latitudes = corners.map(({ latitude }) => latitude)
  const longitudes = corners.map(({ longitude }) => longitude)
  const [south, north] = [least(latitudes), most(latitudes)]
  const [west, east] = [least(longitudes), most(longitudes)]
  const { boxes } = unorderedBoxArea([south, north], [west, east])
  return {
    boxes,
    contains(position) {
      if (!isInOne(boxes, position)) return false
      const { latitude, longitude } = position
      // Whatever touches a pole has all of it.
      if (latitude === 90) return north === 90
      if (latitude === -90) return south === -90
      return [-360, 0, 360].some(turn => {
        const moved = longitude + turn
        return moved >= west && moved <= east && isInRing(corners, { latitude, longitude: moved })
      })
    },
  }
}

const least = (numbers: readonly number[]) => numbers.reduce((a, b) => Math.min(a, b))
const most = (numbers: readonly number[]) => numbers.reduce((a, b) => Math.max(a, b))

/** Counts the edges to the east of the position: an odd number of them is around it. On an edge is inside. */
function isInRing(corners: readonly Position[], { latitude: y, longitude: x }: Position): boolean {
  let isInside = false
  let a = corners[corners.length - 1]!
  for (const b of corners) {
    const side =
      (b.longitude - a.longitude) * (y - a.latitude) - (b.latitude - a.latitude) * (x - a.longitude)
    const isBeside =
      y >= Math.min(a.latitude, b.latitude) &&
      y <= Math.max(a.latitude, b.latitude) &&
      x >= Math.min(a.longitude, b.longitude) &&
      x <= Math.max(a.longitude, b.longitude)
    if (side === 0 && isBeside) return true
    if (a.latitude > y !== b.latitude > y && side > 0 === b.latitude > a.latitude) isInside = !isInside
    a = b
  }
  return isInside
}
