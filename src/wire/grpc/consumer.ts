/**
 * One ConsumeStream call: reads from an offset and waits at the end of the partition. It reads only as fast as the client
 * does, so a consumer that stops reading costs the memory of one read and no CPU time.
 */
import { isError, isTransient } from '../../errors.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { GrpcStatus } from '../../net/grpc/status.ts'
import { offsetAt, type PartitionPlace, type ReadRecords, type StreamService } from '../../node/ports.ts'
import type { Call } from './call.ts'
import { encodeBatchResponse, encodeRecordResponse, type PartitionState } from './log-codec.ts'
import { PacedWriter } from './paced-writer.ts'

export type Position =
  | { readonly kind: 'offset'; readonly offset: number }
  | { readonly kind: 'earliest' }
  | { readonly kind: 'latest' }
  | { readonly kind: 'time'; readonly timestampMs: number }
  /** What a consumer group committed; the beginning where it did not. */
  | { readonly kind: 'committed'; readonly offsetOf: (place: PartitionPlace) => Promise<number | null> }

export async function startOf(
  streams: StreamService,
  place: PartitionPlace,
  position: Position,
): Promise<number> {
  switch (position.kind) {
    case 'offset':
      return position.offset
    case 'earliest':
      return (await streams.rangeOf(place)).start
    case 'latest':
      return (await streams.rangeOf(place)).end
    case 'time':
      return streams.seek(place, position.timestampMs)
    case 'committed': {
      const { start } = await streams.rangeOf(place)
      return Math.max(start, (await position.offsetOf(place)) ?? start)
    }
  }
}

export interface ConsumerOptions {
  readonly stream: Call<unknown>
  readonly streams: StreamService
  /** Aborts when the consumer is gone. */
  readonly signal: AbortSignal
  readonly find: () => Promise<PartitionPlace>
  readonly position: Position
  /** Of one read and one response. */
  readonly bytesMax: number
  readonly recordsMax: number
  /** Ends when nothing came for so long; null: never. */
  readonly idleMs: number | null
  readonly isLinearizable: boolean
  readonly isBatched: boolean
  /** Of one read. */
  readonly timeoutMs: number
}

/** How long one wait at the tail is at most; then there is another. */
const waitMsMax = 10 * 60_000
/** A partition that has no leader for this long ends the call. */
const failingMsMax = 30_000

export class Consumer {
  private readonly options: ConsumerOptions
  private readonly writer: PacedWriter
  private isOver = false
  private sent = 0

  constructor(options: ConsumerOptions) {
    this.options = options
    this.writer = new PacedWriter(options.stream)
  }

  /** Resolves when the call is over; rejects with what it shall end with. */
  async run(): Promise<void> {
    const { streams, stream, signal, recordsMax } = this.options
    const place = await this.options.find()
    // What was acknowledged before the call lies before this end: up to there the leader is asked where this node's
    // replica has no more, and only there.
    const promised = this.options.isLinearizable ? (await streams.rangeOf(place)).end : 0
    let offset = await startOf(streams, place, this.options.position)
    let failingMs = 0
    let isLinearizable = false
    while (!this.hasEnded) {
      let found: ReadRecords
      try {
        const { bytesMax, timeoutMs } = this.options
        found = await streams.read(place, offset, { bytesMax, isLinearizable, timeoutMs, signal })
        failingMs = 0
        const isBehind: boolean = found.kept.length === 0 && offset < promised && !isLinearizable
        isLinearizable = isBehind
        if (isBehind) continue
      } catch (error) {
        // Retention may have come by since the start was asked for.
        if (isError(error, 'OFFSET_OUT_OF_RANGE') && this.isAtEarliest(offset, error.facts)) {
          offset = error.facts.start
          continue
        }
        // A shard without leader has one soon: a follower need not begin again for that.
        failingMs += this.options.timeoutMs
        if (!isTransient(error) || failingMs >= failingMsMax) throw error
        continue
      }
      if (found.kept.length === 0) {
        if (await this.waitAt(place, offset)) continue
        break
      }
      const kept = found.kept.slice(0, recordsMax - this.sent)
      const from = offset
      const offsetOf = (i: number) => offsetAt(found, from, i)
      await this.send(kept, offsetOf, { ...found, streamId: place.id })
      offset = offsetOf(kept.length - 1) + 1
      this.sent += kept.length
      if (this.sent >= recordsMax) break
    }
    if (this.hasEnded) return
    this.isOver = true
    stream.end()
  }

  /** Ends the call from outside, with `status`. */
  end(status: GrpcStatus): void {
    if (this.hasEnded) return
    this.isOver = true
    this.options.stream.fail(status)
  }

  private isAtEarliest(offset: number, { start }: { readonly start: number }): boolean {
    const { kind } = this.options.position
    return (kind === 'earliest' || kind === 'committed') && this.sent === 0 && offset < start
  }

  private get hasEnded(): boolean {
    return this.isOver || this.options.signal.aborted
  }

  /** False: it was idle for too long. */
  private async waitAt(place: PartitionPlace, offset: number): Promise<boolean> {
    const { streams, idleMs, signal } = this.options
    if (idleMs === 0) return false
    const isMore = await streams.wait(place, offset, idleMs ?? waitMsMax, signal)
    return isMore || idleMs === null
  }

  private async send(
    kept: readonly Bytes[],
    offsetOf: (i: number) => number,
    partition: PartitionState,
  ): Promise<void> {
    if (this.options.isBatched) {
      await this.writer.write(encodeBatchResponse(kept, offsetOf, partition))
      return
    }
    for (let i = 0; i < kept.length && !this.hasEnded; i++) {
      const room = this.writer.write(encodeRecordResponse(kept[i]!, offsetOf(i), partition))
      if (room !== null) await room
    }
  }
}
