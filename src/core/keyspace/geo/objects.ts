import { RoundhouseError } from '../../../base/errors.ts'
import { type Area, circleArea, distanceBetween } from '../../geometry/area.ts'
import { earthRadiusMeters, type Position } from '../../geometry/cells.ts'
import { type Ranges, rangesOver } from '../../geometry/cover.ts'
import type { Keys } from '../keys.ts'
import {
  dueKey,
  dueRange,
  emptyRow,
  endOf,
  numberKey,
  parseDueKey,
  prefixes,
  readCount,
  writeCount,
} from '../rows/rows.ts'
import type { Fence, Fences } from './fences.ts'
import { cellRow, decode, encode, expiryIn, type GeoObject, nameOf, positionIn } from './object-rows.ts'
import { type ReadView, ReadViews } from './read-views.ts'

/**
 * Geo objects, by namespace and ID. Each object has two rows with the same value: one keyed by ID and one keyed by
 * cell, so that an area maps to a few key ranges (geometry/cover.ts). An expired object is invisible even before it is
 * swept.
 *
 * ```
 *  row key                                             value
 *  'a' namespace bytes(2) namespace id                 revision(8) latitude(8) longitude(8) [expiry ms(8)]
 *  'b' namespace bytes(2) namespace cell(8) id         the same
 *  'q' namespace                                       number of objects in this shard (8)
 *  'e' due(8) 't' namespace bytes(2) namespace id      –   the object's expiry
 * ```
 *
 * Invariants: an object's rows and its namespace's count change together. An empty namespace has no row.
 */
export interface FoundObject {
  /** A latin1 string. */
  readonly id: string
  readonly position: Position
}

export interface NearObject extends FoundObject {
  readonly meters: number
}

export interface PageRequest {
  /** The page starts after this ID, or at the first object if null. */
  readonly after: string | null
  readonly objectsMax: number
  readonly bytesMax: number
  /** The revision of the previous pages, 0 to open a view if more pages follow, or null to read without a view. */
  readonly view: number | null
}

/** `after` is the cursor for the next page, or null on the last page. `view` is the page's revision, if requested. */
export interface ObjectPage {
  readonly objects: readonly FoundObject[]
  readonly after: string | null
  readonly view: number | null
}

/** An area with more rows in its cells is scanned in ID order instead, which bounds the cost of a page. */
const cellRowsMax = 50_000
/**
 * For a sparse area, range seeks dominate the cost. For a dense one, rows outside the area do, so it gets a finer
 * cover.
 */
const [fewRanges, fewRows, manyRanges] = [12, 64, 96]
/** The most rows that a page visits in ID order. */
const pageRowsMax = 100_000
/** Approximate size of an object in a reply, excluding its ID. */
const objectBytes = 48
/** Factor by which the search radius grows while the circle holds too few objects. */
const widening = 8

export class GeoObjects {
  private readonly keys: Keys
  private readonly fences: Fences
  private readonly views = new ReadViews()

  constructor(keys: Keys, fences: Fences) {
    this.keys = keys
    this.fences = fences
  }

  get(namespace: string, id: string): GeoObject | undefined {
    const object = this.load(nameOf(namespace) + id)
    return object !== undefined && !this.keys.isExpired(object.expiresAtMs) ? object : undefined
  }

  /** Creates the object or moves it. */
  save(namespace: string, id: string, position: Position, expiresAtMs: number | null): void {
    const { rows } = this.keys
    const name = nameOf(namespace)
    const old = this.loadToChange(namespace, id)
    this.fences.changed(namespace, id, old, position)
    const cell = cellRow(name, id, position)
    if (old === undefined) writeCount(rows, prefixes.objects + namespace, this.stored(namespace) + 1)
    else {
      const oldCell = cellRow(name, id, old.position)
      if (oldCell !== cell) rows.delete(oldCell)
      if (old.expiresAtMs !== null && old.expiresAtMs !== expiresAtMs)
        rows.delete(dueKey(old.expiresAtMs, 'geoObject', name + id))
    }
    if (expiresAtMs !== null && old?.expiresAtMs !== expiresAtMs)
      rows.put(dueKey(expiresAtMs, 'geoObject', name + id), emptyRow)
    const value = encode({ position, expiresAtMs, revision: this.keys.revision })
    rows.put(prefixes.geoObject + name + id, value)
    rows.put(cell, value)
  }

