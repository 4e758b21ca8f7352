/** A block is split beyond this many rows, which bounds what an insert moves. */
const blockRowsMax = 256

/** Compares the key of a row with the key that is being looked for. It is negative if the row sorts first. */
export type Comparison = (row: number) => number

/** Row numbers in the order of their keys: a list of sorted blocks, none of them empty. */
export class RowOrder {
  readonly blocks: number[][] = []
  /** Counts the changes, after which a position is no longer valid. */
  version = 0
  /** The result of the last `seek`. `block` is the number of blocks if all rows sort first. */
  block = 0
  index = 0

  static of(numbers: Int32Array): RowOrder {
    const order = new RowOrder()
    for (let at = 0; at < numbers.length; at += blockRowsMax)
      order.blocks.push(Array.from(numbers.subarray(at, at + blockRowsMax)))
    return order
  }

  toArray(): Int32Array<ArrayBuffer> {
    const numbers = new Int32Array(this.blocks.reduce((sum, { length }) => sum + length, 0))
    let at = 0
    for (const rows of this.blocks) {
      numbers.set(rows, at)
      at += rows.length
    }
    return numbers
  }

  /** Finds the first row that does not sort before the key. */
  seek(compare: Comparison): void {
    const { blocks } = this
    let low = 0
    for (let high = blocks.length; low < high; ) {
      const middle = (low + high) >> 1
      const block = blocks[middle]!
      if (compare(block[block.length - 1]!) < 0) low = middle + 1
      else high = middle
    }
    this.block = low
    const rows = blocks[low]
    low = 0
    for (let high = rows === undefined ? 0 : rows.length - 1; low < high; ) {
      const middle = (low + high) >> 1
      if (compare(rows![middle]!) < 0) low = middle + 1
      else high = middle
    }
    this.index = low
  }

  /** Like `seek`, as one number. Positions count every block as full, so some have no row. */
  positionOf(compare: Comparison): number {
    this.seek(compare)
    return this.block * blockRowsMax + this.index
  }

  at(position: number): number | undefined {
    return this.blocks[Math.floor(position / blockRowsMax)]?.[position % blockRowsMax]
  }

  /** Adds new rows, which are sorted. Neighbors among them often stay neighbors, and then need no search. */
  insertAll(rows: readonly number[], comparisonWith: (row: number) => Comparison): void {
    if (rows.length > 0) this.version++
    let isBehindPrevious = false
    for (const row of rows) {
      const compare = comparisonWith(row)
      if (isBehindPrevious && compare(this.blocks[this.block]![this.index]!) > 0) this.insertAtSeek(row)
      else isBehindPrevious = this.insert(row, compare)
    }
  }

  /** `compare` looks for the key of the row, which must be new. Returns false if it becomes the last. */
  private insert(row: number, compare: Comparison): boolean {
    const { blocks } = this
    const last = blocks[blocks.length - 1]
    // Most keys start with a revision or a time, so they arrive in order.
    if (last === undefined || compare(last[last.length - 1]!) < 0) {
      if (last === undefined || last.length >= blockRowsMax) blocks.push([row])
      else last.push(row)
      return false
    }
    this.seek(compare)
    this.insertAtSeek(row)
    return true
  }

  /** Inserts the row in front of the one that `seek` has found, and keeps `block` and `index` on that one. */
  private insertAtSeek(row: number): void {
    const { blocks } = this
    const rows = blocks[this.block]!
    rows.splice(this.index++, 0, row)
    if (rows.length <= blockRowsMax) return
    const half = blockRowsMax / 2
    blocks.splice(this.block + 1, 0, rows.splice(half))
    if (this.index < half) return
    this.block++
    this.index -= half
  }

  /** `compare` looks for the key of a row that is in the order. */
  remove(compare: Comparison): void {
    this.seek(compare)
    this.version++
    const rows = this.blocks[this.block]!
    if (rows.length === 1) this.blocks.splice(this.block, 1)
    else rows.splice(this.index, 1)
  }

  /** Replaces each row's number. */
  renumber(numbers: Int32Array): void {
    for (const rows of this.blocks) for (let i = 0; i < rows.length; i++) rows[i] = numbers[rows[i]!]!
  }
}
