/** The log works in blocks and ranges. These helpers let tests handle single records, and sync as the log's owner does. */
import assert from 'node:assert/strict'
import { type Bytes, emptyBytes } from '../../../src/base/lib/bytes.ts'
import type { Disk } from '../../../src/storage/log/ports.ts'
import { RecordBlock, recordHeaderBytes } from '../../../src/storage/log/record-block.ts'
import type { SegmentedLog } from '../../../src/storage/log/segmented-log.ts'

/** Creates a block of exactly these records. */
export function blockOf(records: readonly Bytes[]): RecordBlock {
  const block = new RecordBlock(records.reduce((sum, { length }) => sum + recordHeaderBytes + length, 0))
  for (const record of records) block.add(emptyBytes, record)
  return block
}

/** Returns the record's offset. */
export const append = (log: SegmentedLog, data: Bytes) => log.appendBlock(blockOf([data]))

/** Throws CORRUPT if the record is damaged. */
export function read(log: SegmentedLog, offset: number): Bytes {
  const result = log.range(offset, offset + 1, 0)
  assert.ok(result.records.length === 1, `there is no record ${offset}`)
  return result.records.view(0)
}

/** Syncs the files of the log, and then the directories that it names. */
export function sync(log: SegmentedLog, disk: Disk, done: (error: Error | null) => void): void {
  const names = new Set<string>()
  const left = names.values()
  const next = (error: Error | null) => {
    const directory = left.next().value
    if (error !== null || directory === undefined) done(error)
    else disk.syncDirectoryAsync(directory, next)
  }
  log.sync(next, names)
}
