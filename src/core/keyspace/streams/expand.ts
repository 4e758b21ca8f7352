/** Turns compressed batches into records, for the readers that need them one by one. It never runs while an entry is applied. */
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, unzeroedBytes } from '../../../base/lib/bytes.ts'
import { decompress } from '../../../base/lib/compression/codecs.ts'
import { DecompressedCache } from '../../../base/lib/compression/decompressed-cache.ts'
import { Slices } from '../../../base/lib/slices.ts'
import { limits } from '../limits.ts'
import type { StoredRun } from '../rows/row-store.ts'
import { BatchWalk, convertedBytesMax } from './batch-records.ts'
import { batchAt, type CompressedBatch, corruptBatch, isBatchAt, storedBatchAt } from './compressed-batch.ts'
import { stampEndAt, sumAt } from './record.ts'

/** The batches that a read has stopped in. Without it, a reader of small parts would decompress a large batch many times. */
const unfinished = new DecompressedCache(32 * 1024 * 1024)

/** Returns the stored records [from, to) of `run`, up to `bytesMax` but at least one. Throws CORRUPT. */
export function expandRun(run: StoredRun, from: number, to: number, bytesMax: number): Slices {
  const { items } = run
  if (!hasBatches(items)) return items
  const found = new Slices()
  try {
    for (let i = 0, offset = run.from; i < items.length && offset < to; i++) {
      const [source, start, end] = [items.source(i), items.from(i), items.to(i)]
      const at = stampEndAt(source, start)
      if (isBatchAt(source, at)) {
        const batch = batchAt(source, at, end)
        const part = { first: Math.max(0, from - offset), end: Math.min(batch.count, to - offset), bytesMax }
        if (!addRecords(found, batch, sumAt(source, at), source.subarray(start, at), part)) break
        offset += batch.count
      } else {
        if (found.length > 0 && found.bytes + end - start > bytesMax) break
        found.add(source, start, end)
        offset++
      }
    }
  } catch (error) {
    throw corruptBatch(error)
  }
  return found
}

function hasBatches(items: Slices): boolean {
  for (let i = 0; i < items.length; i++) if (storedBatchAt(items, i) !== null) return true
  return false
}

interface Part {
  /** The records [first, end) of a batch. */
  readonly first: number
  readonly end: number
  /** The limit for all records found. */
  readonly bytesMax: number
}

/** Returns false if it stops before the end of the batch. */
function addRecords(
  found: Slices,
  batch: CompressedBatch,
  checksum: number,
  stamp: Bytes,
  part: Part,
): boolean {
  const { first, end, bytesMax } = part
  const input = unfinished.take(checksum, batch.compressed) ?? contentsOf(batch)
  const walk = new BatchWalk(input, batch.times?.baseMs ?? null)
  for (let i = 0; i < first; i++) walk.skip()
  let out: Uint8Array | null = null
  let written = 0
  let next = first
  for (; next < end; next++) {
    walk.next()
    const size = stamp.length + walk.size
    if (found.length > 0 && found.bytes + size > bytesMax) break
    const allBytes = convertedBytesMax(input.length, end - first, stamp.length)
    out ??= unzeroedBytes(Math.max(size, Math.min(allBytes, bytesMax - found.bytes)))
    for (let i = 0; i < stamp.length; i++) out[written + i] = stamp[i]!
    found.add(out, written, walk.write(out, written + stamp.length))
    written += size
  }
  if (next < batch.count) unfinished.put(checksum, batch.compressed, input)
  return next === batch.count
}

function contentsOf({ codec, compressed }: CompressedBatch): Bytes {
  const contents = decompress(codec, compressed, limits.callBytesMax)
  if (contents === null) throw new Malformed('it is larger than any batch')
  return contents
}
