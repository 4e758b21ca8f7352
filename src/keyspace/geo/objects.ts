import { RoundhouseError } from '../../errors.ts'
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
import { cellRow, decode, encode, expiryIn, nameOf, positionIn, type Thing } from './object-rows.ts'
import { type ReadView, ReadViews } from './read-views.ts'

/**
 * Things with a position, by namespace and id. Each has two rows of the same value: one under its id, and one under its cell,
 * so that an area is a few ranges (geo/cover.ts). What is expired is missing for everybody, swept or not.
 *
 * ```
 *  row key                                             value
 *  'a' namespace bytes(2) namespace id                 revision(8) latitude(8) longitude(8) [expiry ms(8)]
 *  'b' namespace bytes(2) namespace cell(8) id         the same
 *  'q' namespace                                       how many things it has here (8)
 *  'e' due(8) 't' namespace bytes(2) namespace id      –   the thing's expiry
 * ```
 *
 * Invariants: a thing's rows and its namespace's count change together; a namespace without things has no row.
 */
export interface FoundThing {
  /** A char a byte. */
  readonly id: string
  readonly position: Position
}

export interface NearThing extends FoundThing {
  readonly meters: number
}

export interface PageRequest {
  /** The id behind which it begins; null: at the first. */
  readonly after: string | null
  readonly thingsMax: number
  readonly bytesMax: number
  /** The revision that the pages before were of; 0: where this one is not the last, the next ones are to be of its revision. */
  readonly view: number | null
}

/** `after`: the id behind which the next page goes on; null: there is none. `view`: the page's revision, where one was asked for. */
export interface ThingPage {
  readonly things: readonly FoundThing[]
  readonly after: string | null
  readonly view: number | null
}

/** An area with more rows in its cells is searched in the order of ids: a page costs no more then, however many it has. */
const cellRowsMax = 50_000
/** Where an area has few rows, most of the time goes into the searches for ranges; where it has many, into rows beside it. */
const [fewRanges, fewRows, manyRanges] = [12, 64, 96]
/** Rows that such a page visits. */
const pageRowsMax = 100_000
/** About what a thing takes in a reply beside its id. */
const thingBytes = 48
/** A first circle that holds too few things is widened by so much, until the earth is searched. */
const widening = 8

export class Places {
  private readonly keys: Keys
  private readonly fences: Fences
  private readonly views = new ReadViews()

  constructor(keys: Keys, fences: Fences) {
    this.keys = keys
    this.fences = fences
  }

  get(namespace: string, id: string): Thing | undefined {
    const thing = this.load(nameOf(namespace) + id)
    return thing !== undefined && !this.keys.isExpired(thing.expiresAtMs) ? thing : undefined
  }

  /** Puts the thing there, wherever it was. */
  save(namespace: string, id: string, position: Position, expiresAtMs: number | null): void {
    const { rows } = this.keys
    const name = nameOf(namespace)
    const old = this.loadToChange(namespace, id)
    this.fences.changed(namespace, id, old, position)
    const cell = cellRow(name, id, position)
    if (old === undefined) writeCount(rows, prefixes.things + namespace, this.stored(namespace) + 1)
    else {
      const oldCell = cellRow(name, id, old.position)
      if (oldCell !== cell) rows.delete(oldCell)
      if (old.expiresAtMs !== null && old.expiresAtMs !== expiresAtMs)
        rows.delete(dueKey(old.expiresAtMs, 'thing', name + id))
    }
    if (expiresAtMs !== null && old?.expiresAtMs !== expiresAtMs)
      rows.put(dueKey(expiresAtMs, 'thing', name + id), emptyRow)
    const value = encode({ position, expiresAtMs, revision: this.keys.revision })
    rows.put(prefixes.thing + name + id, value)
    rows.put(cell, value)
  }

  /** False: there was none. */
  delete(namespace: string, id: string): boolean {
    const thing = this.loadToChange(namespace, id)
    if (thing === undefined) return false
    this.remove(namespace, id, thing)
    return !this.keys.isExpired(thing.expiresAtMs)
  }

