/** roundhouse.v1.Streams: creates, lists, changes and deletes streams. */

import { compressionField } from '../../base/api/streams/compression.ts'
import type { HiddenTail } from '../../base/api/streams/hidden-tail.ts'
import { partitionerField } from '../../base/api/streams/partitioner.ts'
import { invalid } from '../../base/errors.ts'
import { type Stream as ProtoStream, StreamsService } from '../../base/gen/roundhouse/v1/streams.ts'
import { toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import { kafkaLimits } from '../../cluster/node/streams/batch.ts'
import type { PartitionStatus } from '../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import { checkedPartitioner } from '../../core/metadata/streams.ts'
import { compressionOf, configsField, withCompression } from '../../core/metadata/topic-configs.ts'
import { expand } from '../kafka/memory-lines.ts'
import { runsOf } from './copy-batches.ts'
import { producedRecordOf } from './log-codec.ts'
import { rawMethods } from './method.ts'
import type { Serving } from './serving.ts'

type StreamRecord = ReturnType<StreamService['list']>[number]

export const streamsMethods = rawMethods(StreamsService)

export function streamsHandlers(serving: Serving) {
  return serving.unaries(StreamsService, {
    async create(request, { streams }, session) {
      const {
        compactAfterMs,
        leastId,
        firstPartitions,
        placement,
        compression,
        kafkaConfigs: configs,
      } = request
      const options = {
        name: request.name,
        partitions: request.partitions || 1,
        retentionMs: amountOf(request.retentionMs, 'retention_ms') ?? null,
        retentionBytes: amountOf(request.retentionBytes, 'retention_bytes') ?? null,
        ...(compactAfterMs === undefined
          ? {}
          : { compactAfterMs: toSafeInteger(compactAfterMs, 'compact_after_ms') }),
        ...(leastId === undefined ? {} : { leastId: toSafeInteger(leastId, 'least_id') }),
        ...(firstPartitions === undefined ? {} : { firstPartitions }),
        ...(placement === undefined ? {} : { slots: placement.slots }),
        ...checkedPartitioner(request.partitioner),
        ...configsField(compression === undefined ? configs : withCompression({ configs }, compression)),
        ifMissing: request.ifMissing,
      }
      return { stream: writeStream(await streams.create(options, session)) }
    },
    async list({ name, allowStale }, { streams }) {
      const isStale = !allowStale && !(await streams.catchUp())
      const found = name === undefined ? streams.list() : [streams.known(name) ?? []].flat()
      return {
        streams: found.map(writeStream),
        isStale: isStale || undefined,
        auditStream: streams.auditStream,
      }
    },
    async describe({ name }, { streams }) {
      await streams.catchUp()
      const { stream, partitions } = await streams.describe(name)
      return { stream: writeStream(stream), partitions: partitions.map(writePartition) }
    },
    async change(request, { streams }, session) {
      const { name, compression, partitions, force, kafkaConfigs, ifId, ifRevision } = request
      const retentionMs = amountOf(request.retentionMs, 'retention_ms')
      const retentionBytes = amountOf(request.retentionBytes, 'retention_bytes')
      const compactAfterMs = amountOf(request.compactAfterMs, 'compact_after_ms')
      const changes = {
        ...(compactAfterMs === undefined ? {} : { compactAfterMs }),
        ...(retentionMs === undefined ? {} : { retentionMs }),
        ...(retentionBytes === undefined ? {} : { retentionBytes }),
        ...(compression === undefined ? {} : { compression }),
        ...(partitions === undefined ? {} : { partitions }),
        ...(force === true ? { force } : {}),
        ...(ifId === undefined ? {} : { ifId: toSafeInteger(ifId, 'if_id') }),
        ...(ifRevision === undefined ? {} : { ifRevision: toSafeInteger(ifRevision, 'if_revision') }),
        ...(kafkaConfigs === undefined ? {} : { configs: kafkaConfigs.configs }),
      }
      return { stream: writeStream(await streams.change(name, changes, session)) }
    },
    async delete({ name }, { streams }, session) {
      await streams.delete(name, undefined, undefined, session)
      return {}
    },
    async truncate({ name, partition, beforeOffset }, { streams }, session) {
      const before = toSafeInteger(beforeOffset, 'before_offset')
      return { startOffset: BigInt(await streams.truncate(name, partition, before, undefined, session)) }
    },
    async copy({ name, partition, offset, records, offsets, endOffset }, { streams }) {
      const copied = records.map(record => ({
        ...producedRecordOf(record),
        timestampMs: toSafeInteger(record.timestampMs, 'timestamp_ms'),
      }))
      if (offsets.length > 0 && offsets.length !== records.length)
        throw invalid(`${offsets.length} offsets`, `one for each of ${records.length} records, or none`)
      const positions = offsets.length === 0 ? null : offsets.map(each => toSafeInteger(each, 'offsets'))
      const until = endOffset === undefined ? undefined : toSafeInteger(endOffset, 'end_offset')
      const from = toSafeInteger(offset, 'offset')
      return { endOffset: BigInt(await streams.copy(name, partition, from, copied, positions, until)) }
    },
    async copyBatches({ name, partition, offset, batches, endOffset }, { streams }) {
      const from = toSafeInteger(offset, 'offset')
      const to = toSafeInteger(endOffset, 'end_offset')
      const start = () => runsOf(streams, { name, batches, from, to })
      const work = { name: 'the batches of a copy', bytes: kafkaLimits.batchBytesMax, start }
      const end = await streams.copyRuns(name, partition, () => expand(serving.options.clock, work))
      return { endOffset: BigInt(end) }
    },
  })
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
