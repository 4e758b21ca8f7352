/** Compressed batches for the stream workloads. */
import type { Packed } from '../../src/base/lib/packed.ts'
import { compressLimits, compressRecords } from '../../src/cluster/node/streams/compress.ts'
import type { SimCluster } from './sim-cluster.ts'

/** A record with this header is large and repetitive enough to be compressed. */
export const paddingHeaders = [{ name: 'padding', value: new Uint8Array(compressLimits.bytesMin) }]

/** Whether the cluster accepts compressed batches. Its level never falls. */
export function storesBatches({ machines }: SimCluster): boolean {
  return machines.some(({ node }) => node?.streams.keepsCompression('') === true)
}

/** Uses snappy, whose output is the same in every version of Node.js, so that a seed is too. */
export function compressed(records: Packed): Packed {
  return compressRecords('snappy', [records])
}
