import type { Bytes } from '../../../base/lib/bytes.ts'
import { addToDigest, type ImageDigest } from '../../../core/keyspace/rows/image.ts'
import { packedBytes, packRow } from '../../../storage/state/row-codec.ts'
import type { Skipped } from '../report.ts'

/** Takes packed rows, which are valid until its promise settles. */
export interface RowSink {
  readonly rowsMax: number
  readonly bytesMax: number
  rows(packed: Buffer): Promise<void>
  /** Absent if the shard derives these rows itself. */
  beside?(packed: Buffer): Promise<void>
}

/** Gathers the rows for one shard of the cluster, and counts what it passes on. */
export class KeyImage {
  readonly shard: number
  /** The revision of the entry that has opened it (keyspace/open-image.ts). */
  readonly revision: number
  readonly digest: ImageDigest = { rows: 0, checksum: 0 }
  readonly counts = { keys: 0, places: 0, expired: 0 }
  /** What a dry run has found in the cluster. */
  readonly existing = { keys: 0, places: 0 }
  readonly skipped: Skipped[] = []
  /** It must be flushed before the sink changes. */
  sink!: RowSink
  private readonly rows = new Gathered()
  private readonly beside = new Gathered()
  private rowCount = 0
  /** Adjacent rows are copied together. This is the range of those that are not copied yet. */
  private block: Buffer | null = null
  private start = 0
  private end = 0
  private lastBytes = 0

  constructor(shard: number, revision: number) {
    this.shard = shard
    this.revision = revision
  }

  /** The row must stay valid until `release`. */
  add(block: Buffer, start: number, end: number): void {
    addToDigest(this.digest, block.readUInt32LE(start + 8 + block.readUInt32LE(start)))
    this.rowCount++
    this.lastBytes = end - start
    if (block !== this.block || start !== this.end) {
      this.release()
      this.block = block
      this.start = start
    }
    this.end = end
  }

  release(): void {
    const { block, rows, start, end } = this
    this.block = null
    this.start = this.end = 0
    if (block !== null) rows.add(block, start, end)
  }

  addBeside(row: string, value: Bytes): void {
    const { beside, sink } = this
    if (sink.beside !== undefined)
      beside.length = packRow(beside.reserve(packedBytes(row, value)), beside.length, row, value)
  }

  get isFull(): boolean {
    return (
      this.rows.length + this.end - this.start >= this.sink.bytesMax || this.rowCount >= this.sink.rowsMax
    )
  }

  async flush(): Promise<void> {
    this.release()
    this.rowCount = 0
    const [rows, beside] = [this.rows.take(), this.beside.take()]
    // A row of the largest size leaves no space for others in a call.
    const split = this.lastBytes > this.sink.bytesMax ? Math.max(0, rows.length - this.lastBytes) : 0
    for (const part of [rows.subarray(0, split), rows.subarray(split)])
      if (part.length > 0) await this.sink.rows(part)
    if (beside.length > 0) await this.sink.beside!(beside)
  }
}

export class Gathered {
  buffer = Buffer.alloc(0)
  length = 0

  add(block: Buffer, start: number, end: number): void {
    this.length += block.copy(this.reserve(end - start), this.length, start, end)
  }

  reserve(bytes: number): Buffer {
    if (this.length + bytes > this.buffer.length)
      this.buffer = Buffer.concat([this.buffer.subarray(0, this.length)], 2 * this.length + bytes)
    return this.buffer
  }

  /** The result is valid until the next row is added. */
  take(): Buffer {
    const taken = this.buffer.subarray(0, this.length)
    this.length = 0
    return taken
  }
}
