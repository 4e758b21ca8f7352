import { LimitError, RoundhouseError } from '../../errors.ts'
import { type Bytes, equalBytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { checkGrowth, type Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import { type ListHeader, numberKey, prefixes } from '../rows/rows.ts'

/**
 * Lists. Each element is a row keyed by its position, and positions start in the middle of the safe integers. The
 * header stores the half-open range [head, tail), which has no gaps:
 *
 * ```
 *   header  head 2^52 - 2                                          tail 2^52 + 2
 *              ▼                                                      ▼
 *   rows      l…(2^52-2) "a"   l…(2^52-1) "b"   l…(2^52) "c"   l…(2^52+1) "d"
 * ```
 * Access to either end, to an index and to the length is O(1), and a range costs its length. A large trim only moves
 * head and tail and writes a garbage row with the key's name. The sweep deletes the rows outside the range later,
 * unless a push has reused them. Removing from the middle shifts the elements on one side, and is limited by
 * `rowsVisitedMax`.
 */
const origin = 2 ** 52

const missingText = 'one of its elements is missing'

export type End = 'head' | 'tail'

/** The most rows that a trim deletes itself. A larger trim leaves them to the sweep. */
const trimRowsMax = limits.sweepRowsMax

/** A `step` of -1 searches from the tail. A `countMax` or `visitedMax` of 0 means unlimited. */
export interface ListSearch {
  readonly step: 1 | -1
  readonly skip: number
  readonly countMax: number
  readonly visitedMax: number
}

export class Lists {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  /** Pushes the values in order and returns the new length. Throws WRONG_TYPE. */
  push(key: Bytes, values: readonly Bytes[], end: End): number {
    const name = toLatin1(key)
    const header = this.keys.findOrCreate(name, 'list', newList)
    checkGrowth(header, values.length)
    for (const value of values)
      this.keys.rows.put(rowOf(header, end === 'head' ? --header.head : header.tail++), value)
    this.keys.store(name, header)
    return header.tail - header.head
  }

  /**
   * Pops up to `count` elements, outermost first. Returns undefined if the key is missing. Throws WRONG_TYPE,
   * REPLY_TOO_LARGE.
   */
  pop(key: Bytes, end: End, count: number): Bytes[] | undefined {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    if (header === undefined) return undefined
    const taken = Math.min(count, header.tail - header.head)
    this.keys.checkReplySize(taken, 'what is popped', 'pop fewer at once')
    const values: Bytes[] = []
    let bytes = 0
    for (let i = 0; i < taken; i++) {
      const row = rowOf(header, end === 'head' ? header.head++ : --header.tail)
      const value = this.element(name, row)
      bytes += value.length
      if (bytes > limits.replyBytesMax)
        throw new RoundhouseError('REPLY_TOO_LARGE', { max: limits.replyBytesMax, hint: 'pop fewer at once' })
      values.push(value)
      this.keys.rows.delete(row)
    }
    if (taken > 0) this.keys.settle(name, header)
    return values
  }

  /** Returns 0 if the key is missing. Throws WRONG_TYPE. */
  count(key: Bytes): number {
    const header = this.keys.findTyped(toLatin1(key), 'list')
    return header === undefined ? 0 : header.tail - header.head
  }

  /** A negative `index` counts from the tail, starting at -1. Throws WRONG_TYPE. */
  at(key: Bytes, index: number): Bytes | undefined {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    const position = header && positionOf(header, index)
    if (position === undefined) return undefined
    const value = this.keys.rows.get(rowOf(header!, position))
    if (value === undefined) this.keys.rejectDamage(name, missingText)
    return value
  }

  private element(name: string, row: string): Bytes {
    const value = this.keys.rows.get(row)
    if (value === undefined) throw this.keys.damaged(name, missingText)
    return value
  }

  /** Throws WRONG_TYPE. */
  setAt(key: Bytes, index: number, value: Bytes): 'done' | 'no-key' | 'out-of-range' {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    if (header === undefined) return 'no-key'
    const position = positionOf(header, index)
    if (position === undefined) return 'out-of-range'
    this.keys.rows.put(rowOf(header, position), value)
    this.keys.store(name, header)
    return 'done'
  }

  /**
   * Yields the elements `start` to `stop`, inclusive. Negative indexes count from the tail. Throws WRONG_TYPE,
   * REPLY_TOO_LARGE.
   */
  *range(key: Bytes, start: number, stop: number): Generator<Bytes> {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    if (header === undefined) return
    const { from, to } = windowOf(header, start, stop)
    if (from >= to) return
    this.keys.checkReplySize(to - from, 'the range', 'ask for a shorter one')
    let missing = to - from
    for (const [, value] of this.keys.rows.range(rowOf(header, from), rowOf(header, to))) {
      missing--
      yield value
    }
    if (missing > 0) this.keys.rejectDamage(name, missingText)
  }

  /**
   * Keeps only the elements `start` to `stop`, inclusive. The cost is bounded however many are dropped. Throws
   * WRONG_TYPE.
   */
  trim(key: Bytes, start: number, stop: number): void {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    if (header === undefined) return
    const { rows } = this.keys
    const { from, to } = windowOf(header, start, stop)
    if (from >= to) {
      this.keys.remove(name, header)
      return
    }
    const { head, tail } = header
    if (from - head + (tail - to) > trimRowsMax)
      rows.put(prefixes.garbage + header.generation, fromLatin1(name))
    else {
      for (let position = head; position < from; position++) rows.delete(rowOf(header, position))
      for (let position = to; position < tail; position++) rows.delete(rowOf(header, position))
    }
    header.head = from
    header.tail = to
    this.keys.store(name, header)
  }

  /**
   * Removes elements equal to `value` and returns how many: the first `count` from the head, the first -`count` from
   * the tail, or all if `count` is 0. The search stops as early as possible, and only visited elements are shifted.
   * Throws WRONG_TYPE, and INVALID_ARGUMENT if it would visit more than one command may.
   */
  removeEqual(key: Bytes, count: number, value: Bytes): number {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    if (header === undefined) return 0
    const { rows } = this.keys
    const { head, tail } = header
    const step = count < 0 ? -1 : 1
    const wanted = count === 0 ? Number.POSITIVE_INFINITY : Math.abs(count)
    const first = step === 1 ? head : tail - 1
    const retained: Bytes[] = []
    let visited = 0
    let bytes = 0
    let removed = 0
    let moved = 0
    for (; visited < tail - head && removed < wanted; visited++) {
      const element = this.element(name, rowOf(header, first + step * visited))
      bytes += element.length
      if (visited >= this.keys.limits.rowsVisitedMax || bytes > this.keys.limits.movedBytesMax)
        throw new LimitError('INVALID_ARGUMENT', {
          what: `removal from the middle of a list of ${tail - head} elements`,
          accepted: `what is found within ${this.keys.limits.rowsVisitedMax} elements and ${this.keys.limits.movedBytesMax} bytes of its end`,
        })
      if (equalBytes(element, value)) {
        removed++
        moved = visited + 1
      } else retained.push(element)
    }
    if (removed === 0) return 0
    // Shift the surviving elements toward the unvisited part of the list, closing the gaps and freeing the end.
    for (let i = 0; i < moved; i++) {
      const row = rowOf(header, first + step * i)
      if (i < removed) rows.delete(row)
      else rows.put(row, retained[i - removed]!)
    }
    if (step === 1) header.head += removed
    else header.tail -= removed
    this.keys.settle(name, header)
    return removed
  }

  /**
   * Inserts `value` next to the first element equal to `pivot`, shifting the preceding elements toward the head.
   * Returns the new length, -1 if the pivot is not found, or 0 if the key is missing. Throws WRONG_TYPE, and
   * INVALID_ARGUMENT if it would visit more than one command may.
   */
  insertBeside(key: Bytes, pivot: Bytes, value: Bytes, side: 'before' | 'after'): number {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    if (header === undefined) return 0
    checkGrowth(header, 1)
    const { rows } = this.keys
    const found = this.find(name, header, pivot, { step: 1, skip: 0, countMax: 1, visitedMax: 0 })[0]
    if (found === undefined) return -1
    const end = header.head + found + (side === 'after' ? 1 : 0)
    for (let position = header.head; position < end; position++)
      rows.put(rowOf(header, position - 1), rows.get(rowOf(header, position))!)
    rows.put(rowOf(header, end - 1), value)
    header.head--
    this.keys.store(name, header)
    return header.tail - header.head
  }

  /**
   * Returns the indexes, counted from the head, of elements equal to `value`, in search order. Throws WRONG_TYPE,
   * INVALID_ARGUMENT.
   */
  positions(key: Bytes, value: Bytes, search: ListSearch): number[] {
    const name = toLatin1(key)
    const header = this.keys.findTyped(name, 'list')
    return header === undefined ? [] : this.find(name, header, value, search)
  }

  private find(
    name: string,
    header: ListHeader,
    value: Bytes,
    { step, skip, countMax, visitedMax }: ListSearch,
  ): number[] {
    const { limits } = this.keys
    const length = header.tail - header.head
    const found: number[] = []
    let skipped = 0
    const end = visitedMax === 0 ? length : Math.min(length, visitedMax)
    for (let visited = 0; visited < end; visited++) {
      if (visited >= limits.rowsVisitedMax)
        throw new LimitError('INVALID_ARGUMENT', {
          what: `search in a list of ${length} elements`,
          accepted: `what is found within ${limits.rowsVisitedMax} elements of its end`,
        })
      const index = step === 1 ? visited : length - 1 - visited
      if (!equalBytes(this.element(name, rowOf(header, header.head + index)), value) || skipped++ < skip)
        continue
      found.push(index)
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

  /** Copies the elements of the list `name` into a new list. */
  copy(name: string, from: ListHeader): ListHeader {
    const { rows } = this.keys
    const elements = this.keys.collect(rowOf(from, from.head), rowOf(from, from.tail))
    this.keys.checkCount(name, elements.length, from.tail - from.head, 'elements')
    const copy = newList(this.keys.birth())
    for (const [, value] of elements) rows.put(rowOf(copy, copy.tail++), value)
    return copy
  }
}

function newList(generation: string): ListHeader {
  return { type: 'list', revision: 0, expiresAtMs: null, generation, head: origin, tail: origin }
}

function rowOf(header: ListHeader, position: number): string {
  return prefixes.element + header.generation + numberKey(position)
}

function positionOf({ head, tail }: ListHeader, index: number): number | undefined {
  const position = index < 0 ? tail + index : head + index
  return position >= head && position < tail ? position : undefined
}

/** Converts the indexes `start` to `stop` into a half-open range of positions, which is empty if `from >= to`. */
function windowOf({ head, tail }: ListHeader, start: number, stop: number): { from: number; to: number } {
  const from = Math.max(head, start < 0 ? tail + start : head + start)
  const to = Math.min(tail, (stop < 0 ? tail + stop : head + stop) + 1)
  return { from, to }
}