  /** Number of live things. Throws OVERLOADED where too many that are over wait for the sweep. */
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
      if (due.kind === 'thing' && due.name.startsWith(name) && keys.isExpired(due.dueMs)) expired++
    }
    return stored - expired
  }

  /** By name. Things that are over count until the sweep. */
  namespaces(): { readonly namespace: string; readonly count: number }[] {
    const { things } = prefixes
    return Array.from(this.keys.rows.range(things, endOf(things)), ([row]) => {
      const namespace = row.slice(things.length)
      return { namespace, count: this.stored(namespace) }
    })
  }

  /**
   * Things in the area, in the order of their ids. All pages of a view are of one revision; without one, a thing that stays in
   * the area still comes exactly once, however it moves meanwhile, for a page has all between its first and its last id.
   */
  within(namespace: string, area: Area, { after, thingsMax, bytesMax, view }: PageRequest): ThingPage {
    const { keys, views } = this
    const past = view === null ? undefined : views.find(namespace, view, keys.nowMs)
    const pageView = view === null ? null : (past?.revision ?? keys.revision)
    if (past === undefined && this.stored(namespace) === 0) return { things: [], after: null, view: pageView }
    const isLive = (expiresAtMs: number | null) =>
      past === undefined ? !keys.isExpired(expiresAtMs) : expiresAtMs === null || expiresAtMs > past.nowMs
    const seen = (value: Uint8Array) => {
      const position = positionIn(value)
      return area.contains(position) && isLive(expiryIn(value)) ? position : null
    }
    const { found, upTo } =
      this.inCells(namespace, area, after, cellRowsMax, seen, past) ??
      this.inOrder(namespace, after, thingsMax, bytesMax, seen, past)
    for (const [id, row] of past?.old ?? []) {
      if (row === null || (after !== null && id <= after) || (upTo !== null && id > upTo)) continue
      const position = seen(row)
      if (position !== null) found.push({ id, position })
    }
    found.sort((a, b) => (a.id < b.id ? -1 : 1))
    let count = 0
    // At least one comes: else the next page would begin where this one did.
    for (let bytes = 0; count < found.length && (count === 0 || (count < thingsMax && bytes <= bytesMax)); )
      bytes += found[count++]!.id.length + thingBytes
    const isCut = count < found.length
    const next = isCut ? found[count - 1]!.id : upTo
    // What a read answers that wants the clock is not used.
    if (next !== null && view !== null && past === undefined && !keys.clockWanted)
      views.open(namespace, keys.revision, keys.logNowMs)
    return { things: isCut ? found.slice(0, count) : found, after: next, view: pageView }
  }

  /** All of them; null: there are more than `rowsMax` rows to look at. What changed since `past` is left out. */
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
    const found: FoundThing[] = []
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

  /** Those up to an id. */
  private inOrder(
    namespace: string,
    after: string | null,
    thingsMax: number,
    bytesMax: number,
    seen: (value: Uint8Array) => Position | null,
    past?: ReadView,
  ): FoundPart {
    const prefix = prefixes.thing + nameOf(namespace)
    const found: FoundThing[] = []
    let visited = 0
    let bytes = 0
    let upTo: string | null = null
    const from = after === null ? prefix : `${prefix}${after}\0`
    for (const [row, value] of this.keys.rows.range(from, endOf(prefix))) {
      if (visited++ >= pageRowsMax || found.length === thingsMax || bytes > bytesMax) return { found, upTo }
      upTo = row.slice(prefix.length)
      const position = seen(value)
      if (position === null || past?.old.has(upTo) === true) continue
      found.push({ id: upTo, position })
      bytes += upTo.length + thingBytes
    }
    return { found, upTo: null }
  }

  /** The nearest `thingsMax` within so many metres, nearest first; of equal ones those whose ids come first. */
  nearest(namespace: string, centre: Position, thingsMax: number, metersMax: number): NearThing[] {
    const stored = this.stored(namespace)
    if (stored === 0) return []
    const halfway = Math.PI * earthRadiusMeters
    const farthest = Math.min(metersMax, halfway)
    // What holds enough where things are spread evenly; most are not, and lie closer together.
    let radius = (halfway * Math.sqrt(thingsMax / stored)) / widening ** 2
    for (;;) {
      const isLast = radius >= farthest
      const circle = circleArea(centre, isLast ? metersMax : radius)
      const seen = (value: Uint8Array) => {
        const position = positionIn(value)
        return circle.contains(position) && !this.keys.isExpired(expiryIn(value)) ? position : null
      }
      const { found } = this.inCells(namespace, circle, null, Number.POSITIVE_INFINITY, seen)!
      if (found.length >= thingsMax || isLast)
        return found
          .map(thing => ({ ...thing, meters: distanceBetween(centre, thing.position) }))
          .sort(byDistance)
          .slice(0, thingsMax)
      radius *= widening
    }
  }

  /**
   * Takes away up to `thingsMax` things behind the id `after` that were saved at `revisionMax` or before. Answers how many,
   * expired ones not counted, and where to go on.
   */
  drop(
    namespace: string,
    after: string | null,
    revisionMax: number,
    thingsMax: number,
  ): { readonly dropped: number; readonly after: string | null } {
    const prefix = prefixes.thing + nameOf(namespace)
    const from = after === null ? prefix : `${prefix}${after}\0`
    const gone: (readonly [id: string, thing: Thing])[] = []
    let last: string | null = null
    let before = after
    let visited = 0
    for (const [row, value] of this.keys.rows.range(from, endOf(prefix))) {
      if (visited++ === thingsMax) break
      last = row.slice(prefix.length)
      const thing = decode(value)
      if (thing.revision <= revisionMax) gone.push([last, thing])
    }
    let dropped = 0
    for (const [id, thing] of gone) {
      if (this.fences.isBusy) return { dropped, after: before }
      before = id
      this.loadToChange(namespace, id)
      if (!this.keys.isExpired(thing.expiresAtMs)) dropped++
      this.remove(namespace, id, thing)
    }
    return { dropped, after: visited > thingsMax ? last : null }
  }

  /** Tells fences that are new of what was there before them; answers how many things it has looked at. */
  beginFences(thingsMax: number): number {
    let visited = 0
    for (const fence of this.fences.unfinished()) {
      if (visited >= thingsMax || this.fences.isBusy) break
      visited += 1 + this.fences.begin(fence, this.behind(fence), thingsMax - visited)
    }
    return visited
  }

  private *behind(fence: Fence): Generator<Thing & { readonly id: string }> {
    const prefix = prefixes.thing + nameOf(fence.namespace)
    for (const [row, value] of this.keys.rows.range(
      `${prefix}${this.fences.placeOf(fence)}\0`,
      endOf(prefix),
    ))
      yield { id: row.slice(prefix.length), ...decode(value) }
  }

  /** `name` is as the due row has it. */
  sweep(name: string): void {
    const end = 2 + name.charCodeAt(0) * 256 + name.charCodeAt(1)
    const [namespace, id] = [name.slice(2, end), name.slice(end)]
    this.remove(namespace, id, this.loadToChange(namespace, id)!)
  }

  private remove(namespace: string, id: string, thing: Thing): void {
    const { rows } = this.keys
    const name = nameOf(namespace)
    const { position, expiresAtMs } = thing
    this.fences.changed(namespace, id, thing, null)
    rows.delete(prefixes.thing + name + id)
    rows.delete(cellRow(name, id, position))
    if (expiresAtMs !== null) rows.delete(dueKey(expiresAtMs, 'thing', name + id))
    const left = this.stored(namespace) - 1
    if (left === 0) rows.delete(prefixes.things + namespace)
    else writeCount(rows, prefixes.things + namespace, left)
  }

  /** Expired ones that were not swept are among them. */
  private stored(namespace: string): number {
    return readCount(this.keys.rows, prefixes.things + namespace)
  }

  /** All of this shard, what is over and not swept yet among them. */
  *all(): Generator<Thing & { readonly namespace: string; readonly id: string }> {
    for (const [row, bytes] of this.keys.rows.range(prefixes.thing, endOf(prefixes.thing))) {
      const idAt = 3 + row.charCodeAt(1) * 256 + row.charCodeAt(2)
      yield { namespace: row.slice(3, idAt), id: row.slice(idAt), ...decode(bytes) }
    }
  }

  private load(name: string): Thing | undefined {
    const value = this.keys.rows.get(prefixes.thing + name)
    return value && decode(value)
  }

  private loadToChange(namespace: string, id: string): Thing | undefined {
    const value = this.keys.rows.get(prefixes.thing + nameOf(namespace) + id)
    this.views.note(namespace, id, value, this.keys.logNowMs)
    return value && decode(value)
  }

  /** The rows were replaced from outside. */
  reload(): void {
    this.views.clear()
  }
}

interface FoundPart {
  readonly found: FoundThing[]
  /** It has all behind `after` up to this id; null: all. */
  readonly upTo: string | null
}

export function byDistance(a: Pick<NearThing, 'id' | 'meters'>, b: Pick<NearThing, 'id' | 'meters'>): number {
  return a.meters - b.meters || (a.id < b.id ? -1 : a.id > b.id ? 1 : 0)
}
