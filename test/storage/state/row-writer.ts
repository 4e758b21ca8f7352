import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { packedBytes, packRow } from '../../../src/storage/state/row-codec.ts'
import { blockBytes, SnapshotWriter } from '../../../src/storage/state/snapshots/snapshot-format.ts'

/** Writes a snapshot row by row, in the blocks that a node forms from LMDB's pages. */
export class RowWriter extends SnapshotWriter {
  private readonly rows: Buffer[] = []
  private bytes = 0

  add(key: string, value: Bytes, checksum: number): void {
    const row = Buffer.allocUnsafe(packedBytes(key, value))
    this.bytes += packRow(row, 0, key, value, checksum)
    this.rows.push(row)
    if (this.bytes >= blockBytes) this.end()
  }

  end(): void {
    if (this.bytes > 0) this.addBlock(Buffer.concat(this.rows.splice(0)))
    this.bytes = 0
  }
}
