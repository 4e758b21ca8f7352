import { RoundhouseError } from '../../errors.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { type CheckpointRecord, decodeRecord } from './checkpoint-record.ts'
import {
  checkedValue,
  directoryKey,
  openRows,
  type Root,
  type Rows,
  rowSalt,
  rowsName,
  storedChecksum,
} from './lmdb-env.ts'
import { RowDigest } from './row-codec.ts'

/** Called for every row of a checkpoint in key order, with its `rowChecksum`. */
export type RowVisitor = (key: string, value: Bytes, checksum: number) => void

/**
 * Reads and verifies a whole checkpoint in one read transaction. Every row must match its checksum, and the row count
 * and digest must match the checkpoint record, which detects rows hidden by a corrupt page. Throws CORRUPT otherwise.
 * `start` receives the record before the rows. The generation must not be dropped meanwhile.
 */
export function readCheckpoint(
  root: Root,
  directory: Rows,
  replica: number,
  start: (record: CheckpointRecord) => RowVisitor,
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
  const rows = openRows(root, rowsName(replica, generation))
  const transaction = root.useReadTransaction()
  try {
    const record = decodeRecord(replica, directory.get(directoryKey(replica), { transaction })!)
    const salt = rowSalt(replica, generation)
    const visit = start(record)
    const digest = new RowDigest()
    for (const { key, value: stored } of rows.getRange({ start: '\x00', transaction })) {
      const value = checkedValue(stored, key, replica, salt)
      const checksum = (storedChecksum(stored) ^ salt) >>> 0
      digest.add(checksum)
      visit(key, value, checksum)
    }
    if (!digest.equals(record)) {
      const what = `found ${digest.count} rows, expected ${record.count}${digest.count === record.count ? ', but their digest differs' : ''}`
      throw new RoundhouseError('CORRUPT', { where, what })
    }
    return record
  } finally {
    transaction.done()
    root.resetReadTxn()
  }
}
