/** `client.streams`: manages the catalog of streams. */

import type { PartitionInfo } from '../../base/api/json/stream.ts'
import { type Compression, compressionField, compressions } from '../../base/api/streams/compression.ts'
import type { HiddenTail } from '../../base/api/streams/hidden-tail.ts'
import {
  defaultPartitioner,
  type Partitioner,
  parsePartitioner,
  partitioners,
} from '../../base/api/streams/partitioner.ts'
import {
  type StreamPartition as ProtoPartition,
  type Stream as ProtoStream,
  StreamsClient,
} from '../../base/gen/roundhouse/v1/streams.ts'
import type { Duration } from '../commands/table.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import type { UnaryMethod } from '../core/node-connection.ts'
import { duration, flag, integer, type Options, oneOf, optionsOf, orNull, size } from '../core/options.ts'
import { type Deadline, sendRequest, unary } from '../core/pending-call.ts'
import type { Partitions } from './partitions.ts'

export interface Retention {
  /** How long records are retained, in ms or as a string such as `7d`. null means forever. */
  readonly retentionMs?: Duration | null | undefined
  /** The size limit of each partition, in bytes or as a string such as `1GiB`. null means no limit. */
  readonly retentionBytes?: number | string | null | undefined
}

export interface StreamSettings extends Retention {
  /** `gzip` or `snappy` stores new records compressed. The default, `producer`, keeps only the compression of Kafka producers. */
  readonly compression?: Compression | undefined
}

export interface ChangeOptions extends StreamSettings {
  /** Adds partitions until the stream has this many. Keys then map to other partitions. */
  readonly partitions?: number | undefined
  /** Allows that in a compacted stream, although a key's later records and tombstones then no longer replace its earlier ones. */
  readonly force?: boolean | undefined
}

export interface CreateOptions extends StreamSettings {
  /** The default is 1. */
  readonly partitions?: number | undefined
  /** The hash that maps keys to partitions. The default is `murmur2`, as in Kafka's Java client. */
  readonly partitioner?: Partitioner | undefined
  /** Succeed if a stream with this name already exists. */
  readonly ifMissing?: boolean | undefined
  /**
   * Enables compaction: a record that is not the latest for its key is deleted at this age, in ms or as a string such
   * as `1m`. Every record then needs a key, and one without a value deletes its key. By default nothing is compacted.
   */
  readonly compactAfterMs?: Duration | null | undefined
}

export interface StreamInfo {
  readonly name: string
  /** An ID is never reused, even if the name is. */
  readonly id: number
  readonly partitions: number
  readonly partitioner: Partitioner
  /** Absent for the default. */
  readonly compression?: Compression
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  /** null if the stream is not compacted. */
  readonly compactAfterMs: number | null
  readonly createdMs: number
}

export type { PartitionInfo }

export interface StreamDescription extends StreamInfo {
  readonly parts: readonly PartitionInfo[]
}

const retention = {
  retentionMs: { ...orNull(duration(1, 0)), alias: 'retention' },
  retentionBytes: orNull(size(0)),
}

export class Streams {
  private readonly engine: Engine
  private readonly partitions: Partitions
  private readonly deadline: Deadline

  constructor(engine: Engine, partitions: Partitions, deadline: Deadline) {
    this.engine = engine
    this.partitions = partitions
    this.deadline = deadline
  }

