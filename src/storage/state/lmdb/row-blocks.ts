/**
 * Moves packed rows (row-codec.ts) between blocks and LMDB without creating a string or an object for each.
 *
 * lmdb-js passes keys and values through a database's encoders, in buffers that it reuses. These encoders copy the bytes directly
 * to or from the block.
 */
import type { DatabaseOptions } from 'lmdb'
import { type Bytes, viewOf } from '../../../base/lib/bytes.ts'
import { ReadAhead } from '../pages/read-ahead.ts'
import { checksumBytes, headBytes, keyBytesMax, packedChecksum, type RowDigest } from '../row-codec.ts'
import { blockBytes } from '../snapshots/snapshot-format.ts'
import type { Root } from './lmdb-env.ts'

export type Transaction = ReturnType<Root['useReadTransaction']>
type Fail = (what: string) => Error

/** The start of a builder's buffer that its source may use freely. It holds LMDB's largest page. */
export const scratchBytes = 64 * 1024

export interface BlockTarget {
  readonly salt: number
  readonly digest: RowDigest
  readonly fail: Fail
  /** Receives blocks of whole rows. They are valid only during the call. */
  readonly visit: (block: Bytes) => void
}

/** Verifies the stored rows of a scan in key order, adds them to a digest, and packs them into blocks. */
export class BlockBuilder {
  bytes = Buffer.allocUnsafeSlow(scratchBytes + 2 * blockBytes)
  view = viewOf(this.bytes)
  /** Where the source must write the next row's key, followed by its stored value. */
  keyAt = scratchBytes + headBytes
  readonly fail: Fail
  private readonly target: BlockTarget
  private readonly ahead: ReadAhead

  constructor(root: Root, name: string, target: BlockTarget, from = '') {
    this.target = target
    this.fail = target.fail
    this.ahead = new ReadAhead(root, name)
    this.ahead.scan(from)
  }

  /** Returns `bytes`, grown to at least `end`. */
  reserve(end: number): Buffer {
    if (end > this.bytes.length) {
      this.bytes = Buffer.concat([this.bytes], end)
      this.view = viewOf(this.bytes)
    }
    return this.bytes
  }

  add(keyEnd: number, end: number): void {
    const { bytes, view, keyAt, target } = this
    const isWellFormed = keyEnd - keyAt <= keyBytesMax && end - keyEnd >= checksumBytes
    const checksum = isWellFormed ? (view.getUint32(keyEnd, true) ^ target.salt) >>> 0 : 0
    if (!isWellFormed || packedChecksum(view, keyAt, keyEnd, end) !== checksum) {
      const key = bytes.toString('latin1', keyAt, Math.min(keyEnd, keyAt + 64))
      throw this.fail(`row ${JSON.stringify(keyEnd - keyAt > 64 ? `${key}…` : key)}`)
    }
    view.setUint32(keyAt - headBytes, keyEnd - keyAt, true)
    view.setUint32(keyAt - headBytes + 4, end - keyEnd - checksumBytes, true)
    view.setUint32(keyEnd, checksum, true)
    target.digest.add(checksum)
    this.keyAt = end + headBytes
    if (end - scratchBytes < blockBytes) return
    this.ahead.scan(bytes.toString('latin1', keyAt, keyEnd))
    this.flush()
  }

  flush(): void {
    const end = this.keyAt - headBytes
    this.keyAt = scratchBytes + headBytes
    if (end > scratchBytes) this.target.visit(this.bytes.subarray(scratchBytes, end))
  }
}

/** Reads a database through LMDB's cursor, as the node's other reads do. page-rows.ts is faster. */
export class RowCursor {
  private readonly rows: ReturnType<Root['openDB']>
  private blocks: BlockBuilder | null = null
  private keyEnd = 0
  private end = 0

  /** Opening a database ends the thread's read transaction. */
  constructor(root: Root, name: string) {
    const keyEncoder = {
      // The only key that is written is the start of the range, which precedes all rows.
      writeKey: (_: unknown, target: Buffer, at: number) => target.writeUInt8(0, at),
      readKey: (source: Buffer, from: number, to: number) => this.takeKey(source, from, to),
    }
    const encoder = {
      encode: () => null,
      decode: (source: Bytes, size: number) => this.takeValue(source, size),
    }
    this.rows = root.openDB(name, { keyEncoder, encoder, cache: false } as DatabaseOptions)
  }

