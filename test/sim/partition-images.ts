/**
 * The part of images.ts that adds a partition to a shard with data: first a compacted record, then the record files in an
 * image, and then one more record, which changes a file that the image may still share.
 */

import { dump } from '../../src/backup/dump/dump.ts'
import type { ImageUpload } from '../../src/backup/restore/image-upload.ts'
import { type Bytes, emptyBytes, fromLatin1, fromUtf8 } from '../../src/base/lib/bytes.ts'
import { pack } from '../../src/base/lib/packed.ts'
import type { ReplicaState, Snapshot } from '../../src/cluster/shard/ports.ts'
import { imageParts } from '../../src/core/keyspace/rows/image.ts'
import type { RowStore } from '../../src/core/keyspace/rows/row-store.ts'
import { numberKey } from '../../src/core/keyspace/rows/rows.ts'
import { decodePartition, encodePartition, partitionRow } from '../../src/core/keyspace/streams/partitions.ts'
import { encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import { isRowsPart } from '../../src/storage/state/snapshots/snapshot-format.ts'
import { packedRows } from '../backup/rows-part.ts'

const saved = { stream: 1, partition: 98 }
const added = { stream: 2, partition: 98 }

export interface PartitionSteps {
  readonly upload: ImageUpload
  execute(command: string, args: readonly Bytes[]): Promise<unknown>
}

/** Every step can be repeated. Returns false if the shard did not accept the partition. */
export async function addPartition(
  shard: number,
  { state, snapshot }: { readonly state: ReplicaState; readonly snapshot: Snapshot },
  { upload, execute }: PartitionSteps,
): Promise<boolean> {
  const found = decodePartition(state.get(partitionRow(saved))!)
  const args = [found.key, fromUtf8(String(added.stream)), fromUtf8(String(added.partition))]
  const first = state.records.read(`1/98-${found.birth}`, 0, 1, 0).items.view(0)
  const item = Buffer.concat([fromLatin1(numberKey(0)), first])
  await execute('STREAM.LOAD', [...args, pack([item]).bytes, emptyBytes])
  const compacted = { generation: '\0'.repeat(12), to: 1, records: 1, bytes: 0 }
  await upload.add(
    imageParts.patch,
    packedRows([[partitionRow(added), encodePartition({ ...found, compacted })]]),
  )
  for (const { name, bytes } of snapshot.manifest.parts)
    if (!isRowsPart(name)) await upload.add(name.replace('log.1.', 'log.2.'), snapshot.read(name, 0, bytes))
  if ((await upload.install(shard, 0, 'partitions')) !== 'installed') return false
  const record = encodeRecord({ value: fromUtf8('later'), key: null, headers: [], type: 0 })
  await execute('STREAM.APPEND', [...args, record])
  return true
}

/** Returns what is wrong with the added partition, or null. */
export function checkPartition(rows: RowStore, source: RowStore): string | null {
  const recordsOf = (store: RowStore, stream: number) =>
    [...dump(store, new Map([[stream, 's']]), { keys: 0, places: 0, records: 0, groups: 0 })].filter(line =>
      line.includes('"offset"'),
    )
  const [held, expected] = [recordsOf(rows, added.stream), recordsOf(source, saved.stream)]
  if (held.splice(0, expected.length).join() !== expected.join())
    return 'differs from its image of partitions'
  return held.length > 0 && held.every(line => line.includes('later')) ? null : 'has lost a later record'
}
