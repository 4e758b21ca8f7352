import { RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { databaseAt, namespaceAt } from '../../core/keyspace/rows/image.ts'
import { checksumBytes, headBytes } from '../../storage/state/row-codec.ts'

/** Walks a block of packed rows (storage/state/row-codec.ts) without creating anything for the rows that are passed over. */
export class RowCursor {
  readonly block: Buffer
  private readonly where: string
  /** The row is at [start, end), and its key at [keyAt, keyEnd). */
  start = 0
  end = 0
  keyAt = 0
  keyEnd = 0
  /** The position of the row's namespace, which follows the prefix of its database. */
  namespaceAt = 0

  constructor(block: Buffer, where: string) {
    this.block = block
    this.where = where
  }

  /** Returns false after the last row. Throws CORRUPT. */
  next(): boolean {
    const { block, end: start } = this
    if (start === block.length) return false
    this.start = start
    this.keyAt = start + headBytes
    if (this.keyAt > block.length) throw this.truncated()
    this.keyEnd = this.keyAt + block.readUInt32LE(start)
    this.end = this.keyEnd + checksumBytes + block.readUInt32LE(start + 4)
    this.namespaceAt = namespaceAt(block, this.keyAt)
    if (this.end > block.length || this.namespaceAt >= this.keyEnd) throw this.truncated()
    return true
  }

  get database(): number {
    return databaseAt(this.block, this.keyAt)
  }

  get row(): string {
    return this.block.toString('latin1', this.keyAt, this.keyEnd)
  }

  /** A view of the row key after its namespace. */
  get name(): Buffer {
    return this.block.subarray(this.namespaceAt + 1, this.keyEnd)
  }

  get valueAt(): number {
    return this.keyEnd + checksumBytes
  }

  /** A view of the value. */
  get value(): Bytes {
    return this.block.subarray(this.valueAt, this.end)
  }

  /** Compares the row keys, like a comparator of `sort`. */
  compare(other: RowCursor): number {
    const length = Math.min(this.keyEnd - this.keyAt, other.keyEnd - other.keyAt)
    for (let i = 0; i < length; i++) {
      const difference = this.block[this.keyAt + i]! - other.block[other.keyAt + i]!
      if (difference !== 0) return difference
    }
    return this.keyEnd - this.keyAt - (other.keyEnd - other.keyAt)
  }

  private truncated(): RoundhouseError {
    return new RoundhouseError('CORRUPT', { where: this.where, what: 'truncated row' })
  }
}
