import xxhash from 'xxhash-wasm'
import { partitionOfKey } from '../../base/api/streams/partitioner.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Session } from '../../cluster/node/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import { partitionsFor } from '../../core/metadata/partition-growth.ts'

export interface Partitioner {
  readonly partitions: number
  readonly ofKey: (key: Bytes) => number
}

let hasher: ReturnType<typeof xxhash> | null = null

/** Throws NO_SUCH_STREAM. */
export async function partitionerOf(
  streams: StreamService,
  name: string,
  session: Session | null,
): Promise<Partitioner> {
  // If this node does not know the stream yet, `find` queries the meta shard.
  await streams.find(name, 0)
  const known = streams.known(name) ?? { partitions: 1 }
  const stream = { ...known, partitions: partitionsFor(known, session) }
  hasher ??= xxhash()
  const { h64 } = await hasher
  return { partitions: stream.partitions, ofKey: key => partitionOfKey(h64, key, stream) }
}
