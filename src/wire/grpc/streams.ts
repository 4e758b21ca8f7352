/** roundhouse.v1.Streams: creates, lists, changes and deletes streams. */

import { compressionField } from '../../base/api/streams/compression.ts'
import type { HiddenTail } from '../../base/api/streams/hidden-tail.ts'
import { partitionerField } from '../../base/api/streams/partitioner.ts'
import { invalid } from '../../base/errors.ts'
import {
  ChangeStreamRequest,
  ChangeStreamResponse,
  CopyBatchesRequest,
  CopyBatchesResponse,
  CopyStreamRequest,
  CopyStreamResponse,
  CreateStreamRequest,
  CreateStreamResponse,
  DeleteStreamRequest,
  DeleteStreamResponse,
  DescribeStreamRequest,
  DescribeStreamResponse,
  ListStreamsRequest,
  ListStreamsResponse,
  type Stream as ProtoStream,
  StreamsService,
  TruncateStreamRequest,
  TruncateStreamResponse,
} from '../../base/gen/roundhouse/v1/streams.ts'
import { encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import { kafkaLimits } from '../../cluster/node/streams/batch.ts'
import type { PartitionStatus } from '../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import { checkedPartitioner } from '../../core/metadata/streams.ts'
import { compressionOf, configsField, withCompression } from '../../core/metadata/topic-configs.ts'
import { expand } from '../kafka/memory-lines.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { Handlers } from './call.ts'
import { runsOf } from './copy-batches.ts'
import { producedRecordOf } from './log-codec.ts'
import { rawMethod, unaryOf } from './method.ts'

type StreamRecord = ReturnType<StreamService['list']>[number]

export const streamsMethods = {
  create: rawMethod(StreamsService.create, CreateStreamRequest),
  list: rawMethod(StreamsService.list, ListStreamsRequest),
  describe: rawMethod(StreamsService.describe, DescribeStreamRequest),
  change: rawMethod(StreamsService.change, ChangeStreamRequest),
  delete: rawMethod(StreamsService.delete, DeleteStreamRequest),
  truncate: rawMethod(StreamsService.truncate, TruncateStreamRequest),
  copy: rawMethod(StreamsService.copy, CopyStreamRequest),
  copyBatches: rawMethod(StreamsService.copyBatches, CopyBatchesRequest),
}

export function streamsHandlers({ onUnexpected, clock }: ProtocolOptions): Handlers<typeof streamsMethods> {
  const unary = unaryOf(onUnexpected)

  return {
    create: unary<CreateStreamRequest>(
      async (
        {
          name,
          partitions,
          ifMissing,
          compactAfterMs,
          leastId,
          firstPartitions,
          placement,
          partitioner,
          compression,
          kafkaConfigs: configs,
          ...retention
        },
        { streams },
        _,
        session,
      ) => {
        const stream = await streams.create(
          {
            name,
            partitions: partitions || 1,
            retentionMs: amountOf(retention.retentionMs, 'retention_ms') ?? null,
            retentionBytes: amountOf(retention.retentionBytes, 'retention_bytes') ?? null,
            ...(compactAfterMs === undefined
              ? {}
              : { compactAfterMs: toSafeInteger(compactAfterMs, 'compact_after_ms') }),
            ...(leastId === undefined ? {} : { leastId: toSafeInteger(leastId, 'least_id') }),
            ...(firstPartitions === undefined ? {} : { firstPartitions }),
            ...(placement === undefined ? {} : { slots: placement.slots }),
            ...checkedPartitioner(partitioner),
            ...configsField(compression === undefined ? configs : withCompression({ configs }, compression)),
            ifMissing,
          },
          session,
        )
        return encodeMessage(CreateStreamResponse, { stream: writeStream(stream) })
      },
    ),
    list: unary<ListStreamsRequest>(async ({ name, allowStale }, { streams }) => {
      const isStale = !allowStale && !(await streams.catchUp())
      const found = name === undefined ? streams.list() : [streams.known(name) ?? []].flat()
      return encodeMessage(ListStreamsResponse, {
        streams: found.map(writeStream),
        isStale: isStale || undefined,
        auditStream: streams.auditStream,
      })
    }),
    describe: unary<DescribeStreamRequest>(async ({ name }, { streams }) => {
      await streams.catchUp()
      const { stream, partitions } = await streams.describe(name)
      return encodeMessage(DescribeStreamResponse, {
        stream: writeStream(stream),
        partitions: partitions.map(writePartition),
      })
    }),
    change: unary<ChangeStreamRequest>(
      async (
        { name, compression, partitions, force, kafkaConfigs, ifId, ifRevision, ...retention },
        { streams },
        _,
        session,
      ) => {
        const retentionMs = amountOf(retention.retentionMs, 'retention_ms')
        const retentionBytes = amountOf(retention.retentionBytes, 'retention_bytes')
        const compactAfterMs = amountOf(retention.compactAfterMs, 'compact_after_ms')
        const stream = await streams.change(
          name,
          {
            ...(compactAfterMs === undefined ? {} : { compactAfterMs }),
            ...(retentionMs === undefined ? {} : { retentionMs }),
            ...(retentionBytes === undefined ? {} : { retentionBytes }),
            ...(compression === undefined ? {} : { compression }),
            ...(partitions === undefined ? {} : { partitions }),
            ...(force === true ? { force } : {}),
            ...(ifId === undefined ? {} : { ifId: toSafeInteger(ifId, 'if_id') }),
            ...(ifRevision === undefined ? {} : { ifRevision: toSafeInteger(ifRevision, 'if_revision') }),
            ...(kafkaConfigs === undefined ? {} : { configs: kafkaConfigs.configs }),
          },
          session,
        )
        return encodeMessage(ChangeStreamResponse, { stream: writeStream(stream) })
      },
    ),
    delete: unary<DeleteStreamRequest>(({ name }, { streams }, _, session) =>
      streams.delete(name, undefined, undefined, session).then(() => encodeMessage(DeleteStreamResponse, {})),
    ),
    truncate: unary<TruncateStreamRequest>(
      async ({ name, partition, beforeOffset }, { streams }, _, session) => {
        const before = toSafeInteger(beforeOffset, 'before_offset')
        const start = await streams.truncate(name, partition, before, undefined, session)
        return encodeMessage(TruncateStreamResponse, { startOffset: BigInt(start) })
      },
    ),
    copy: unary<CopyStreamRequest>(
      async ({ name, partition, offset, records, offsets, endOffset }, { streams }) => {
        const copied = records.map(record => ({
          ...producedRecordOf(record),
          timestampMs: toSafeInteger(record.timestampMs, 'timestamp_ms'),
        }))
        if (offsets.length > 0 && offsets.length !== records.length)
          throw invalid(`${offsets.length} offsets`, `one for each of ${records.length} records, or none`)
        const positions = offsets.length === 0 ? null : offsets.map(each => toSafeInteger(each, 'offsets'))
        const until = endOffset === undefined ? undefined : toSafeInteger(endOffset, 'end_offset')
        const end = await streams.copy(
          name,
          partition,
          toSafeInteger(offset, 'offset'),
          copied,
          positions,
          until,
        )
        return encodeMessage(CopyStreamResponse, { endOffset: BigInt(end) })
      },
    ),

    copyBatches: unary<CopyBatchesRequest>(
      async ({ name, partition, offset, batches, endOffset }, { streams }) => {
        const request = {
          name,
          batches,
          from: toSafeInteger(offset, 'offset'),
          to: toSafeInteger(endOffset, 'end_offset'),
        }
        const start = () => runsOf(streams, request)
        const decode = () =>
          expand(clock, { name: 'the batches of a copy', bytes: kafkaLimits.batchBytesMax, start })
        return encodeMessage(CopyBatchesResponse, {
          endOffset: BigInt(await streams.copyRuns(name, partition, decode)),
        })
      },
    ),
  }
}

/** In a request, 0 means no limit. That becomes null. */
function amountOf(value: bigint | undefined, description: string): number | null | undefined {
  if (value === undefined) return undefined
  return value === 0n ? null : toSafeInteger(value, description)
}

function writeStream({
  name,
  id,
  partitions,
  createdMs,
  slots = [],
  partitioner,
  restoreId,
  growths,
  revision,
  nonce,
  origin = { id, nonce },
  ...retention
}: StreamRecord): ProtoStream {
  const { retentionMs, retentionBytes, compactAfterMs } = retention
  return {
    name,
    id: BigInt(id),
    partitions,
    createdMs: BigInt(Math.round(createdMs)),
    slots: [...slots],
    originNonce: BigInt(origin.nonce),
    originId: BigInt(origin.id),
    kafkaConfigs: { ...retention.configs },
    ...partitionerField(partitioner),
    ...compressionField(compressionOf(retention)),
    ...(restoreId === undefined ? {} : { restored: true }),
    ...(revision === undefined ? {} : { revision: BigInt(revision) }),
    ...(growths && { firstPartitions: growths[0]!.from }),
    ...(retentionMs === null ? {} : { retentionMs: BigInt(retentionMs) }),
    ...(retentionBytes === null ? {} : { retentionBytes: BigInt(retentionBytes) }),
    ...(compactAfterMs === undefined ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
  }
}

function writePartition({ partition, shard, leader, replicas, ...rest }: PartitionStatus) {
  return {
    partition,
    shardId: shard,
    leader: leader ?? '',
    replicas: [...replicas],
    startOffset: BigInt(rest.start),
    endOffset: BigInt(rest.end),
    timestampMs: BigInt(rest.timestampMs),
    bytes: BigInt(rest.bytes),
    records: BigInt(rest.records + rest.hiddenRecords),
    hiddenRecords: BigInt(rest.hiddenRecords),
    error: rest.error ?? '',
    ...(rest.hidden && writeHidden(rest.hidden)),
  }
}

function writeHidden({ stable, logEnd, oldest }: HiddenTail) {
  return {
    stableOffset: BigInt(stable),
    logEndOffset: BigInt(logEnd),
    oldestTransaction:
      oldest === null
        ? undefined
        : {
            transactionalId: oldest.id,
            firstOffset: BigInt(oldest.first),
            startedMs: BigInt(oldest.startedMs),
            deadlineMs: BigInt(oldest.deadlineMs),
          },
  }
}
