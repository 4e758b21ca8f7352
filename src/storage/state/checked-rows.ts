import { RoundhouseError } from '../../errors.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { type CheckpointRecord, decodeRecord } from './checkpoint-record.ts'
import { directoryKey, type Root, type Rows, rowSalt, rowsName } from './lmdb-env.ts'
import { BlockReader } from './row-blocks.ts'
import { RowDigest } from './row-codec.ts'

/** Called for every block of a checkpoint's packed rows, in key order. The block is valid only during the call. */
export type BlockVisitor = (block: Bytes) => void

/**
 * Reads and verifies a whole checkpoint in one read transaction. Every row must match its checksum, and the row count
 * and digest must match the checkpoint record, which detects rows hidden by a corrupt page. Throws CORRUPT otherwise.
 * `start` receives the record before the rows. The generation must not be dropped meanwhile.
 */
export function readCheckpoint(
  root: Root,
  directory: Rows,
  replica: number,
  start: (record: CheckpointRecord) => BlockVisitor,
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
  const rows = new BlockReader(root, rowsName(replica, generation))
  const transaction = root.useReadTransaction()
  try {
    const record = decodeRecord(replica, directory.get(directoryKey(replica), { transaction })!)
    const digest = new RowDigest()
    const fail = (what: string) => new RoundhouseError('CORRUPT', { where, what })
    rows.read(transaction, rowSalt(replica, generation), digest, fail, start(record))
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
