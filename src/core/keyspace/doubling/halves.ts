/**
 * Divides the rows of a parent between its two children while the parent keeps changing (docs/internals/doubling.md).
 *
 * One scan copies every row. A row that changes after the scan has passed it is *renewed*: the children get its current value. The rows of
 * a generation go to the child that has the generation's owner (owners.ts). The scan therefore copies the owners first, and a later change
 * of owner renews the generation's rows.
 *
 * Invariant: every row behind the scan is either where rules.ts puts it, or waits for its renewal. When nothing waits, the
 * children are therefore a function of the parent's rows, whatever the order of steps and writes was.
 */
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, equalBytes } from '../../../base/lib/bytes.ts'
import { redirectFences } from '../geo/fences.ts'
import type { RowStore } from '../rows/row-store.ts'
import { elementPrefixes, endOf, prefixes } from '../rows/rows.ts'
import { type Children, generationsOf, isMark, mayOwn, Owners } from './owners.ts'
import {
  type Divider,
  dividerOf,
  inheritedValue,
  neither,
  type Parent,
  type Sides,
  sidesOf,
} from './rules.ts'
import { readChildMembers } from './steps.ts'
import { isCounter, Totals } from './totals.ts'

/** The ranges in the order of the scan. The first three have the owners. */
const sections: readonly (readonly [from: string, to: string])[] = [
  [prefixes.header, endOf(prefixes.header)],
  [prefixes.group, endOf(prefixes.group)],
  [prefixes.partition, endOf(prefixes.partition)],
  ['\0', prefixes.header],
  [endOf(prefixes.header), prefixes.group],
  [endOf(prefixes.partition), '\xff'],
]
const ownerSections = 3
const sectionsByCode = Array.from({ length: 256 }, (_, code) =>
  sections.findIndex(([from, to]) => from.charCodeAt(0) <= code && code < to.charCodeAt(0)),
)

const generationPrefixes = [prefixes.generationSize, prefixes.garbage, ...elementPrefixes]

/** A large row counts as several. */
const costOf = (value: Bytes | undefined) => 1 + ((value?.length ?? 0) >> 10)

/** A range of rows with one prefix. Each row that `store` has in it must be renewed. */
interface Range {
  readonly store: RowStore
  from: string
  readonly to: string
  renewed: number
}

export class Halves {
  copiedRows = 0
  private readonly parent: RowStore
  private readonly children: Children
  private readonly owners: Owners
  private readonly totals: readonly Totals[]
  private readonly divider: Divider
  private section = 0
  private cursor = sections[0]![0]
  private readonly notedOwners = new Set<string>()
  private readonly noted = new Set<string>()
  /** The generations whose owners have changed in this step, with the children that had their rows before. */
  private readonly moved = new Map<string, Sides>()
  private readonly ranges = new Set<Range>()

  /** The children must be empty. */
  constructor(parent: RowStore, children: Children, place: Parent) {
    this.parent = parent
    this.children = children
    this.owners = new Owners(children)
    this.totals = children.map(child => new Totals(child))
    this.divider = dividerOf(place, generation => this.owners.sidesOf(generation))
  }

  /** The number of rows that wait for their renewal. The current range is assumed to have as many left as it has renewed so far. */
  get pendingRows(): number {
    const [current] = this.ranges
    return this.notedOwners.size + this.noted.size + this.ranges.size + (current?.renewed ?? 0)
  }

  /** The range in which the scan continues, or null after its end. */
  get unscanned(): readonly [from: string, to: string] | null {
    const section = sections[this.section]
    return section === undefined ? null : [this.cursor, section[1]]
  }

  /** Must be called for each row that the parent puts or deletes. */
  note(row: string): void {
    if (this.isScanned(row)) (mayOwn(row) ? this.notedOwners : this.noted).add(row)
  }

  /** Copies and renews about `rowsMax` rows, and returns true if none are left. It must not run within an entry. */
  step(rowsMax: number): boolean {
    for (const totals of this.totals) totals.noteFlush(this.parent)
    // Owners come first, or the elements of a new collection would be taken for garbage and copied later.
    let left = this.renewNoted(this.notedOwners, rowsMax)
    this.queueMoved()
    // However busy the parent is, the ranges and the scan advance.
    left = this.renewNoted(this.noted, left)
    left = this.renewRanges(Math.max(left, rowsMax / 4))
    this.scan(Math.max(left, rowsMax / 4))
    for (const totals of this.totals) totals.write()
    return this.isCurrent
  }