  async create(name: string, options?: CreateOptions): Promise<StreamInfo> {
    const compactAfter = { ...orNull(duration(1, 0)), alias: 'compactAfter' }
    const known = {
      partitions: integer(0),
      partitioner: oneOf(...partitioners),
      compression: oneOf(...compressions),
      ifMissing: flag,
      compactAfterMs: compactAfter,
      ...retention,
    }
    const {
      partitions = 1,
      ifMissing = false,
      compactAfterMs,
      partitioner = defaultPartitioner,
      compression,
      ...retained
    } = optionsOf(options, known, create)
    const request = {
      name,
      partitions,
      ifMissing,
      kafkaConfigs: {},
      ...protoRetention(retained, undefined),
      ...(compactAfterMs == null ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
      partitioner,
      ...compressionField(compression),
    }
    // Without a session, a retry would find the stream that the first attempt created, and report that it already exists.
    const { stream } = await this.write(create, each => each.create, request, ifMissing)
    this.partitions.forget(name)
    return infoOf(stream)
  }

  async list(): Promise<StreamInfo[]> {
    const facts = { name: 'STREAM LIST', access: 'read', ...this.deadline } as const
    const { streams } = await sendRequest(
      this.engine,
      facts,
      unary(StreamsClient, each => each.list, {}),
    )
    return streams.map(infoOf)
  }

  /** Describes a stream, including the location and contents of each partition. */
  async describe(name: string): Promise<StreamDescription> {
    const facts = { name: 'STREAM DESCRIBE', access: 'read', ...this.deadline } as const
    const call = unary(StreamsClient, each => each.describe, { name })
    const { stream, partitions } = await sendRequest(this.engine, facts, call)
    return { ...infoOf(stream), parts: partitions.map(partOf) }
  }

  /** Changes the given settings and keeps the others. */
  async change(name: string, options: ChangeOptions): Promise<StreamInfo> {
    const { compression, partitions, force, ...retained } = optionsOf(
      options,
      { ...retention, compression: oneOf(...compressions), partitions: integer(1), force: flag },
      change,
    )
    const { stream } = await this.write(change, each => each.change, {
      name,
      partitions,
      force,
      ...protoRetention(retained, 0n),
      ...(compression === undefined ? {} : { compression }),
    })
    this.partitions.forget(name)
    return infoOf(stream)
  }

  /** Deletes a stream with all its records. */
  async delete(name: string): Promise<void> {
    // Without a session, a retry would not find the stream that the first attempt deleted.
    await this.write('STREAM DELETE', each => each.delete, { name }, false)
    this.partitions.forget(name)
  }

  /** Deletes the records before an offset and returns the first remaining offset. */
  async truncate(name: string, options: TruncateOptions): Promise<number> {
    const { before, partition = 0 } = optionsOf(
      options,
      { before: integer(0), partition: integer(0) },
      truncate,
    )
    if (before === undefined)
      throw new TypeError(`${truncate}: the option before is required: the first offset to keep`)
    const request = { name, partition, beforeOffset: BigInt(before) }
    return Number((await this.write(truncate, each => each.truncate, request)).startOffset)
  }

  private write<Request, Response>(
    name: string,
    method: (streams: StreamsClient) => UnaryMethod<Request, Response>,
    request: Request,
    isRepeatable = true,
  ): Promise<Response> {
    const facts = { name, access: 'write', isRepeatable, isAdministrative: true, ...this.deadline } as const
    return sendRequest(this.engine, facts, unary(StreamsClient, method, request))
  }
}

const [create, change, truncate] = ['STREAM CREATE', 'STREAM CHANGE', 'STREAM TRUNCATE'] as const

export interface TruncateOptions {
  /** The first offset to keep. */
  readonly before: number
  /** The default is 0. */
  readonly partition?: number | undefined
}

/** `none` means no limit. */
function protoRetention(
  { retentionMs, retentionBytes }: Options<typeof retention>,
  none: bigint | undefined,
) {
  const toProto = (value: number | null | undefined) =>
    value === undefined ? undefined : value === null ? none : BigInt(value)
  return { retentionMs: toProto(retentionMs), retentionBytes: toProto(retentionBytes) }
}

function infoOf(stream: ProtoStream | undefined): StreamInfo {
  if (stream === undefined)
    throw new CallError({
      code: 'UNEXPECTED_REPLY',
      message: 'an answer without a stream',
      outcome: 'unknown',
    })
  const { name, id, partitions, retentionMs, retentionBytes, compactAfterMs, createdMs } = stream
  return {
    name,
    partitions,
    id: Number(id),
    createdMs: Number(createdMs),
    partitioner: parsePartitioner(stream.partitioner),
    ...compressionField(stream.compression),
    retentionMs: retentionMs === undefined ? null : Number(retentionMs),
    retentionBytes: retentionBytes === undefined ? null : Number(retentionBytes),
    compactAfterMs: compactAfterMs === undefined ? null : Number(compactAfterMs),
  }
}

function partOf({ partition, shardId, leader, replicas, ...rest }: ProtoPartition): PartitionInfo {
  const isKnown = rest.error === ''
  return {
    partition,
    shard: shardId,
    leader: leader === '' ? null : leader,
    replicas,
    start: isKnown ? Number(rest.startOffset) : null,
    end: isKnown ? Number(rest.endOffset) : null,
    lastMs: rest.timestampMs === 0n ? null : Number(rest.timestampMs),
    bytes: isKnown ? Number(rest.bytes) : null,
    records: isKnown
      ? Number((rest.records ?? rest.endOffset - rest.startOffset) - rest.hiddenRecords)
      : null,
    error: isKnown ? null : rest.error,
    ...(rest.logEndOffset === undefined ? {} : { hidden: hiddenOf(rest) }),
  }
}

function hiddenOf({
  stableOffset,
  logEndOffset,
  oldestTransaction: oldest,
}: Partial<ProtoPartition>): HiddenTail {
  return {
    stable: Number(stableOffset),
    logEnd: Number(logEndOffset),
    oldest:
      oldest === undefined
        ? null
        : {
            id: oldest.transactionalId,
            first: Number(oldest.firstOffset),
            startedMs: Number(oldest.startedMs),
            deadlineMs: Number(oldest.deadlineMs),
          },
  }
}
