import { RoundhouseError } from '../../../base/errors.ts'
import { ConsumeRequest, LogClient, type Record } from '../../../base/gen/log/v1/log.ts'
import { type StreamPartition, StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import type { Cluster } from './ports.ts'

/** The size limit of one response. */
export const readBytes = 1024 * 1024

export const describe = (cluster: Cluster, name: string) =>
  cluster.call('read', StreamsClient, streams => streams.describe, { name })

/** A partition that cannot be read counts as written. */
export const isWritten = async (cluster: Cluster, name: string) =>
  (await describe(cluster, name)).partitions.some(({ endOffset, error }) => endOffset > 0n || error !== '')

/** Throws NOT_READY if the partition could not be read. */
export function rangeOf({ startOffset, endOffset, error: why }: StreamPartition) {
  if (why !== '') throw new RoundhouseError('NOT_READY', { why })
  return { start: Number(startOffset), end: Number(endOffset) }
}

/** Returns at least one record, and only one without `batches`. Throws OFFSET_OUT_OF_RANGE. */
export async function consume(cluster: Cluster, given: Partial<ConsumeRequest>): Promise<Record[]> {
  const request = ConsumeRequest.fromPartial({ ...given, maxBytes: readBytes, linearizable: true })
  const { record, records } = await cluster.call('read', LogClient, log => log.consume, request)
  if (record === undefined && records.length === 0)
    throw new RoundhouseError('NOT_READY', { why: 'the response contained no record' })
  return record === undefined ? records : [record]
}
