/**
 * Caches the partitions of streams, and selects the partition for a record. A stream can gain partitions, or be
 * recreated with another number of them, so entries are refreshed periodically.
 */
import xxhash from 'xxhash-wasm'
import { tagOfSlot } from '../../base/api/slot.ts'
import { type Partitioning, parsePartitioner, partitionOfKey } from '../../base/api/streams/partitioner.ts'
import { type Stream, StreamsClient } from '../../base/gen/roundhouse/v1/streams.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { type Deadline, sendRequest, unary } from '../core/pending-call.ts'

const ageMsMax = 10_000
/** The maximum number of cached streams. Beyond it, the oldest entry is dropped. */
const knownMax = 10_000
const defaultStream = 'default'

/** The routing key of a partition whose slot is unknown. If it is wrong, a node forwards the call. */
export function partitionKey(stream: string, partition: number): Buffer {
  return Buffer.from(`${nameOf(stream)}/${partition}`, 'utf8')
}

/** An empty name means `default`. */
export function nameOf(stream: string): string {
  return stream === '' ? defaultStream : stream
}

export interface FoundStream extends Partitioning {
  /** 0 for a stream that is created on first use. */
  readonly id: number
  /** The number of partitions that the stream had at first. */
  readonly firstPartitions: number
}

/** `current` includes every change that was acknowledged before, which costs the node a call to the meta shard. */
type Freshness = 'recent' | 'current'

interface Known extends FoundStream {
  /** The slot of each partition. If the list is empty, the slots follow from the partitions' names. */
  readonly slots: readonly number[]
  readonly atMs: number
}

export class Partitions {
  private readonly engine: Engine
  /** Loaded asynchronously, together with the first lookup. */
  private hash64: ((text: string) => bigint) | null = null
  private readonly known = new Map<string, Known>()

  constructor(engine: Engine) {
    this.engine = engine
  }

  /** Returns null if the stream has to be looked up. */
  cached(stream: string): Partitioning | null {
    const found = this.known.get(stream)
    return found !== undefined && performance.now() - found.atMs < ageMsMax ? found : null
  }

  /** `partitioning` must be a result of `cached` or `lookUp`, which loads the hash. */
  ofKey(key: Buffer, partitioning: Partitioning): number {
    return partitionOfKey(this.hash64!, key, partitioning)
  }

  /** Returns a key that is in the same shard as the partition. */
  keyOf(stream: string, partition: number): Buffer {
    const slot = this.known.get(stream)?.slots[partition]
    return slot === undefined ? partitionKey(stream, partition) : Buffer.from(tagOfSlot(slot))
  }

  forget(stream: string): void {
    this.known.delete(stream)
  }

  /** Looks up a stream. Rejects with CallError, for example NO_SUCH_STREAM. */
  async lookUp(stream: string, deadline: Deadline, freshness: Freshness = 'recent'): Promise<FoundStream> {
    const found = (await this.listed(stream, deadline, freshness)) ?? (await this.described(stream, deadline))
    const { partitions, slots } = found ?? { partitions: 1, slots: [] }
    this.hash64 ??= (await xxhash()).h64
    if (this.known.size >= knownMax) this.known.delete(this.known.keys().next().value!)
    const known = {
      id: Number(found?.id ?? 0),
      partitions,
      firstPartitions: found?.firstPartitions ?? partitions,
      partitioner: parsePartitioner(found?.partitioner),
      slots,
      atMs: performance.now(),
    }
    this.known.set(stream, known)
    return known
  }

  /** Queries any node's copy of the catalog. Returns null if that node does not know the stream yet. */
  private async listed(stream: string, deadline: Deadline, freshness: Freshness): Promise<Stream | null> {
    const { streams } = await sendRequest(
      this.engine,
      { ...facts, ...deadline },
      unary(StreamsClient, each => each.list, { name: nameOf(stream), allowStale: freshness === 'recent' }),
    )
    return streams[0] ?? null
  }

  /** Returns null for a stream that is created with one partition on first use. */
  private async described(stream: string, deadline: Deadline): Promise<Stream | null> {
    const describe = unary(StreamsClient, each => each.describe, { name: nameOf(stream) })
    try {
      return (await sendRequest(this.engine, { ...facts, ...deadline }, describe)).stream ?? null
    } catch (error) {
      if (nameOf(stream) === defaultStream && error instanceof CallError && error.code === 'NO_SUCH_STREAM')
        return null
      throw error
    }
  }
}

const facts = { name: 'STREAMS', access: 'read' } as const
