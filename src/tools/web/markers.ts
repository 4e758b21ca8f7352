/** Groups nearby geo objects into one marker, so that thousands of them stay readable on the map. */

/** In degrees; `y` grows to the south. */
export interface GeoObject {
  readonly id: string
  readonly x: number
  readonly y: number
}

/** A marker is at the exact position of its first object. */
export interface Marker {
  readonly x: number
  readonly y: number
  readonly objects: readonly GeoObject[]
}

/**
 * An object joins the nearest marker within `reach` degrees, or else gets its own, so markers cannot overlap. Objects are taken
 * in the order of their IDs, so that markers do not jump between updates.
 */
export function markersOf(objects: readonly GeoObject[], reach: number): Marker[] {
  const cells = new Map<string, (Marker & { readonly objects: GeoObject[] })[]>()
  const cellOf = (x: number, y: number, right = 0, down = 0) =>
    `${Math.floor(x / reach) + right} ${Math.floor(y / reach) + down}`
  for (const object of objects.toSorted((a, b) => (a.id < b.id ? -1 : 1))) {
    const { x, y } = object
    const distance = (marker: Marker) => Math.hypot(marker.x - x, marker.y - y)
    const [nearest] = [-1, 0, 1]
      .flatMap(right => [-1, 0, 1].flatMap(down => cells.get(cellOf(x, y, right, down)) ?? []))
      .filter(marker => distance(marker) < reach)
      .sort((a, b) => distance(a) - distance(b))
    if (nearest !== undefined) nearest.objects.push(object)
    else cells.set(cellOf(x, y), [...(cells.get(cellOf(x, y)) ?? []), { x, y, objects: [object] }])
  }
  return [...cells.values()].flat()
}