  /** Returns false if there was no live object. */
  delete(namespace: string, id: string): boolean {
    const object = this.loadToChange(namespace, id)
    if (object === undefined) return false
    this.remove(namespace, id, object)
    return !this.keys.isExpired(object.expiresAtMs)
  }

  /** Counts the live objects. Throws OVERLOADED if too many expired rows are waiting for the sweep. */
  count(namespace: string): number {
    const { keys } = this
    const stored = this.stored(namespace)
    if (stored === 0) return 0
    const name = nameOf(namespace)
    let expired = 0
    let visited = 0
    for (const [row] of keys.rows.range(...dueRange(keys.nowMs))) {
      if (++visited > keys.limits.rowsVisitedMax)
        throw new RoundhouseError('OVERLOADED', {
          what: 'expired rows that wait for the sweep',
          max: keys.limits.rowsVisitedMax,
        })
      const due = parseDueKey(row)
      if (due.kind === 'geoObject' && due.name.startsWith(name) && keys.isExpired(due.dueMs)) expired++
    }
    return stored - expired
  }

  /** Lists the namespaces by name. Counts include expired objects not yet swept. */
  namespaces(): { readonly namespace: string; readonly count: number }[] {
    const { objects } = prefixes
    return Array.from(this.keys.rows.range(objects, endOf(objects)), ([row]) => {
      const namespace = row.slice(objects.length)
      return { namespace, count: this.stored(namespace) }
    })
  }

  /**
   * Returns a page of the objects in an area, in ID order. All pages of a view reflect one revision. Even without a
   * view, an object that stays in the area is returned exactly once however it moves, because each page covers a range
   * of IDs.
   */
  within(namespace: string, area: Area, { after, objectsMax, bytesMax, view }: PageRequest): ObjectPage {
    const { keys, views } = this
    const past = view === null ? undefined : views.find(namespace, view, keys.nowMs)
    const pageView = view === null ? null : (past?.revision ?? keys.revision)
    if (past === undefined && this.stored(namespace) === 0)
      return { objects: [], after: null, view: pageView }
    const isLive = (expiresAtMs: number | null) =>
      past === undefined ? !keys.isExpired(expiresAtMs) : expiresAtMs === null || expiresAtMs > past.nowMs
    const seen = (value: Uint8Array) => {
      const position = positionIn(value)
      return area.contains(position) && isLive(expiryIn(value)) ? position : null
    }
    const { found, upTo } =
      this.inCells(namespace, area, after, cellRowsMax, seen, past) ??
      this.inOrder(namespace, after, objectsMax, bytesMax, seen, past)
    for (const [id, row] of past?.old ?? []) {
      if (row === null || (after !== null && id <= after) || (upTo !== null && id > upTo)) continue
      const position = seen(row)
      if (position !== null) found.push({ id, position })
    }
    found.sort((a, b) => (a.id < b.id ? -1 : 1))
    let count = 0
    // Return at least one object, or the cursor would not advance.
    for (let bytes = 0; count < found.length && (count === 0 || (count < objectsMax && bytes <= bytesMax)); )
      bytes += found[count++]!.id.length + objectBytes
    const isTruncated = count < found.length
    const next = isTruncated ? found[count - 1]!.id : upTo
    // A read that set `clockWanted` is discarded and retried, so it must not open a view.
    if (next !== null && view !== null && past === undefined && !keys.clockWanted)
      views.open(namespace, keys.revision, keys.logNowMs, keys.nowMs)
    return { objects: isTruncated ? found.slice(0, count) : found, after: next, view: pageView }
  }

