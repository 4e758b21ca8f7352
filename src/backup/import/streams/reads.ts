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
  (await describe(cluster, name)).partitions.some(each => each.error !== '' || rangeOf(each).logEnd > 0)

export interface Range {
  readonly start: number
  /** The offset after the last record that can be read. */
  readonly end: number
  /** The records from `end` up to here are aborted. */
  readonly stable: number
  /** It is above `stable` while a Kafka transaction is open. */
  readonly logEnd: number
}

/** Throws NOT_READY if the partition could not be read. */
export function rangeOf(partition: StreamPartition): Range {
  const { startOffset, endOffset, stableOffset = endOffset, logEndOffset = endOffset, error: why } = partition
  if (why !== '') throw new RoundhouseError('NOT_READY', { why })
  return {
    start: Number(startOffset),
    end: Number(endOffset),
    stable: Number(stableOffset),
    logEnd: Number(logEndOffset),
  }
}

/** Returns at least one record, and only one without `batches`. Throws OFFSET_OUT_OF_RANGE. */
export async function consume(cluster: Cluster, given: Partial<ConsumeRequest>): Promise<Record[]> {
  const request = ConsumeRequest.fromPartial({ ...given, maxBytes: readBytes, linearizable: true })
  const { record, records } = await cluster.call('read', LogClient, log => log.consume, request)
  if (record === undefined && records.length === 0)
    throw new RoundhouseError('NOT_READY', { why: 'the response contained no record' })
  return record === undefined ? records : [record]
}
