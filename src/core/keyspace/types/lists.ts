import { LimitError } from '../../../base/errors.ts'
import { type Bytes, compareRanges, toLatin1 } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import { checkGrowth, type Keys, sizeOf } from '../keys.ts'
import { type Cursor, noRows, type Row } from '../rows/cursor.ts'
import { itemBytesOf } from '../rows/packed-items.ts'
import { isPacked, type ListHeader } from '../rows/rows.ts'
import { type FormMakers, Forms } from './forms.ts'
import { type End, type ListForm, PackedList } from './list-forms.ts'
import { ListRows, newList } from './list-rows.ts'

/** A `step` of -1 searches from the tail. A `countMax` or `visitedMax` of 0 means unlimited. */
export interface ListSearch {
  readonly step: 1 | -1
  readonly skip: number
  readonly countMax: number
  readonly visitedMax: number
}

const listForms: FormMakers<'list', ListForm> = {
  type: 'list',
  create: newList,
  open: (keys, name, header) =>
    isPacked(header) ? new PackedList(header) : new ListRows(keys, name, header),
  fill: (form, items) => form.push(items.cursor(0, items.count, 1).values(), 'tail'),
}

/** Lists, in either form (list-forms.ts). A negative index counts from the tail, starting at -1. */
export class Lists {
  private readonly keys: Keys
  private readonly forms: Forms<'list', ListForm>

  constructor(keys: Keys) {
    this.keys = keys
    this.forms = new Forms(keys, listForms)
  }

  /** Pushes the values in order and returns the new length. Throws WRONG_TYPE. */
  push(key: Bytes, values: readonly Bytes[], end: End): number {
    const name = toLatin1(key)
    const found = this.forms.findOrCreate(name, values, itemBytesOf)
    checkGrowth(found.header, values.length)
    const bytes = values.reduce((sum, value) => sum + itemBytesOf(value), 0)
    const list = this.forms.withSpace(name, found, values.length, bytes)
    list.push(values, end)
    this.keys.store(name, list.header)
    return sizeOf(list.header)
  }

  /**
   * Pops up to `count` elements, outermost first. Returns undefined if the key is missing. Throws WRONG_TYPE,
   * REPLY_TOO_LARGE.
   */
  pop(key: Bytes, end: End, count: number): Bytes[] | undefined {
    const name = toLatin1(key)
    const list = this.forms.find(name)
    if (list === undefined) return undefined
    const taken = Math.min(count, sizeOf(list.header))
    this.keys.checkReplySize(taken, 'what is popped', 'pop fewer at once')
    const values = list.pop(end, taken)
    if (taken > 0) this.keys.settle(name, list.header)
    return values
  }

  /** Returns 0 if the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    const header = this.keys.findTyped(toLatin1(key), 'list')
    return header === undefined ? 0 : sizeOf(header)
  }

  /** Throws WRONG_TYPE. */
  at(key: Bytes, index: number): Bytes | undefined {
    const list = this.forms.find(toLatin1(key))
    const found = list && indexIn(list, index)
    return found === undefined ? undefined : list!.at(found)
  }

  /** Throws WRONG_TYPE. */
  setAt(key: Bytes, index: number, value: Bytes): 'done' | 'no-key' | 'out-of-range' {
    const name = toLatin1(key)
    const found = this.forms.find(name)
    if (found === undefined) return 'no-key'
    const at = indexIn(found, index)
    if (at === undefined) return 'out-of-range'
    const growth = isPacked(found.header) ? value.length - found.at(at)!.length : 0
    const list = this.forms.withSpace(name, found, 0, growth)
    list.set(at, value)
    this.keys.store(name, list.header)
    return 'done'
  }

  /** The elements `start` to `stop`, inclusive, as values. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
  range(key: Bytes, start: number, stop: number): Cursor {
    const list = this.forms.find(toLatin1(key))
    if (list === undefined) return noRows
    const { from, to } = windowOf(list, start, stop)
    if (from >= to) return noRows
    this.keys.checkReplySize(to - from, 'the range', 'ask for a shorter one')
    return list.range(from, to)
  }

  /**
   * Keeps only the elements `start` to `stop`, inclusive. The cost is bounded however many are dropped. Throws
   * WRONG_TYPE.
   */
  trim(key: Bytes, start: number, stop: number): void {
    const name = toLatin1(key)
    const list = this.forms.find(name)
    if (list === undefined) return
    const { from, to } = windowOf(list, start, stop)
    if (from >= to) {
      this.keys.remove(name, list.header)
      return
    }
    list.keep(from, to)
    this.keys.store(name, list.header)
  }

