/**
 * The points at which the simulation saves geo objects, and areas around them. All points are near the equator, at five
 * longitudes, and an area covers some adjacent ones. Containment is therefore known without any geometry.
 */

import type { Prng } from '../../src/base/lib/prng.ts'
import type { Shape } from '../../src/core/geometry/area.ts'

export interface DrawnArea {
  readonly shape: Shape
  /** `point` is a latitude and a longitude, separated by a space. */
  has(point: string): boolean
}

/**
 * Longitudes on the boundary of cells of all sizes, of small cells only, and of none, and the antimeridian in both
 * forms.
 */
const middles = [0, 11.25, -112.375, 180, -180]
const steps = [-1.5, -0.5, 0, 0.5, 1.5]
const metersADegree = 111_226

const turned = (longitude: number) =>
  Math.abs(longitude) > 180 ? longitude - 360 * Math.sign(longitude) : longitude

export class Road {
  /** Ordered from west to east, continuing past the antimeridian. */
  private readonly longitudes: readonly number[]

  constructor(random: Prng) {
    const middle = middles[random.below(middles.length)]!
    this.longitudes = steps.map(step => middle + step)
  }

  drawLongitude(random: Prng): number {
    return turned(this.longitudes[random.below(steps.length)]!)
  }

  /** The edges of boxes and polygons pass exactly through points. One area in five has zero width. */
  drawArea(random: Prng): DrawnArea {
    const ends = [random.below(steps.length), random.below(steps.length)]
    const inside = this.longitudes.slice(Math.min(...ends), Math.max(...ends) + 1)
    const [west, east] = [inside[0]!, inside.at(-1)!]
    const [middle, reach] = [(west + east) / 2, (east - west) / 2 + 0.2]
    const corners = [
      [-1, west],
      [1, west],
      [0.5, middle],
      [1, east],
      [-1, east],
    ] as const
    const ring = ends[0]! < ends[1]! ? corners : corners.toReversed()
    const shapes: readonly Shape[] = [
      {
        kind: 'box',
        latitudes: random.next() < 0.5 ? [-1, 1] : [1, -1],
        west: turned(west),
        east: turned(east),
      },
      { kind: 'circle', latitude: 0, longitude: turned(middle), meters: reach * metersADegree },
      { kind: 'polygon', corners: ring.map(([latitude, longitude]) => ({ latitude, longitude })) },
    ]
    const has = (point: string) => inside.map(turned).includes(Number(point.split(' ')[1]))
    return { shape: shapes[random.below(shapes.length)]!, has }
  }
}

export const wholeEarth: DrawnArea = {
  shape: { kind: 'box', latitudes: [-90, 90], west: -180, east: 180 },
  has: () => true,
}
