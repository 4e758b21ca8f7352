import { distanceOf, earthRadiusMeters, type Position, radians } from './cells.ts'
import { arcsine, cosine, sine } from './trigonometry.ts'

/**
 * An area on the earth, including its boundary. Longitudes 180 and -180 are the same meridian, and a pole is a single
 * point regardless of its longitude.
 *
 * `boxes` covers the whole area. A search scans those boxes and calls `contains` for each position it finds.
 */
export interface Area {
  readonly boxes: readonly Box[]
  contains(position: Position): boolean
}

/** A bounding box in degrees, with -180 ≤ `west` ≤ `east` ≤ 180. */
export interface Box {
  readonly south: number
  readonly north: number
  readonly west: number
  readonly east: number
}

const all = { west: -180, east: 180 }

/** The latitudes may be in either order. Longitudes run eastward, so the box from 170 to -170 is 20° wide. */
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

/** Both pairs may be in either order. To cross the antimeridian, use a longitude beyond 180 or -180. */
export function unorderedBoxArea(
  latitudes: readonly [number, number],
  longitudes: readonly [number, number],
): Area {
  return boxArea(latitudes, ...eastwards(longitudes))
}

/** Orders two longitudes from west to east and normalizes them to [-180, 180]. */
export function eastwards(longitudes: readonly [number, number]): readonly [west: number, east: number] {
  const [west, east] = [Math.min(...longitudes), Math.max(...longitudes)]
  return east - west >= 360 ? [-180, 180] : [normalized(west), normalized(east)]
}

/** Normalizes a longitude to [-180, 180]. */
function normalized(longitude: number): number {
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

/** The great-circle distance in meters. */
export function distanceBetween(a: Position, b: Position): number {
  return distanceOf(canonical(a), canonical(b))
}

function canonical({ latitude, longitude }: Position): Position {
  if (Math.abs(latitude) === 90) return { latitude, longitude: 0 }
  return { latitude, longitude: longitude === -180 ? 180 : longitude }
}

/** The definition of an area, in a form that can be stored as JSON. */
export type Shape =
  /** Longitudes run eastward from `west` to `east`. */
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

export function circleArea(center: Position, radiusMeters: number): Area {
  const boxes = boxesAround(center, radiusMeters)
  return {
    boxes,
    contains: position => isInOne(boxes, position) && distanceBetween(center, position) <= radiusMeters,
  }
}

/** A margin that more than covers the rounding errors in a bounding box. */
const slackDegrees = 1e-7

function boxesAround({ latitude, longitude }: Position, radiusMeters: number): readonly Box[] {
  const angle = radiusMeters / earthRadiusMeters
  const reach = (angle * 180) / Math.PI + slackDegrees
  const [south, north] = [latitude - reach, latitude + reach]
  // A circle that contains a pole spans all longitudes.
  if (north >= 90 || south <= -90) return [{ south, north, ...all }]
  // The meridians tangent to the circle satisfy sin(width) = sin(angle) / cos(latitude).
  const width = (arcsine(sine(angle) / cosine(radians(latitude))) * 180) / Math.PI
  const side = width * (1 + slackDegrees) + slackDegrees
  const { boxes } = unorderedBoxArea([south, north], [longitude - side, longitude + side])
  return boxes
}

// --- Polygons ---------------------------------------------------------------------------------------------------------

/**
 * Edges are straight lines in latitude and longitude, as in GeoJSON. The ring may be closed or open. To cross the
 * antimeridian, use longitudes beyond 180 or -180.
 */
export function polygonArea(corners: readonly Position[]): Area {
  const latitudes = corners.map(({ latitude }) => latitude)
  const longitudes = corners.map(({ longitude }) => longitude)
  const [south, north] = [min(latitudes), max(latitudes)]
  const [west, east] = [min(longitudes), max(longitudes)]
  const { boxes } = unorderedBoxArea([south, north], [west, east])
  return {
    boxes,
    contains(position) {
      if (!isInOne(boxes, position)) return false
      const { latitude, longitude } = position
      // A polygon that touches a pole contains it at every longitude.
      if (latitude === 90) return north === 90
      if (latitude === -90) return south === -90
      return [-360, 0, 360].some(turn => {
        const moved = longitude + turn
        return moved >= west && moved <= east && isInRing(corners, { latitude, longitude: moved })
      })
    },
  }
}

const min = (numbers: readonly number[]) => numbers.reduce((a, b) => Math.min(a, b))
const max = (numbers: readonly number[]) => numbers.reduce((a, b) => Math.max(a, b))

/** Ray casting: a position is inside if an odd number of edges lie to its east, or if it is on an edge. */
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
