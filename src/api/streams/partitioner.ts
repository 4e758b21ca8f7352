/** Chooses the partition of a record. Nodes and clients share this code, so that a key has one partition in every protocol. */
import { type Bytes, toUtf8 } from '../../lib/bytes.ts'

/** The settings of a stream that determine the partition of a key. */
export interface Partitioning {
  readonly partitions: number
}

/** xxHash64 of the key's text, seed 0, modulo the number of partitions. The caller supplies the hash, which loads asynchronously. */
export function partitionOfKey(
  hash64: (text: string) => bigint,
  key: Bytes,
  { partitions }: Partitioning,
): number {
  return partitions === 1 ? 0 : Number(hash64(toUtf8(key)) % BigInt(partitions))
}

/** Groups records by partition, in the order of each group's first record. */
export function groupByPartition<Item, Partition>(
  records: Iterable<Item>,
  partitionOf: (record: Item) => Partition,
): Map<Partition, Item[]> {
  const groups = new Map<Partition, Item[]>()
  for (const record of records) {
    const partition = partitionOf(record)
    const group = groups.get(partition)
    if (group === undefined) groups.set(partition, [record])
    else group.push(record)
  }
  return groups
}
