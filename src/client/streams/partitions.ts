/**
 * Into how many partitions streams fall, and where records go. The number of a stream never changes; but one that is
 * recreated under its name may have another, so what is known is looked up again from time to time.
 */
import xxhash from 'xxhash-wasm'
import { tagOfSlot } from '../../api/slot.ts'
import { type Stream, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { ask, type Deadline, unary } from '../core/pending-call.ts'

const ageMsMax = 60_000
/** Streams that are cached; beyond that the oldest entry is dropped. */
const knownMax = 10_000
const defaultStream = 'default'

/** Where a partition lies when nothing more is known of its stream: at worst a node forwards the call. */
export function partitionKey(stream: string, partition: number): Buffer {
  return Buffer.from(`${nameOf(stream)}/${partition}`, 'utf8')
}

/** Without a name it is `default`. */
export function nameOf(stream: string): string {
  return stream === '' ? defaultStream : stream
}

interface Known {
  readonly count: number
  /** Of each partition; none: those of their names. */
  readonly slots: readonly number[]
  readonly atMs: number
}

export class Partitions {
  private readonly engine: Engine
  /** Loading it takes a moment, as asking does. */
  private hash64: ((text: string) => bigint) | null = null
  private readonly known = new Map<string, Known>()

  constructor(engine: Engine) {
    this.engine = engine
  }

  /** null: it has to be asked for. */
  countOf(stream: string): number | null {
    const found = this.known.get(stream)
    return found !== undefined && performance.now() - found.atMs < ageMsMax ? found.count : null
  }

  /** As docs/guides/streams.md says, so that all producers find the same one. Once a number was asked for. */
  ofKey(key: Buffer, count: number): number {
    return Number(this.hash64!(key.toString('utf8')) % BigInt(count))
  }

  /** A key that lies where the partition does. */
  keyOf(stream: string, partition: number): Buffer {
    const slot = this.known.get(stream)?.slots[partition]
    return slot === undefined ? partitionKey(stream, partition) : Buffer.from(tagOfSlot(slot))
  }

  forget(stream: string): void {
    this.known.delete(stream)
  }

  /** Rejects with CallError, NO_SUCH_STREAM among them. */
  async ask(stream: string, deadline: Deadline): Promise<number> {
    const found = (await this.listed(stream, deadline)) ?? (await this.described(stream, deadline))
    const { partitions: count, slots } = found ?? { partitions: 1, slots: [] }
    this.hash64 ??= (await xxhash()).h64
    if (this.known.size >= knownMax) this.known.delete(this.known.keys().next().value!)
    this.known.set(stream, { count, slots, atMs: performance.now() })
    return count
  }

  /** What any node knows; null: it may not know it yet. */
  private async listed(stream: string, deadline: Deadline): Promise<Stream | null> {
    const { streams } = await ask(
      this.engine,
      { ...facts, ...deadline },
      unary(StreamsClient, each => each.list, {}),
    )
    return streams.find(({ name }) => name === nameOf(stream)) ?? null
  }

  /** null: it is made, with one partition, when it is first used. */
  private async described(stream: string, deadline: Deadline): Promise<Stream | null> {
    const describe = unary(StreamsClient, each => each.describe, { name: nameOf(stream) })
    try {
      return (await ask(this.engine, { ...facts, ...deadline }, describe)).stream ?? null
    } catch (error) {
      if (nameOf(stream) === defaultStream && error instanceof CallError && error.code === 'NO_SUCH_STREAM')
        return null
      throw error
    }
  }
}

const facts = { name: 'STREAMS', access: 'read' } as const
