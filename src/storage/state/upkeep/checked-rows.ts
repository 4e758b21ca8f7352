import { RoundhouseError } from '../../../errors.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import { type CheckpointRecord, decodeRecord } from '../lmdb/checkpoint-record.ts'
import { directoryKey, type Root, type Rows, rowSalt, rowsName } from '../lmdb/lmdb-env.ts'
import { BlockBuilder, RowCursor } from '../lmdb/row-blocks.ts'
import { copyPages } from '../pages/page-rows.ts'
import { RowDigest } from '../row-codec.ts'

/** Called for every block of a checkpoint's packed rows, in key order. The block is valid only during the call. */
export type BlockVisitor = (block: Bytes) => void

/**
 * Reads and verifies a whole checkpoint in one read transaction. Every row must match its checksum, and the row count
 * and digest must match the checkpoint record, which detects rows hidden by a corrupt page. Throws CORRUPT otherwise.
 * `start` receives the record before the rows. The generation must not be dropped meanwhile.
 *
 * Reading the pages directly is faster. Only the cursor shows that LMDB itself can read them.
 */
export function readCheckpoint(
  root: Root,
  directory: Rows,
  replica: number,
  start: (record: CheckpointRecord) => BlockVisitor,
  source: 'pages' | 'cursor' = 'pages',
): CheckpointRecord {
  const where = `replica ${replica}'s state`
  const recordBytes = () => {
    const bytes = directory.get(directoryKey(replica))
    if (bytes === undefined) throw new RoundhouseError('CORRUPT', { where, what: 'there is no checkpoint' })
    return decodeRecord(replica, bytes)
  }
  root.resetReadTxn()
  const { generation } = recordBytes()
  // Opening a database ends the read transaction, so the record is read again in the next one.
  const name = rowsName(replica, generation)
  const cursor = new RowCursor(root, name)
  const transaction = root.useReadTransaction()
  try {
    const record = decodeRecord(replica, directory.get(directoryKey(replica), { transaction })!)
    const digest = new RowDigest()
    const fail = (what: string) => new RoundhouseError('CORRUPT', { where, what })
    const salt = rowSalt(replica, generation)
    const blocks = new BlockBuilder(root, name, { salt, digest, fail, visit: start(record) })
    if (source === 'cursor' || !copyPages(root, name, transaction, blocks)) cursor.copy(transaction, blocks)
    blocks.flush()
    if (!digest.equals(record)) {
      const what = `found ${digest.count} rows, expected ${record.count}${digest.count === record.count ? ', but their digest differs' : ''}`
      throw fail(what)
    }
    return record
  } finally {
    transaction.done()
    root.resetReadTxn()
  }
}
