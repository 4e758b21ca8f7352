/** The catalogue of streams: what `client.streams` does. */
import {
  StreamsClient,
  type StreamPartition as WirePartition,
  type Stream as WireStream,
} from '../../gen/roundhouse/v1/streams.ts'
import type { Duration } from '../commands/table.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { duration, flag, integer, type Options, optionsOf, orNull, size } from '../core/options.ts'
import { ask, type Deadline, unary } from '../core/pending-call.ts'
import type { UnaryMethod } from '../core/wire.ts'
import type { Partitions } from './partitions.ts'

export interface Retention {
  /** How long records stay, ms, or such as `7d`; null: for ever. */
  readonly retentionMs?: Duration | null | undefined
  /** How much of a partition stays, bytes, or such as `1GiB`; null: any size. */
  readonly retentionBytes?: number | string | null | undefined
}

export interface CreateOptions extends Retention {
  /** 1 by default; it can't be changed later. */
  readonly partitions?: number | undefined
  /** A stream of that name that is there is as good. */
  readonly ifMissing?: boolean | undefined
  /**
   * Of the records of a key the last stays, and others go when they are so old, ms, or such as `1m`. Every record needs a key
   * then, and one without value deletes its key. By default all stay.
   */
  readonly compactAfterMs?: Duration | null | undefined
}

export interface StreamInfo {
  readonly name: string
  /** Never used again, also when the name is. */
  readonly id: number
  readonly partitions: number
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  /** null: all records of a key stay. */
  readonly compactAfterMs: number | null
  readonly createdMs: number
}

export interface PartitionInfo {
  readonly partition: number
  readonly shard: number
  /** A node id; null: none is known. */
  readonly leader: string | null
  readonly replicas: readonly string[]
  /** The first offset, and the one that the next record gets; null: `error` says why that is not known. */
  readonly start: number | null
  readonly end: number | null
  /** Of the last record; null: there was none. */
  readonly lastMs: number | null
  /** On one replica's disk, about. */
  readonly bytes: number | null
  /** Fewer than there are offsets where the partition was compacted. */
  readonly records: number | null
  readonly error: string | null
}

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
    const known = { partitions: integer(0), ifMissing: flag, compactAfterMs: compactAfter, ...retention }
    const { partitions = 1, ifMissing = false, compactAfterMs, ...kept } = optionsOf(options, known, create)
    const request = {
      ...{ name, partitions, ifMissing, ...wireRetention(kept, undefined) },
      ...(compactAfterMs == null ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
    }
    // A second try would find what the first one made, and call it another's.
    const { stream } = await this.write(create, each => each.create, request, ifMissing)
    this.partitions.forget(name)
    return infoOf(stream)
  }

  async list(): Promise<StreamInfo[]> {
    const facts = { name: 'STREAM LIST', access: 'read', ...this.deadline } as const
    const { streams } = await ask(
      this.engine,
      facts,
      unary(StreamsClient, each => each.list, {}),
    )
    return streams.map(infoOf)
  }

  /** With its partitions: where they are, what they hold. */
  async describe(name: string): Promise<StreamDescription> {
    const facts = { name: 'STREAM DESCRIBE', access: 'read', ...this.deadline } as const
    const call = unary(StreamsClient, each => each.describe, { name })
    const { stream, partitions } = await ask(this.engine, facts, call)
    return { ...infoOf(stream), parts: partitions.map(partOf) }
  }

  /** Changes what is given. */
  async change(name: string, options: Retention): Promise<StreamInfo> {
    const kept = optionsOf(options, retention, change)
    const { stream } = await this.write(change, each => each.change, { name, ...wireRetention(kept, 0n) })
    return infoOf(stream)
  }

  /** With all its records. */
  async delete(name: string): Promise<void> {
    // A second try would not find what the first one deleted.
    await this.write('STREAM DELETE', each => each.delete, { name }, false)
    this.partitions.forget(name)
  }

  /** Removes the records before an offset; answers the first that is left. */
  async truncate(name: string, options: TruncateOptions): Promise<number> {
    const { before, partition = 0 } = optionsOf(
      options,
      { before: integer(0), partition: integer(0) },
      truncate,
    )
    if (before === undefined)
      throw new TypeError(`${truncate}: before is missing: the first offset that stays`)
    const request = { name, partition, beforeOffset: BigInt(before) }
    return Number((await this.write(truncate, each => each.truncate, request)).startOffset)
  }

  private write<Request, Answer>(
    name: string,
    method: (streams: StreamsClient) => UnaryMethod<Request, Answer>,
    request: Request,
    isRepeatable = true,
  ): Promise<Answer> {
    const facts = { name, access: 'write', isRepeatable, ...this.deadline } as const
    return ask(this.engine, facts, unary(StreamsClient, method, request))
  }
}

const [create, change, truncate] = ['STREAM CREATE', 'STREAM CHANGE', 'STREAM TRUNCATE'] as const

export interface TruncateOptions {
  /** The first offset that stays. */
  readonly before: number
  /** 0 by default. */
  readonly partition?: number | undefined
}

/** `none` stands for "no limit". */
function wireRetention({ retentionMs, retentionBytes }: Options<typeof retention>, none: bigint | undefined) {
  const wire = (value: number | null | undefined) =>
    value === undefined ? undefined : value === null ? none : BigInt(value)
  return { retentionMs: wire(retentionMs), retentionBytes: wire(retentionBytes) }
}

function infoOf(stream: WireStream | undefined): StreamInfo {
  if (stream === undefined)
    throw new CallError({
      code: 'UNEXPECTED_REPLY',
      message: 'an answer without a stream',
      outcome: 'unknown',
    })
  const { name, id, partitions, retentionMs, retentionBytes, compactAfterMs, createdMs } = stream
  return {
    ...{ name, partitions, id: Number(id), createdMs: Number(createdMs) },
    retentionMs: retentionMs === undefined ? null : Number(retentionMs),
    retentionBytes: retentionBytes === undefined ? null : Number(retentionBytes),
    compactAfterMs: compactAfterMs === undefined ? null : Number(compactAfterMs),
  }
}

function partOf({ partition, shardId, leader, replicas, ...rest }: WirePartition): PartitionInfo {
  const isKnown = rest.error === ''
  return {
    ...{ partition, shard: shardId, leader: leader === '' ? null : leader, replicas },
    start: isKnown ? Number(rest.startOffset) : null,
    end: isKnown ? Number(rest.endOffset) : null,
    lastMs: rest.timestampMs === 0n ? null : Number(rest.timestampMs),
    bytes: isKnown ? Number(rest.bytes) : null,
    records: isKnown ? Number(rest.records ?? rest.endOffset - rest.startOffset) : null,
    error: isKnown ? null : rest.error,
  }
}
