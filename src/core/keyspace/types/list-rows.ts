/**
 * A list in rows. Each element is a row keyed by its position, and positions start in the middle of the safe integers. The
 * header stores the half-open range [head, tail), which has no gaps:
 *
 * ```
 *   header  head 2^52 - 2                                          tail 2^52 + 2
 *              ▼                                                      ▼
 *   rows      l…(2^52-2) "a"   l…(2^52-1) "b"   l…(2^52) "c"   l…(2^52+1) "d"
 * ```
 * Access to either end, to an index and to the length is O(1), and a range costs its length. A large trim only moves
 * head and tail and writes a garbage row with the key's name. The sweep deletes the rows outside the range later,
 * unless a push has reused them. Removing or inserting in the middle shifts the elements on one side.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import { type Cursor, Row } from '../rows/cursor.ts'
import { type ListHeader, numberKey, prefixes, readNumber } from '../rows/rows.ts'
import type { End, ListForm, ListWalk, Removal } from './list-forms.ts'

const origin = 2 ** 52

const missingText = 'one of its elements is missing'

/** The most rows that a trim deletes itself. A larger trim leaves them to the sweep. */
const trimRowsMax = limits.sweepRowsMax

/** A cursor moves only forward, so a walk from the tail reads growing windows. One that is too large ends that. */
const windowLimits = { rowsFirst: 8, rowsMax: 512, bytesMax: 1024 * 1024 } as const

export function newList(generation: string): ListHeader {
  return { type: 'list', revision: 0, expiresAtMs: null, generation, head: origin, tail: origin }
}

export class ListRows implements ListForm {
  readonly header: ListHeader
  private readonly keys: Keys
  private readonly name: string
  private readonly prefix: string

  constructor(keys: Keys, name: string, header: ListHeader) {
    this.keys = keys
    this.name = name
    this.header = header
    this.prefix = prefixes.element + header.generation
  }

  rowOf(position: number): string {
    return this.prefix + numberKey(position)
  }

  /** An earlier entry must read and write the same rows as it did in its release. */
  private get isOfEarlierLevel(): boolean {
    return this.keys.level < featureLevels.orderedReads
  }

  private element(position: number): Bytes {
    const value = this.keys.rows.get(this.rowOf(position))
    if (value === undefined) throw this.keys.damaged(this.name, missingText)
    return value
  }

  push(values: readonly Bytes[], end: End): void {
    const { header } = this
    for (const value of values)
      this.keys.rows.put(this.rowOf(end === 'head' ? --header.head : header.tail++), value)
  }

  pop(end: End, count: number): Bytes[] {
    const { header } = this
    const values: Bytes[] = []
    let bytes = 0
    for (let i = 0; i < count; i++) {
      const position = end === 'head' ? header.head++ : --header.tail
      const value = this.element(position)
      bytes += value.length
      if (bytes > limits.replyBytesMax)
        throw new RoundhouseError('REPLY_TOO_LARGE', { max: limits.replyBytesMax, hint: 'pop fewer at once' })
      values.push(value)
      this.keys.rows.delete(this.rowOf(position))
    }
    return values
  }

  at(index: number): Bytes | undefined {
    const value = this.keys.rows.get(this.rowOf(this.header.head + index))
    if (value === undefined) this.keys.rejectDamage(this.name, missingText)
    return value
  }

  set(index: number, value: Bytes): void {
    this.keys.rows.put(this.rowOf(this.header.head + index), value)
  }

  range(from: number, to: number): Cursor {
    const { keys } = this
    const { head } = this.header
    let missing = to - from
    return keys.rows.range(this.rowOf(head + from), this.rowOf(head + to)).filter(
      () => {
        missing--
        return true
      },
      () => void (missing > 0 && keys.rejectDamage(this.name, missingText)),
    )
  }

  keep(from: number, to: number): void {
    const { header } = this
    const { rows } = this.keys
    const { head, tail } = header
    header.head = head + from
    header.tail = head + to
    if (tail - head - (to - from) > trimRowsMax)
      rows.put(prefixes.garbage + header.generation, fromLatin1(this.name))
    else {
      for (let position = head; position < header.head; position++) rows.delete(this.rowOf(position))
      for (let position = header.tail; position < tail; position++) rows.delete(this.rowOf(position))
    }
  }