  /** Writes the computed rows. The parent must not have changed since `step` returned true. */
  finish(): void {
    assert(this.isCurrent, 'the children are finished before they have all rows')
    const { parent, divider } = this
    const added = readChildMembers(parent)?.fenceEvents ?? []
    for (const [child, rows] of this.children.entries()) {
      const side = 1 << child
      this.totals[child]!.finish(parent, each => divider.ofDatabase(each) === side, !this.owners.hasShared)
      redirectFences(rows, key => divider.ofName(key) === side, added)
    }
  }

  private get isCurrent(): boolean {
    return this.section === sections.length && this.pendingRows === 0
  }

  private isScanned(row: string): boolean {
    const section = sectionsByCode[row.charCodeAt(0)]!
    return section < this.section || (section === this.section && row < this.cursor)
  }

  private scan(rowsMax: number): void {
    let left = rowsMax
    while (this.section < sections.length) {
      const cursor = this.parent.range(this.cursor, sections[this.section]![1])
      for (let found = cursor.next(); found !== null; found = cursor.next()) {
        const { key: row, value } = found
        if (left <= 0) {
          this.cursor = row
          return
        }
        left -= costOf(value)
        this.copiedRows++
        if (isMark(row)) continue
        const sides = sidesOf(this.divider, row, value)
        if ((sides & 1) !== 0) this.replace(0, row, undefined, value)
        if ((sides & 2) !== 0) this.replace(1, row, undefined, value)
      }
      this.cursor = sections[++this.section]?.[0] ?? ''
    }
  }

  /** Returns what is left of `rowsMax`. */
  private renewNoted(rows: Set<string>, rowsMax: number): number {
    let left = rowsMax
    for (const row of rows) {
      if (left <= 0) break
      rows.delete(row)
      left -= this.renew(row)
    }
    return left
  }

  private queueMoved(): void {
    for (const [generation, before] of this.moved) {
      const sides = this.owners.sidesOf(generation)
      const stores = this.children.filter((_, child) => (before & ~sides & (1 << child)) !== 0)
      if ((sides & ~before) !== neither) stores.push(this.parent)
      for (const store of stores)
        for (const from of generationPrefixes.map(prefix => prefix + generation))
          this.ranges.add({ store, from, to: endOf(from), renewed: 0 })
    }
    this.moved.clear()
  }

  /** Returns what is left of `rowsMax`. */
  private renewRanges(rowsMax: number): number {
    let left = rowsMax
    for (const range of this.ranges) {
      if (left <= 0) break
      // A child must not be written while its cursor is in use.
      const rows: string[] = []
      left--
      for (const [row, value] of range.store.range(range.from, range.to)) {
        rows.push(row)
        left -= costOf(value)
        if (left <= 0) break
      }
      for (const row of rows) if (this.isScanned(row)) this.renew(row)
      range.renewed += rows.length
      if (left > 0 || rows.length === 0) this.ranges.delete(range)
      else range.from = `${rows.at(-1)}\0`
    }
    return left
  }

  /** Updates one row in both children, and returns the cost of that work. */
  private renew(row: string): number {
    if (isMark(row) || isCounter(row)) return 1
    const value = this.parent.get(row)
    const sides = value === undefined ? neither : sidesOf(this.divider, row, value)
    let cost = costOf(value)
    for (let child = 0; child < 2; child++) {
      const old = this.children[child]!.get(row)
      const wanted = (sides & (1 << child)) === 0 ? undefined : value
      cost = Math.max(cost, costOf(old))
      // A store may rely on a reply of a session being put only once (../sessions.ts).
      const isSame = old === undefined || wanted === undefined ? old === wanted : equalBytes(old, wanted)
      if (!isSame) this.replace(child, row, old, wanted)
    }
    return cost
  }

  private replace(child: number, row: string, old: Bytes | undefined, value: Bytes | undefined): void {
    if (old !== undefined) this.totals[child]!.add(row, old, -1)
    if (value !== undefined) this.totals[child]!.add(row, value, 1)
    if (mayOwn(row)) {
      const before = generationsOf(row, old)
      const after = generationsOf(row, value)
      for (const each of before) if (!after.includes(each)) this.addOwner(each, child, -1)
      for (const each of after) if (!before.includes(each)) this.addOwner(each, child, 1)
    }
    if (value === undefined) this.children[child]!.delete(row)
    else this.children[child]!.put(row, inheritedValue(row, value))
  }

  private addOwner(generation: string, child: number, change: 1 | -1): void {
    // Until the scan has passed the owners, no child has a row of any generation.
    if (this.section >= ownerSections && !this.moved.has(generation))
      this.moved.set(generation, this.owners.sidesOf(generation))
    this.owners.add(generation, child, change)
  }
}
