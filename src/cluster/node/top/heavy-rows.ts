/**
 * Finds the heaviest rows of a stream in fixed memory, by Space-Saving (Metwally, Agrawal and El Abbadi, 2005). Instead of
 * replacing the lightest row for each new one, a full table drops its lighter half, which needs no heap.
 *
 * A row's rank is an upper bound on its true weight, and its counts are a lower bound. They differ by at most `floor`, which
 * never exceeds the total weight divided by half the capacity.
 */
import type { TopSort } from '../../../base/api/top.ts'
import type { Counts, Label, Row } from './ports.ts'

interface RankedRow extends Row {
  rank: number
}

export const weightOf = ({ reads, writes, bytes, timeUs }: Counts, sort: TopSort): number =>
  sort === 'bytes' ? bytes : sort === 'time' ? timeUs : reads + writes

export function addCounts(to: Counts, { reads, writes, bytes, timeUs }: Counts): void {
  to.reads += reads
  to.writes += writes
  to.bytes += bytes
  to.timeUs += timeUs
}

/** Most labels are keys of database 0, which need no new string. No such name has a character above U+00FF. */
export function idOf({ kind, name, database, partition, user }: Label): string {
  return kind === 'key' && database === 0 ? name : `${kind} ${partition ?? user ?? database}\u0100${name}`
}

export class HeavyRows {
  private rows = new Map<string, RankedRow>()
  private readonly sort: TopSort
  private readonly capacity: number
  /** The highest rank that was dropped. */
  private floor = 0

  constructor(sort: TopSort, capacity: number) {
    this.sort = sort
    this.capacity = capacity
  }

  add(added: Row): void {
    const { label, shard } = added
    const id = idOf(label)
    let row = this.rows.get(id)
    if (row === undefined) {
      if (this.rows.size >= this.capacity) this.dropLighterHalf()
      row = { label, shard, reads: 0, writes: 0, bytes: 0, timeUs: 0, rank: this.floor }
      this.rows.set(id, row)
    }
    if (row.shard !== shard) row.shard = null
    row.rank += weightOf(added, this.sort)
    addCounts(row, added)
  }

  heaviest(count: number): Row[] {
    const { sort } = this
    return [...this.rows.values()].sort((a, b) => weightOf(b, sort) - weightOf(a, sort)).slice(0, count)
  }

  private dropLighterHalf(): void {
    const { rows } = this
    const ranks = new Float64Array(rows.size)
    let count = 0
    for (const { rank } of rows.values()) ranks[count++] = rank
    this.floor = ranks.sort()[count >> 1]!
    this.rows = new Map()
    for (const [id, row] of rows) if (row.rank > this.floor) this.rows.set(id, row)
  }
}