  walk(step: 1 | -1): ListWalk {
    const { head, tail } = this.header
    if (this.isOfEarlierLevel) return this.lookUpFrom(step === 1 ? head : tail - 1, step)
    return step === 1 ? this.walkRange(head, tail) : this.walkBack()
  }

  private lookUpFrom(first: number, step: 1 | -1): ListWalk {
    const row = new Row()
    let position = first - step
    return () => {
      position += step
      const value = this.element(position)
      row.setValue(value, 0, value.length)
      return row
    }
  }

  private walkRange(from: number, to: number): ListWalk {
    const cursor = this.keys.rows.range(this.rowOf(from), this.rowOf(to))
    let position = from
    return () => {
      const row = cursor.next()
      if (row === null || readNumber(row.keyBytes, row.keyEnd - 8) !== position++)
        throw this.keys.damaged(this.name, missingText)
      return row
    }
  }

  private walkBack(): ListWalk {
    const { head, tail } = this.header
    const row = new Row()
    let window = new Slices()
    let windowAt = tail
    let position = tail
    let lookUp: ListWalk | null = null
    return () => {
      if (lookUp === null && --position < windowAt) {
        const rows = Math.min(windowLimits.rowsMax, Math.max(windowLimits.rowsFirst, 2 * window.length))
        windowAt = Math.max(head, position + 1 - rows)
        window = new Slices(rows)
        const next = this.walkRange(windowAt, position + 1)
        while (windowAt + window.length <= position && window.bytes <= windowLimits.bytesMax) {
          const { valueBytes, valueAt, valueEnd } = next()
          window.add(valueBytes, valueAt, valueEnd)
        }
        if (window.bytes > windowLimits.bytesMax) lookUp = this.lookUpFrom(position, -1)
      }
      if (lookUp !== null) return lookUp()
      const at = position - windowAt
      row.setValue(window.source(at), window.from(at), window.to(at))
      return row
    }
  }

  /** Closes the gaps by shifting either the elements up to the last removed one, or those from the first one on. */
  remove(removal: Removal): void {
    const { step, removed, others } = removal
    const { header } = this
    const { rows } = this.keys
    const length = header.tail - header.head
    const first = step === 1 ? header.head : header.tail - 1
    const rowAt = (visited: number) => this.rowOf(first + step * visited)
    const start = removed[0]!
    const end = removed.at(-1)! + 1
    const freesFarEnd = !this.isOfEarlierLevel && length - start < end && this.visitRest(removal, length)
    if (freesFarEnd) {
      for (let i = start; i < others.length; i++) rows.put(rowAt(i), others.view(i))
      for (let i = others.length; i < length; i++) rows.delete(rowAt(i))
    } else
      for (let i = 0; i < end; i++)
        if (i < removed.length) rows.delete(rowAt(i))
        else rows.put(rowAt(i), others.view(i - removed.length))
    if ((step === 1) === freesFarEnd) header.tail -= removed.length
    else header.head += removed.length
  }

  /** Returns false if the remaining elements are too large to move. */
  private visitRest({ walk, removed, others }: Removal, length: number): boolean {
    while (removed.length + others.length < length) {
      const { valueBytes, valueAt, valueEnd } = walk()
      others.add(valueBytes, valueAt, valueEnd)
      if (others.bytes > limits.movedBytesMax) return false
    }
    return true
  }

  insert(index: number, value: Bytes): void {
    const { header } = this
    const { rows } = this.keys
    const at = header.head + index
    if (!this.isOfEarlierLevel && header.tail - at < index) {
      for (let position = header.tail++; position > at; position--)
        rows.put(this.rowOf(position), this.element(position - 1))
      rows.put(this.rowOf(at), value)
      return
    }
    for (let position = header.head--; position < at; position++)
      rows.put(this.rowOf(position - 1), this.element(position))
    rows.put(this.rowOf(at - 1), value)
  }
}
