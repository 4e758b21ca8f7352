/** Groups nearby geo objects into one marker, so that thousands of them stay readable on the map. */

import { groupBy } from '../../base/lib/lists.ts'

/** In degrees; `y` grows to the south. */
export interface GeoObject {
  readonly id: string
  readonly x: number
  readonly y: number
}

export interface Marker {
  readonly x: number
  readonly y: number
  readonly objects: readonly GeoObject[]
}

/** How far from its cell's center a group may be drawn, in cells. Neighboring groups then cannot overlap. */
const offsetMax = 0.14

/** Returns one marker per occupied grid cell. The grid is anchored to the earth, so markers do not change while panning. */
export function markersOf(objects: readonly GeoObject[], cellDegrees: number): Marker[] {
  const cells = groupBy(
    objects,
    ({ x, y }) => `${Math.floor(x / cellDegrees)} ${Math.floor(y / cellDegrees)}`,
  )
  return [...cells.values()].map(objects => {
    const position = (axis: 'x' | 'y') => {
      const mean = objects.reduce((sum, object) => sum + object[axis], 0) / objects.length
      if (objects.length === 1) return mean
      const center = (Math.floor(objects[0]![axis] / cellDegrees) + 0.5) * cellDegrees
      const reach = offsetMax * cellDegrees
      return Math.min(center + reach, Math.max(center - reach, mean))
    }
    return { x: position('x'), y: position('y'), objects }
  })
}
