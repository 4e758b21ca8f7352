import { arcsine, cosine, sine } from './trigonometry.ts'

/**
 * Geohash cells as in Redis. The map is halved alternately by longitude and latitude, 26 times each. The resulting
 * 52-bit cell number fits exactly in a sorted set score. Nearby cells mostly have nearby numbers, and a coarser cell is
 * a contiguous range of numbers.
 */
export interface Position {
  /** Both coordinates are in degrees. */
  readonly longitude: number
  readonly latitude: number
}

/** `x` counts from the west and `y` from the south. Both are less than 2^step. */
export interface Cell {
  readonly x: number
  readonly y: number
  readonly step: number
}

export interface Area {
  readonly west: number
  readonly east: number
  readonly south: number
  readonly north: number
}

export const finestStep = 26
/** The bounds of the Web Mercator projection. */
export const world: Area = { west: -180, east: 180, south: -85.05112878, north: 85.05112878 }
export const earthRadiusMeters = 6372797.560856
const mercatorMetersMax = 20037726.37

export function cellOf({ longitude, latitude }: Position, step: number, within = world): Cell {
  const cells = 2 ** step
  return {
    x: Math.floor(((longitude - within.west) / (within.east - within.west)) * cells),
    y: Math.floor(((latitude - within.south) / (within.north - within.south)) * cells),
    step,
  }
}

export function areaOf({ x, y, step }: Cell): Area {
  const width = world.east - world.west
  const height = world.north - world.south
  const cells = 2 ** step
  return {
    west: world.west + (x / cells) * width,
    east: world.west + ((x + 1) / cells) * width,
    south: world.south + (y / cells) * height,
    north: world.south + ((y + 1) / cells) * height,
  }
}

/** Returns the half-open range of scores inside a cell. */
export function scoresOf({ x, y, step }: Cell): readonly [from: number, to: number] {
  const size = 4 ** (finestStep - step)
  const number = interleaved(x, y)
  return [number * size, (number + 1) * size]
}

export function scoreOf(position: Position, within = world): number {
  const { x, y } = cellOf(position, finestStep, within)
  return interleaved(x, y)
}

/**
 * Returns the center of the cell with this score. As in Redis, a position on the northern or eastern edge is in a cell beyond
 * the map, whose number has more than 52 bits. Without `hasEdges`, it wraps around to the opposite edge.
 */
export function positionOf(score: number, hasEdges = true): Position {
  const [high, low] = [Math.floor(score / 2 ** 26), score % 2 ** 26]
  const highBits = hasEdges ? 16 : 13
  const x = everyOther(high >>> 1, highBits) * 2 ** 13 + everyOther(low >>> 1, 13)
  const y = everyOther(high, highBits) * 2 ** 13 + everyOther(low, 13)
  const { west, east, south, north } = areaOf({ x, y, step: finestStep })
  const within = (value: number, min: number, max: number) => Math.min(max, Math.max(min, value))
  return {
    longitude: within((west + east) / 2, world.west, world.east),
    latitude: within((south + north) / 2, world.south, world.north),
  }
}

/** Interleaves the bits of `x` and `y`, with `y` in the lower bit of each pair. */
export function interleaved(x: number, y: number): number {
  const high = spread(Math.floor(x / 8192)) * 2 + spread(Math.floor(y / 8192))
  return high * 67_108_864 + spread(x % 8192) * 2 + spread(y % 8192)
}

/** Inserts a zero before each of 13 bits by repeatedly moving halves apart. */
function spread(bits: number): number {
  let spread = (bits | (bits << 8)) & 0x00ff00ff
  spread = (spread | (spread << 4)) & 0x0f0f0f0f
  spread = (spread | (spread << 2)) & 0x33333333
  return (spread | (spread << 1)) & 0x55555555
}

function everyOther(bits: number, count: number): number {
  let found = 0
  for (let i = 0; i < count; i++) found |= ((bits >>> (2 * i)) & 1) << i
  return found
}

// --- Distances ------------------------------------------------------------------------------------------------------

export const radians = (degrees: number) => degrees * (Math.PI / 180)
export const degrees = (radians: number) => radians / (Math.PI / 180)

/** The great-circle distance in meters, by the haversine formula. */
export function distanceOf(a: Position, b: Position): number {
  const v = sine((radians(b.longitude) - radians(a.longitude)) / 2)
  if (v === 0) return latitudeDistance(a, b)
  const u = sine((radians(b.latitude) - radians(a.latitude)) / 2)
  const h = u * u + cosine(radians(a.latitude)) * cosine(radians(b.latitude)) * v * v
  return 2 * earthRadiusMeters * arcsine(Math.sqrt(h))
}

