/** Chooses the partition of a record. Nodes and clients share this code, so that a key has one partition in every protocol. */
import { type Bytes, toUtf8 } from '../../lib/bytes.ts'

export const partitioners = ['xxhash64', 'murmur2'] as const
export type Partitioner = (typeof partitioners)[number]
/** The partitioner of a new stream whose creator names none. It is that of Kafka's clients, so that they agree with ours. */
export const defaultPartitioner: Partitioner = 'murmur2'
/** The partitioner of an existing stream that records none: in the catalog, in a response and in a backup. */
const unrecordedPartitioner: Partitioner = 'xxhash64'

export interface Partitioning {
  readonly partitions: number
  /** As the stream records it. */
  readonly partitioner?: Partitioner | undefined
}

export const isPartitioner = (name: unknown): name is Partitioner =>
  partitioners.includes(name as Partitioner)

/** Reads the setting of an existing stream. */
export function parsePartitioner(name: string = unrecordedPartitioner): Partitioner {
  if (isPartitioner(name)) return name
  throw new RangeError(`the stream has the partitioner ${name}, which this release does not know: upgrade it`)
}

/** Returns the setting as a stream records it. It is not for a request to create one, where absence means `defaultPartitioner`. */
export function partitionerField(name: string | undefined): { readonly partitioner?: Partitioner } {
  const partitioner = parsePartitioner(name)
  return partitioner === unrecordedPartitioner ? {} : { partitioner }
}

/** `hash64` is xxHash64 with seed 0. The caller supplies it, because it loads asynchronously. */
export function partitionOfKey(
  hash64: (text: string) => bigint,
  key: Bytes,
  { partitions, partitioner = unrecordedPartitioner }: Partitioning,
): number {
  if (partitions === 1) return 0
  switch (partitioner) {
    case 'xxhash64':
      return Number(hash64(toUtf8(key)) % BigInt(partitions))
    case 'murmur2':
      return (murmur2(key) & 0x7fff_ffff) % partitions
  }
}

/** The 32-bit MurmurHash2 (Appleby) with the seed of Kafka's default partitioner, as a signed integer. */
export function murmur2(bytes: Bytes): number {
  const multiplier = 0x5bd1_e995
  const { length } = bytes
  const tail = length & ~3
  let hash = 0x9747_b28c ^ length
  for (let at = 0; at < tail; at += 4) {
    const word = bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)
    const mixed = Math.imul(word, multiplier)
    hash = Math.imul(hash, multiplier) ^ Math.imul(mixed ^ (mixed >>> 24), multiplier)
  }
  for (let at = tail; at < length; at++) hash ^= bytes[at]! << (8 * (at - tail))
  if (tail < length) hash = Math.imul(hash, multiplier)
  hash = Math.imul(hash ^ (hash >>> 13), multiplier)
  return hash ^ (hash >>> 15)
}