  /** Finds all matches by cell, except objects changed since `past`. Returns null if that takes over `rowsMax` rows. */
  private inCells(
    namespace: string,
    area: Area,
    after: string | null,
    rowsMax: number,
    seen: (value: Uint8Array) => Position | null,
    past?: ReadView,
  ): FoundPart | null {
    return (
      this.inRanges(namespace, rangesOver(area.boxes, fewRanges), after, fewRows, seen, past) ??
      this.inRanges(namespace, rangesOver(area.boxes, manyRanges), after, rowsMax, seen, past)
    )
  }

  private inRanges(
    namespace: string,
    ranges: Ranges,
    after: string | null,
    rowsMax: number,
    seen: (value: Uint8Array) => Position | null,
    past?: ReadView,
  ): FoundPart | null {
    const prefix = prefixes.cell + nameOf(namespace)
    const found: FoundObject[] = []
    let visited = 0
    for (const [from, to] of ranges)
      for (const [row, value] of this.keys.rows.range(prefix + numberKey(from), prefix + numberKey(to))) {
        if (++visited > rowsMax) return null
        const id = row.slice(prefix.length + 8)
        if (after !== null && id <= after) continue
        const position = seen(value)
        if (position !== null && past?.old.has(id) !== true) found.push({ id, position })
      }
    return { found, upTo: null }
  }

  /** Scans in ID order until the page is full or its budget is spent. */
  private inOrder(
    namespace: string,
    after: string | null,
    objectsMax: number,
    bytesMax: number,
    seen: (value: Uint8Array) => Position | null,
    past?: ReadView,
  ): FoundPart {
    const prefix = prefixes.geoObject + nameOf(namespace)
    const found: FoundObject[] = []
    let visited = 0
    let bytes = 0
    let upTo: string | null = null
    const from = after === null ? prefix : `${prefix}${after}\0`
    for (const [row, value] of this.keys.rows.range(from, endOf(prefix))) {
      if (visited++ >= pageRowsMax || found.length === objectsMax || bytes > bytesMax) return { found, upTo }
      upTo = row.slice(prefix.length)
      const position = seen(value)
      if (position === null || past?.old.has(upTo) === true) continue
      found.push({ id: upTo, position })
      bytes += upTo.length + objectBytes
    }
    return { found, upTo: null }
  }

  /** Returns the nearest objects within `metersMax`, nearest first. Ties are broken by ID. */
  nearest(namespace: string, center: Position, objectsMax: number, metersMax: number): NearObject[] {
    const stored = this.stored(namespace)
    if (stored === 0) return []
    const halfway = Math.PI * earthRadiusMeters
    const farthest = Math.min(metersMax, halfway)
    // Start well below the radius that a uniform distribution would need, because real objects are clustered.
    let radius = (halfway * Math.sqrt(objectsMax / stored)) / widening ** 2
    for (;;) {
      const isLast = radius >= farthest
      const circle = circleArea(center, isLast ? metersMax : radius)
      const seen = (value: Uint8Array) => {
        const position = positionIn(value)
        return circle.contains(position) && !this.keys.isExpired(expiryIn(value)) ? position : null
      }
      const { found } = this.inCells(namespace, circle, null, Number.POSITIVE_INFINITY, seen)!
      if (found.length >= objectsMax || isLast)
        return found
          .map(object => ({ ...object, meters: distanceBetween(center, object.position) }))
          .sort(byDistance)
          .slice(0, objectsMax)
      radius *= widening
    }
  }

  /**
   * Deletes objects last saved at or before `revisionMax`, visiting a limited number after the ID `after`. Returns the
   * number of live objects deleted and the cursor to resume from.
   */
  drop(
    namespace: string,
    after: string | null,
    revisionMax: number,
    objectsMax: number,
  ): { readonly dropped: number; readonly after: string | null } {
    const prefix = prefixes.geoObject + nameOf(namespace)
    const from = after === null ? prefix : `${prefix}${after}\0`
    const gone: (readonly [id: string, object: GeoObject])[] = []
    let last: string | null = null
    let before = after
    let visited = 0
    for (const [row, value] of this.keys.rows.range(from, endOf(prefix))) {
      if (visited++ === objectsMax) break
      last = row.slice(prefix.length)
      const object = decode(value)
      if (object.revision <= revisionMax) gone.push([last, object])
    }
    let dropped = 0
    for (const [id, object] of gone) {
      if (this.fences.isAtLimit) return { dropped, after: before }
      before = id
      this.loadToChange(namespace, id)
      if (!this.keys.isExpired(object.expiresAtMs)) dropped++
      this.remove(namespace, id, object)
    }
    return { dropped, after: visited > objectsMax ? last : null }
  }

