import { type Memtable, rowOverheadBytes } from './memtable.ts'

const sampledRowsMax = 16
/** Looking up a row copies its stored value, which is probably as long as the new one. */
const sampledBytesMax = 1024 * 1024
/** What a row takes on disk besides its key and value: LMDB's node and the checksum. */
const storedOverheadBytes = 14

/**
 * Estimates how much a checkpoint of the memtable adds to the stored rows. A row that replaces a stored one adds nothing, and a
 * sample tells how common those are. Deleted rows count until the checkpoint.
 */
export function unflushedBytes(memtable: Memtable, isStored: (key: string) => boolean): number {
  const sample = { bytes: 0, newBytes: 0 }
  for (const [key, valueLength] of memtable.sample(sampledRowsMax)) {
    const bytes = key.length + Math.max(0, valueLength)
    sample.bytes += bytes
    if (valueLength >= 0 && !isStored(key)) sample.newBytes += bytes
    if (sample.bytes >= sampledBytesMax) break
  }
  const bytes = memtable.bytes - memtable.size * (rowOverheadBytes - storedOverheadBytes)
  return sample.newBytes === 0 ? 0 : Math.round((bytes * sample.newBytes) / sample.bytes)
}