  copy(transaction: Transaction, blocks: BlockBuilder): void {
    this.blocks = blocks
    for (const _ of this.rows.getRange({ start: 0, transaction })) blocks.add(this.keyEnd, this.end)
  }

  /** A row starts in the first half of the block, and lmdb-js rejects a key of more than 20,000 bytes, so the key fits. */
  private takeKey(source: Bytes, from: number, to: number): number {
    const { bytes, keyAt } = this.blocks!
    let at = keyAt
    for (let i = from; i < to; i++) bytes[at++] = source[i]!
    this.keyEnd = at
    return 0
  }

  private takeValue(source: Bytes, size: number): void {
    this.end = this.keyEnd + size
    this.blocks!.reserve(this.end).set(new Uint8Array(source.buffer, source.byteOffset, size), this.keyEnd)
  }
}

const appending = { append: true }

/**
 * Appending fills each page completely. The first new row in any page would then split it, which doubles the writes after a
 * move or a restore. LMDB has no fill factor, so about one small row per page is first written with padding, and then replaced.
 */
const slack = { bytes: 384, everyBytes: 3_400 } as const

/** Loads blocks whose rows are in key order into a new database. Create and use it in a write transaction. */
export class BlockAppender {
  private readonly rows: ReturnType<Root['openDB']>
  private block: Bytes = new Uint8Array(0)
  private keyAt = 0
  private keyEnd = 0

  constructor(root: Root, name: string) {
    const keyEncoder = {
      writeKey: (_: unknown, target: Buffer, at: number) => this.putKey(target, at),
      readKey: () => 0,
    }
    this.rows = root.openDB(name, { encoding: 'binary', keyEncoder, cache: false } as DatabaseOptions)
  }

  /** Adds each row to `digest`, and by default verifies it. Salts the checksums in `block`, which cannot be used afterward. */
  append(block: Bytes, salt: number, digest: RowDigest, fail: Fail, verifies = true): void {
    const view = viewOf(block)
    // lmdb-js writes the range [start, end) of a value that has these fields, so a row needs no view of its own.
    const value = Object.assign(new Uint8Array(block.buffer), { start: 0, end: 0 })
    const put = (keyAt: number, keyEnd: number, end: number, options?: typeof appending): unknown => {
      this.keyAt = keyAt
      this.keyEnd = keyEnd
      value.start = block.byteOffset + keyEnd
      value.end = block.byteOffset + end
      // The declared result is void, but it says whether the row was written.
      return this.rows.putSync(0, value, options!)
    }
    const padded: [keyAt: number, keyEnd: number, end: number][] = []
    let paddedAt = 0
    this.block = block
    for (let at = 0; at < block.length; ) {
      const keyAt = at + headBytes
      if (keyAt > block.length) throw fail('truncated row')
      const keyEnd = keyAt + view.getUint32(at, true)
      // This also rejects a tombstone, whose value length is 2^32 - 1.
      at = keyEnd + checksumBytes + view.getUint32(at + 4, true)
      if (keyEnd === keyAt || keyEnd - keyAt > keyBytesMax || at > block.length)
        throw fail('invalid row length')
      const checksum = view.getUint32(keyEnd, true)
      if (verifies && packedChecksum(view, keyAt, keyEnd, at) !== checksum)
        throw fail('row checksum mismatch')
      view.setUint32(keyEnd, checksum ^ salt, true)
      // The padding is whatever follows the row in the block.
      const isPadded =
        at - paddedAt >= slack.everyBytes && at - keyAt <= slack.bytes && at + slack.bytes <= block.length
      if (put(keyAt, keyEnd, isPadded ? at + slack.bytes : at, appending) !== true)
        throw fail('rows are out of order')
      digest.add(checksum)
      if (!isPadded) continue
      padded.push([keyAt, keyEnd, at])
      paddedAt = at
    }
    // No padding is ever committed, because an exception aborts the transaction.
    for (const row of padded) put(...row)
  }

  private putKey(target: Bytes, position: number): number {
    const { block, keyEnd } = this
    let at = position
    for (let i = this.keyAt; i < keyEnd; i++) target[at++] = block[i]!
    return at
  }
}
