import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { RowsDigest } from '../../../cluster/shard/ports.ts'
import { type CheckpointRecord, decodeRecord } from '../lmdb/checkpoint-record.ts'
import { directoryKey, type Root, type Rows, rowSalt, rowsName } from '../lmdb/lmdb-env.ts'
import { BlockBuilder, RowCursor, type Transaction } from '../lmdb/row-blocks.ts'
import { copyPages } from '../pages/page-rows.ts'
import { RowDigest } from '../row-codec.ts'

/** Called for every block of a checkpoint's packed rows, in key order. The block is valid only during the call. */
export type BlockVisitor = (block: Bytes) => void

/**
 * Reads and verifies a whole checkpoint in one read transaction. Every row must match its checksum, and the row count
 * and digest must match the checkpoint record, which detects rows hidden by a corrupt page. Throws CORRUPT otherwise.
 * `start` receives the record before the rows. The edition must not be dropped meanwhile.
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
  const { edition } = recordBytes()
  const fail = (what: string) => new RoundhouseError('CORRUPT', { where, what })
  let record!: CheckpointRecord
  verifyRows(root, { replica, edition, source, fail }, transaction => {
    // Opening a database has ended the read transaction, so the record is read again in the new one.
    record = decodeRecord(replica, directory.get(directoryKey(replica), { transaction })!)
    return { totals: record, visit: start(record) }
  })
  return record
}

/** Reads an edition in one read transaction, and verifies each row and the totals that `start` returns. */
export function verifyRows(
  root: Root,
  {
    replica,
    edition,
    source,
    fail,
  }: { replica: number; edition: number; source: 'pages' | 'cursor'; fail: (what: string) => Error },
  start: (transaction: Transaction) => { readonly totals: RowsDigest; readonly visit: BlockVisitor },
): void {
  const name = rowsName(replica, edition)
  const cursor = new RowCursor(root, name)
  const transaction = root.useReadTransaction()
  try {
    const { totals, visit } = start(transaction)
    const digest = new RowDigest()
    const blocks = new BlockBuilder(root, name, { salt: rowSalt(replica, edition), digest, fail, visit })
    if (source === 'cursor' || !copyPages(root, name, transaction, blocks)) cursor.copy(transaction, blocks)
    blocks.flush()
    if (digest.equals(totals)) return
    throw fail(
      `found ${digest.count} rows, expected ${totals.count}${digest.count === totals.count ? ', but their digest differs' : ''}`,
    )
  } finally {
    transaction.done()
    root.resetReadTxn()
  }
}
