import type { GoneStreams } from '../keyspace/streams/deleted-streams.ts'
import type { ClusterMetadata } from './metadata.ts'

/**
 * Returns the deleted streams in a canonical form, in which `next - 1` is deleted unless nothing is. Creating a stream does
 * not change it. Higher IDs may belong to streams that this copy of the metadata does not have yet.
 */
export function goneOf({
  streams,
  stagedStreams,
  nextStream,
}: Pick<ClusterMetadata, 'streams' | 'stagedStreams' | 'nextStream'>): GoneStreams {
  const alive = [...streams.values(), ...(stagedStreams?.values() ?? [])]
    .map(each => each.id)
    .sort((a, b) => a - b)
  let next = nextStream
  while (alive.at(-1) === next - 1) next = alive.pop()!
  return { next, alive }
}
