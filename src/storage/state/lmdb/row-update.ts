/** Writes packed rows and tombstones (row-codec.ts) to LMDB in key order, without creating a string or an object for each. */
import type { DatabaseOptions } from 'lmdb'
import { type Bytes, compareRanges, latin1Of, readUint32LE } from '../../../base/lib/bytes.ts'
import { ReadAhead } from '../pages/read-ahead.ts'
import {
  checksumBytes,
  headBytes,
  keyBytesMax,
  packedChecksum,
  type RowDigest,
  tombstone,
} from '../row-codec.ts'
import type { Root } from './lmdb-env.ts'

/**
 * LMDB splits a full last page by moving its last row along with the new one. Large rows that arrive in key order, as in a doubling,
 * would therefore leave their pages up to two thirds empty. Appending moves no row.
 */
const appendedBytesMin = 512
const appending = { append: true }

interface Block {
  readonly bytes: Bytes
  readonly view: DataView
  /** lmdb-js writes the range [start, end) of a value that has these fields. They count from the start of the buffer. */
  readonly value: Bytes & { start: number; end: number }
  unwrittenRows: number
}

export class RowUpdate {
  readonly length: number
  private readonly blocks: readonly Block[]
  /** For each row: its block, the start of its key and the end of its key. */
  private readonly rows: number[] = []
  /** The positions in `rows`, in key order. Writing in that order fills adjacent pages. */
  private readonly order: Uint32Array

  /** Of equal keys, the later one wins. Throws the result of `fail` if the lengths are inconsistent. */
  constructor(packed: readonly Bytes[], fail: (what: string) => Error) {
    const { rows } = this
    this.blocks = packed.map(({ buffer, byteOffset, length }) => ({
      bytes: new Uint8Array(buffer, byteOffset, length),
      view: new DataView(buffer, byteOffset, length),
      value: Object.assign(new Uint8Array(buffer), { start: 0, end: 0 }),
      unwrittenRows: 0,
    }))
    const { blocks } = this
    for (const [number, { bytes, view }] of blocks.entries())
      for (let at = 0; at < bytes.length; ) {
        const keyAt = at + headBytes
        if (keyAt > bytes.length) throw fail('truncated row')
        const keyEnd = keyAt + view.getUint32(at, true)
        const valueLength = view.getUint32(at + 4, true)
        at = valueLength === tombstone ? keyEnd : keyEnd + checksumBytes + valueLength
        if (keyEnd === keyAt || keyEnd - keyAt > keyBytesMax || at > bytes.length)
          throw fail('invalid row length')
        rows.push(number, keyAt, keyEnd)
        blocks[number]!.unwrittenRows++
      }
    this.length = rows.length / 3
    this.order = new Uint32Array(this.length).map((_, i) => 3 * i)
    this.order.sort(
      (a, b) =>
        compareRanges(
          blocks[rows[a]!]!.bytes,
          rows[a + 1]!,
          rows[a + 2]!,
          blocks[rows[b]!]!.bytes,
          rows[b + 1]!,
          rows[b + 2]!,
        ) || a - b,
    )
  }

  /** The key at a position in key order. */
  keyAt(position: number): string {
    const { rows } = this
    const row = this.order[position]!
    return latin1Of(this.blocks[rows[row]!]!.bytes, rows[row + 1]!, rows[row + 2]!)
  }

  /**
   * Must be called in a write transaction. It computes each checksum, and stores it in the block with the salt. `onWritten` gets
   * each block as soon as LMDB has copied its rows.
   */
  write(root: Root, name: string, salt: number, digest: RowDigest, onWritten?: (block: Bytes) => void): void {
    const { blocks, rows, order } = this
    const writeKey = (row: number, target: Bytes, position: number) => {
      const { bytes } = blocks[rows[row]!]!
      let at = position
      for (let i = rows[row + 1]!, end = rows[row + 2]!; i < end; i++) target[at++] = bytes[i]!
      return at
    }
    const options = { encoding: 'binary', keyEncoder: { writeKey, readKey: () => 0 }, cache: false }
    const database = root.openDB<Bytes, number>(name, options as DatabaseOptions)
    const ahead = new ReadAhead(root, name)
    for (let position = 0; position < order.length; position++) {
      ahead.update(this, position)
      const row = order[position]!
      const block = blocks[rows[row]!]!
      const { view, value } = block
      const keyAt = rows[row + 1]!
      const keyEnd = rows[row + 2]!
      const valueLength = view.getUint32(keyAt - 4, true)
      const old = database.getBinaryFast(row)
      // Subtract the stored checksum. Verifying it against the old value is left to readers.
      if (old !== undefined) digest.remove((readUint32LE(old, 0) ^ salt) >>> 0)
      if (valueLength === tombstone) {
        if (old !== undefined) void database.remove(row)
      } else {
        const end = keyEnd + checksumBytes + valueLength
        const checksum = packedChecksum(view, keyAt, keyEnd, end)
        view.setUint32(keyEnd, checksum ^ salt, true)
        value.start = view.byteOffset + keyEnd
        value.end = view.byteOffset + end
        // `putSync` is declared void, but returns whether it wrote the row. An append fails unless the key is the last in the database.
        const isNewAndLarge = old === undefined && valueLength >= appendedBytesMin
        if (!isNewAndLarge || (database.putSync(row, value, appending) as unknown) !== true)
          void database.put(row, value)
        digest.add(checksum)
      }
      if (--block.unwrittenRows === 0) onWritten?.(block.bytes)
    }
  }
}