  /**
   * Removes elements equal to `value` and returns how many: the first `count` from the head, the first -`count` from
   * the tail, or all if `count` is 0. The search stops as early as possible. Throws WRONG_TYPE, and INVALID_ARGUMENT if it
   * would visit more than one command may.
   */
  removeEqual(key: Bytes, count: number, value: Bytes): number {
    const name = toLatin1(key)
    const list = this.forms.find(name)
    if (list === undefined) return 0
    const { rowsVisitedMax, movedBytesMax } = this.keys.limits
    const length = sizeOf(list.header)
    const step = count < 0 ? -1 : 1
    const wanted = count === 0 ? Number.POSITIVE_INFINITY : Math.abs(count)
    const walk = list.walk(step)
    const removed: number[] = []
    const others = new Slices(count === 0 ? length : 0)
    let bytes = 0
    for (let visited = 0; visited < length && removed.length < wanted; visited++) {
      const element = walk()
      bytes += element.valueLength
      if (visited >= rowsVisitedMax || bytes > movedBytesMax)
        throw new LimitError('INVALID_ARGUMENT', {
          what: `removal from the middle of a list of ${length} elements`,
          accepted: `what is found within ${rowsVisitedMax} elements and ${movedBytesMax} bytes of its end`,
        })
      if (hasValue(element, value)) removed.push(visited)
      else others.add(element.valueBytes, element.valueAt, element.valueEnd)
    }
    if (removed.length === 0) return 0
    list.remove({ step, walk, removed, others })
    this.keys.settle(name, list.header)
    return removed.length
  }

  /**
   * Inserts `value` next to the first element equal to `pivot`. Returns the new length, -1 if the pivot is not found, or 0 if
   * the key is missing. Throws WRONG_TYPE, and INVALID_ARGUMENT if it would visit more than one command may.
   */
  insertBeside(key: Bytes, pivot: Bytes, value: Bytes, side: 'before' | 'after'): number {
    const name = toLatin1(key)
    const found = this.forms.find(name)
    if (found === undefined) return 0
    checkGrowth(found.header, 1)
    const [index] = this.find(found, pivot, { step: 1, skip: 0, countMax: 1, visitedMax: 0 })
    if (index === undefined) return -1
    const list = this.forms.withSpace(name, found, 1, itemBytesOf(value))
    list.insert(side === 'after' ? index + 1 : index, value)
    this.keys.store(name, list.header)
    return sizeOf(list.header)
  }

  /**
   * Returns the indexes, counted from the head, of elements equal to `value`, in search order. Throws WRONG_TYPE,
   * INVALID_ARGUMENT.
   */
  positions(key: Bytes, value: Bytes, search: ListSearch): number[] {
    const list = this.forms.find(toLatin1(key))
    return list === undefined ? [] : this.find(list, value, search)
  }

  private find(list: ListForm, value: Bytes, { step, skip, countMax, visitedMax }: ListSearch): number[] {
    const { limits } = this.keys
    const length = sizeOf(list.header)
    const walk = list.walk(step)
    const found: number[] = []
    let skipped = 0
    const end = visitedMax === 0 ? length : Math.min(length, visitedMax)
    for (let visited = 0; visited < end; visited++) {
      if (visited >= limits.rowsVisitedMax)
        throw new LimitError('INVALID_ARGUMENT', {
          what: `search in a list of ${length} elements`,
          accepted: `what is found within ${limits.rowsVisitedMax} elements of its end`,
        })
      if (!hasValue(walk(), value) || skipped++ < skip) continue
      found.push(step === 1 ? visited : length - 1 - visited)
      if (found.length === countMax) break
    }
    return found
  }

  /** Replaces the list's elements and keeps its expiry. Throws WRONG_TYPE. */
  replace(key: Bytes, values: readonly Bytes[]): void {
    const name = toLatin1(key)
    const old = this.keys.findTyped(name, 'list')
    this.keys.clear(name)
    this.push(key, values, 'tail')
    if (old !== undefined) this.keys.store(name, this.keys.load(name)!, old.expiresAtMs)
  }

  /** Copies the rows of the list `name` into a new list. */
  copy(name: string, from: ListHeader): ListHeader {
    const { keys } = this
    const source = new ListRows(keys, name, from)
    const elements = keys.collect(source.rowOf(from.head), source.rowOf(from.tail))
    keys.checkCount(name, elements.length, from.tail - from.head, 'elements')
    const copy = new ListRows(keys, name, newList(keys.birth()))
    copy.push(
      elements.map(([, value]) => value),
      'tail',
    )
    return copy.header
  }
}

function hasValue({ valueBytes, valueAt, valueEnd }: Row, value: Bytes): boolean {
  return (
    valueEnd - valueAt === value.length &&
    compareRanges(valueBytes, valueAt, valueEnd, value, 0, value.length) === 0
  )
}

function indexIn({ header }: ListForm, index: number): number | undefined {
  const length = sizeOf(header)
  const found = index < 0 ? length + index : index
  return found >= 0 && found < length ? found : undefined
}

/** Converts `start` to `stop` into a half-open range of indexes, which is empty if `from >= to`. */
function windowOf({ header }: ListForm, start: number, stop: number): { from: number; to: number } {
  const length = sizeOf(header)
  const from = Math.max(0, start < 0 ? length + start : start)
  const to = Math.min(length, (stop < 0 ? length + stop : stop) + 1)
  return { from, to }
}
