/** The two forms (forms.ts) of a list. Indexes count from 0 at the head, and must be within the list. */
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Slices } from '../../../base/lib/slices.ts'
import type { Cursor, Row } from '../rows/cursor.ts'
import type { PackedHeader } from '../rows/rows.ts'
import type { Form } from './forms.ts'

export type End = 'head' | 'tail'

/** Returns the next element as a row's value. It must not be called more often than the list has elements. */
export type ListWalk = () => Row

/** The visited elements of a walk, in its order. */
export interface Removal {
  readonly step: 1 | -1
  readonly walk: ListWalk
  /** How many elements had been visited before each one that is removed. There is at least one. */
  readonly removed: readonly number[]
  readonly others: Slices
}

export interface ListForm extends Form<'list'> {
  push(values: readonly Bytes[], end: End): void
  /** Returns the elements outermost first. Throws REPLY_TOO_LARGE. */
  pop(end: End, count: number): Bytes[]
  /** Only a damaged list has none. */
  at(index: number): Bytes | undefined
  set(index: number, value: Bytes): void
  /** The elements in [from, to), as values. */
  range(from: number, to: number): Cursor
  /** Drops the elements outside [from, to). */
  keep(from: number, to: number): void
  /** A step of -1 starts at the tail. */
  walk(step: 1 | -1): ListWalk
  remove(removal: Removal): void
  /** The value gets this index, which may be the length. */
  insert(index: number, value: Bytes): void
}

export class PackedList implements ListForm {
  readonly header: PackedHeader<'list'>

  constructor(header: PackedHeader<'list'>) {
    this.header = header
  }

  private splice(index: number, removed: number, inserted: readonly Bytes[] = []): void {
    this.header.items = this.header.items.splice(index, removed, inserted)
  }

  push(values: readonly Bytes[], end: End): void {
    if (end === 'head') this.splice(0, 0, values.toReversed())
    else this.splice(this.header.items.count, 0, values)
  }

  pop(end: End, count: number): Bytes[] {
    const { items } = this.header
    const values: Bytes[] = []
    for (let i = 0; i < count; i++) values.push(items.at(end === 'head' ? i : items.count - 1 - i))
    this.splice(end === 'head' ? 0 : items.count - count, count)
    return values
  }

  at(index: number): Bytes {
    return this.header.items.at(index)
  }

  set(index: number, value: Bytes): void {
    this.splice(index, 1, [value])
  }

  range(from: number, to: number): Cursor {
    return this.header.items.cursor(from, to, 1)
  }

  keep(from: number, to: number): void {
    const { count } = this.header.items
    if (to < count) this.splice(to, count - to)
    if (from > 0) this.splice(0, from)
  }

  walk(step: 1 | -1): ListWalk {
    const { items } = this.header
    const cursor = step === 1 ? items.cursor(0, items.count, 1) : items.cursor(items.count - 1, -1, -1)
    return () => cursor.next()!
  }

  remove({ step, removed }: Removal): void {
    const { count } = this.header.items
    // From the tail on, so that the other indexes stay valid.
    for (const index of step === 1 ? removed.toReversed() : removed.map(visited => count - 1 - visited))
      this.splice(index, 1)
  }

  insert(index: number, value: Bytes): void {
    this.splice(index, 0, [value])
  }
}
