import { arcsine, cosine, sine } from './trigonometry.ts'

/**
 * Places as Redis keeps them: the earth in cells, halved by longitude and latitude in turn, 26 times each. A cell's
 * number has 52 bits, fits a score exactly, and cells near each other are mostly near in order; a larger cell is a
 * range of them.
 */
export interface Position {
  /** Degrees. */
  readonly longitude: number
  readonly latitude: number
}

/** `x` counts from the west and `y` from the south, both below 2^step. */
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
/** What Web Mercator shows. */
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

/** Scores of the finest cells in a cell, half-open. */
export function scoresOf({ x, y, step }: Cell): readonly [from: number, to: number] {
  const size = 4 ** (finestStep - step)
  const number = interleaved(x, y)
  return [number * size, (number + 1) * size]
}

export function scoreOf(position: Position, within = world): number {
  const { x, y } = cellOf(position, finestStep, within)
  return interleaved(x, y)
}

/** The middle of its cell. */
export function positionOf(score: number): Position {
  const [high, low] = [Math.floor(score / 2 ** 26), score % 2 ** 26]
  const x = everyOther(high >>> 1) * 2 ** 13 + everyOther(low >>> 1)
  const y = everyOther(high) * 2 ** 13 + everyOther(low)
  const { west, east, south, north } = areaOf({ x, y, step: finestStep })
  const within = (value: number, min: number, max: number) => Math.min(max, Math.max(min, value))
  return {
    longitude: within((west + east) / 2, world.west, world.east),
    latitude: within((south + north) / 2, world.south, world.north),
  }
}

/** Bits of `x` and `y` in turn, those of `y` the lower ones. */
export function interleaved(x: number, y: number): number {
  const high = spread(Math.floor(x / 8192)) * 2 + spread(Math.floor(y / 8192))
  return high * 67_108_864 + spread(x % 8192) * 2 + spread(y % 8192)
}

/** 13 bits, a zero before each: halves are moved apart, then halves of these. */
function spread(bits: number): number {
  let spread = (bits | (bits << 8)) & 0x00ff00ff
  spread = (spread | (spread << 4)) & 0x0f0f0f0f
  spread = (spread | (spread << 2)) & 0x33333333
  return (spread | (spread << 1)) & 0x55555555
}

function everyOther(bits: number): number {
  let found = 0
  for (let i = 0; i < 13; i++) found |= ((bits >>> (2 * i)) & 1) << i
  return found
}

// --- Distances ------------------------------------------------------------------------------------------------------

export const radians = (degrees: number) => degrees * (Math.PI / 180)
export const degrees = (radians: number) => radians / (Math.PI / 180)

/** Metres, over a sphere (haversine). */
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

/** Metres: a circle, or a box of which `width` and `height` are the whole sides. */
export type Shape =
  | { readonly kind: 'circle'; readonly radius: number }
  | { readonly kind: 'box'; readonly width: number; readonly height: number }

/** Metres from the centre to a position in the shape; null outside. */
export function distanceWithin(shape: Shape, centre: Position, position: Position): number | null {
  if (shape.kind === 'box') {
    if (latitudeDistance(position, centre) > shape.height / 2) return null
    const beside = { longitude: centre.longitude, latitude: position.latitude }
    if (distanceOf(position, beside) > shape.width / 2) return null
    return distanceOf(centre, position)
  }
  const distance = distanceOf(centre, position)
  return distance > shape.radius ? null : distance
}

// --- Cells that cover a shape -----------------------------------------------------------------------------------------

/** Where neighbours lie, in the order in which Redis searches them. */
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

/** The centre's cell and those neighbours that the shape may reach into. */
export function cellsAround(shape: Shape, centre: Position): Cell[] {
  const bounds = boundsOf(shape, centre)
  const reach =
    shape.kind === 'circle'
      ? shape.radius
      : Math.sqrt(shape.width * shape.width + shape.height * shape.height) / 2
  let step = stepFor(reach, centre.latitude)
  if (step > 1 && !isCovered(cellOf(centre, step), bounds)) step--
  const cell = cellOf(centre, step)
  const area = areaOf(cell)
  const isNeeded = ([x, y]: readonly [number, number]) =>
    step < 2 ||
    !(
      (y < 0 && area.south < bounds.south) ||
      (y > 0 && area.north > bounds.north) ||
      (x < 0 && area.west < bounds.west) ||
      (x > 0 && area.east > bounds.east)
    )
  const cells = directions.filter(isNeeded).map(([x, y]) => neighbour(cell, x, y))
  // Of few large cells one may be on both sides.
  return cells.filter(({ x, y }, i) => i === 0 || cells[i - 1]!.x !== x || cells[i - 1]!.y !== y)
}

/** Round the earth, and over the poles as Redis does it. */
function neighbour({ x, y, step }: Cell, east: number, north: number): Cell {
  const cells = 2 ** step
  return { x: (x + east + cells) % cells, y: (y + north + cells) % cells, step }
}

function isCovered(cell: Cell, bounds: Area): boolean {
  return (
    areaOf(neighbour(cell, 0, 1)).north >= bounds.north &&
    areaOf(neighbour(cell, 0, -1)).south <= bounds.south &&
    areaOf(neighbour(cell, 1, 0)).east >= bounds.east &&
    areaOf(neighbour(cell, -1, 0)).west <= bounds.west
  )
}

function boundsOf(shape: Shape, { longitude, latitude }: Position): Area {
  const [width, height] =
    shape.kind === 'circle' ? [shape.radius, shape.radius] : [shape.width / 2, shape.height / 2]
  const up = degrees(height / earthRadiusMeters)
  const sideways = (latitude: number) => degrees(width / earthRadiusMeters / cosine(radians(latitude)))
  // The side that is nearer to its pole is the wider one in degrees.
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