function latitudeDistance(a: Position, b: Position): number {
  return earthRadiusMeters * Math.abs(radians(b.latitude) - radians(a.latitude))
}

/** A circle or a box, in meters. `width` and `height` are the full side lengths. */
export type Shape =
  | { readonly kind: 'circle'; readonly radius: number }
  | { readonly kind: 'box'; readonly width: number; readonly height: number }

/** Returns the distance in meters from the center to a position, or null if the position is outside the shape. */
export function distanceWithin(shape: Shape, center: Position, position: Position): number | null {
  if (shape.kind === 'box') {
    if (latitudeDistance(position, center) > shape.height / 2) return null
    const beside = { longitude: center.longitude, latitude: position.latitude }
    if (distanceOf(position, beside) > shape.width / 2) return null
    return distanceOf(center, position)
  }
  const distance = distanceOf(center, position)
  return distance > shape.radius ? null : distance
}

// --- Cells that cover a shape -----------------------------------------------------------------------------------------

/** Offsets of a cell and its neighbors, in the order in which Redis searches them. */
const directions = [
  [0, 0],
  [0, 1],
  [0, -1],
  [1, 0],
  [-1, 0],
  [1, 1],
  [-1, 1],
  [1, -1],
  [-1, -1],
] as const

/** Returns the cell of the center and the neighbors that the shape may overlap. See `positionOf` for `hasEdges`. */
export function cellsAround(shape: Shape, center: Position, hasEdges = true): Cell[] {
  const bounds = boundsOf(shape, center)
  const reach =
    shape.kind === 'circle'
      ? shape.radius
      : Math.sqrt(shape.width * shape.width + shape.height * shape.height) / 2
  let step = stepFor(reach, center.latitude)
  if (step > 1 && !isCovered(cellOf(center, step), bounds, hasEdges)) step--
  const cell = cellOf(center, step)
  const area = areaOf(cell)
  const isNeeded = ([x, y]: readonly [number, number]) =>
    step < 2 ||
    !(
      (y < 0 && area.south < bounds.south) ||
      (y > 0 && area.north > bounds.north) ||
      (x < 0 && area.west < bounds.west) ||
      (x > 0 && area.east > bounds.east)
    )
  const cells = directions.filter(isNeeded).map(([x, y]) => neighbor(cell, x, y, hasEdges))
  // With very large cells, the same cell can be the neighbor on both sides.
  return cells.filter(({ x, y }, i) => i === 0 || cells[i - 1]!.x !== x || cells[i - 1]!.y !== y)
}

/** Wraps around at the antimeridian and, as in Redis, at the poles. */
function neighbor({ x, y, step }: Cell, east: number, north: number, hasEdges: boolean): Cell {
  const cells = 2 ** step
  const moved = (at: number, by: number) => (by === 0 && hasEdges ? at : (at + by + cells) % cells)
  return { x: moved(x, east), y: moved(y, north), step }
}

function isCovered(cell: Cell, bounds: Area, hasEdges: boolean): boolean {
  return (
    areaOf(neighbor(cell, 0, 1, hasEdges)).north >= bounds.north &&
    areaOf(neighbor(cell, 0, -1, hasEdges)).south <= bounds.south &&
    areaOf(neighbor(cell, 1, 0, hasEdges)).east >= bounds.east &&
    areaOf(neighbor(cell, -1, 0, hasEdges)).west <= bounds.west
  )
}

function boundsOf(shape: Shape, { longitude, latitude }: Position): Area {
  const [width, height] =
    shape.kind === 'circle' ? [shape.radius, shape.radius] : [shape.width / 2, shape.height / 2]
  const up = degrees(height / earthRadiusMeters)
  const sideways = (latitude: number) => degrees(width / earthRadiusMeters / cosine(radians(latitude)))
  // The side closer to the pole spans more degrees of longitude.
  const side = sideways(latitude < 0 ? latitude - up : latitude + up)
  return { west: longitude - side, east: longitude + side, south: latitude - up, north: latitude + up }
}

function stepFor(reachMeters: number, latitude: number): number {
  if (reachMeters === 0) return finestStep
  let step = 1
  for (let reach = reachMeters; reach < mercatorMetersMax; reach *= 2) step++
  step -= 2
  if (Math.abs(latitude) > 66) step--
  if (Math.abs(latitude) > 80) step--
  return Math.min(finestStep, Math.max(1, step))
}
