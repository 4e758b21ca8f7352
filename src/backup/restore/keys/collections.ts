import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { talliesOf, weightOf } from '../../../core/keyspace/check.ts'
import { decodeHeader, generationAt, type RowsHeader, readNumber } from '../../../core/keyspace/rows/rows.ts'
import type { RowCursor } from '../../format/row-cursor.ts'
import { Gathered } from './key-image.ts'

/**
 * Numbers the collections of one shard in the order of their generations, and maps each to its header and its new shard. It
 * takes about 80 bytes per collection, a fraction of what a Map would.
 */
export class Collections {
  /** Per collection: its revision; its birth and database; its new shard; the position of its header. */
  private readonly entries: number[] = []
  /** Each follows a byte with its length. */
  private readonly headers = new Gathered()
  private order = new Uint32Array(0)
  /** The total weight (keyspace/check.ts) of the elements so far. */
  private weights = new Float64Array(0)
  /** The elements of a collection are adjacent within a namespace, so one header serves many rows. */
  private last: { number: number; header: RowsHeader; tallies: ReturnType<typeof talliesOf> } | null = null

  add({ block, valueAt, end, database }: RowCursor, shard: number): void {
    const { headers } = this
    this.entries.push(...identityAt(block, generationAt(block, valueAt), database), shard, headers.length)
    headers.add(Buffer.of(end - valueAt), 0, 1)
    headers.add(block, valueAt, end)
  }

  /** Ends the additions. */
  sort(): void {
    const { entries } = this
    this.order = Uint32Array.from({ length: entries.length / 4 }, (_, i) => 4 * i).sort(
      (a, b) => entries[a]! - entries[b]! || entries[a + 1]! - entries[b + 1]!,
    )
    this.weights = new Float64Array(this.order.length)
  }

  /** Returns the number of the collection whose generation is at `at` in the cursor's block, or -1. */
  find({ block, database }: RowCursor, at: number): number {
    const [revision, rest] = identityAt(block, at, database)
    const difference = (i: number) => this.field(i, 0) - revision || this.field(i, 1) - rest
    const number = firstWhere(0, this.order.length, i => difference(i) >= 0)
    return number < this.order.length && difference(number) === 0 ? number : -1
  }

  /** Whether two keys claim the collection's generation, which only damage can cause. */
  isShared(number: number): boolean {
    return (
      number + 1 < this.order.length &&
      this.field(number, 0) === this.field(number + 1, 0) &&
      this.field(number, 1) === this.field(number + 1, 1)
    )
  }

  shardOf(number: number): number {
    return this.field(number, 2)
  }

  open(number: number) {
    if (this.last?.number === number) return this.last
    const { buffer } = this.headers
    const at = this.field(number, 3) + 1
    const header = decodeHeader(buffer.subarray(at, at + buffer[at - 1]!)) as RowsHeader
    this.last = { number, header, tallies: talliesOf(header) }
    return this.last
  }

  /** `row` is the element's row key within its database. */
  weigh(number: number, row: string, value: Bytes): void {
    this.weights[number]! += weightOf(this.open(number).tallies, row, value)
  }

  /** Returns the collections whose elements do not match their headers, once all have been weighed. */
  damaged(): Set<number> {
    const expected = (number: number) =>
      this.open(number).tallies.reduce((sum, each) => sum + each.expected, 0)
    const damaged = new Set<number>()
    for (const [number, weight] of this.weights.entries())
      if (weight !== expected(number)) damaged.add(number)
    return damaged
  }

  private field(number: number, field: number): number {
    return this.entries[this.order[number]! + field]!
  }
}

const identityAt = (block: Buffer, at: number, database: number) =>
  [readNumber(block, at), block.readUInt32BE(at + 8) * 256 + database] as const