  /** Emits the initial events of new fences for objects that already existed. Returns the number of objects visited. */
  startFences(objectsMax: number, skipsLocked = false): number {
    let visited = 0
    for (const fence of this.fences.unfinished()) {
      if (visited >= objectsMax || this.fences.isAtLimit) break
      if (skipsLocked && this.fences.isLocked(fence.namespace)) continue
      visited += 1 + this.fences.start(fence, this.behind(fence), objectsMax - visited)
    }
    return visited
  }

  private *behind(fence: Fence): Generator<GeoObject & { readonly id: string }> {
    const prefix = prefixes.geoObject + nameOf(fence.namespace)
    for (const [row, value] of this.keys.rows.range(
      `${prefix}${this.fences.cursorOf(fence)}\0`,
      endOf(prefix),
    ))
      yield { id: row.slice(prefix.length), ...decode(value) }
  }

  /** Removes an expired object. `name` comes from its due row. */
  sweep(name: string): void {
    const [namespace, id] = splitDueName(name)
    this.remove(namespace, id, this.loadToChange(namespace, id)!)
  }

  /** Whether `sweep` could have to append an event to a locked partition. */
  isLocked(name: string): boolean {
    return this.fences.isLocked(splitDueName(name)[0])
  }

  private remove(namespace: string, id: string, object: GeoObject): void {
    const { rows } = this.keys
    const name = nameOf(namespace)
    const { position, expiresAtMs } = object
    this.fences.changed(namespace, id, object, null)
    rows.delete(prefixes.geoObject + name + id)
    rows.delete(cellRow(name, id, position))
    if (expiresAtMs !== null) rows.delete(dueKey(expiresAtMs, 'geoObject', name + id))
    const left = this.stored(namespace) - 1
    if (left === 0) rows.delete(prefixes.objects + namespace)
    else writeCount(rows, prefixes.objects + namespace, left)
  }

  /** Counts the stored objects, including expired ones not yet swept. */
  private stored(namespace: string): number {
    return readCount(this.keys.rows, prefixes.objects + namespace)
  }

  /** Yields all objects of this shard, including expired ones not yet swept. */
  *all(): Generator<GeoObject & { readonly namespace: string; readonly id: string }> {
    for (const [row, bytes] of this.keys.rows.range(prefixes.geoObject, endOf(prefixes.geoObject))) {
      const idAt = 3 + row.charCodeAt(1) * 256 + row.charCodeAt(2)
      yield { namespace: row.slice(3, idAt), id: row.slice(idAt), ...decode(bytes) }
    }
  }

  private load(name: string): GeoObject | undefined {
    const value = this.keys.rows.get(prefixes.geoObject + name)
    return value && decode(value)
  }

  private loadToChange(namespace: string, id: string): GeoObject | undefined {
    const value = this.keys.rows.get(prefixes.geoObject + nameOf(namespace) + id)
    this.views.note(namespace, id, value, this.keys.logNowMs)
    return value && decode(value)
  }

  /** Must be called when the rows were replaced externally. */
  reload(): void {
    this.views.clear()
  }
}

interface FoundPart {
  readonly found: FoundObject[]
  /** `found` is complete up to this ID, or to the end if null. */
  readonly upTo: string | null
}

export function byDistance(
  a: Pick<NearObject, 'id' | 'meters'>,
  b: Pick<NearObject, 'id' | 'meters'>,
): number {
  return a.meters - b.meters || (a.id < b.id ? -1 : a.id > b.id ? 1 : 0)
}

function splitDueName(name: string): readonly [namespace: string, id: string] {
  const end = 2 + name.charCodeAt(0) * 256 + name.charCodeAt(1)
  return [name.slice(2, end), name.slice(end)]
}
