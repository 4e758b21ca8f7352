/** One ConsumeStream call: follows a partition as fast as the client reads. */

import type { Bytes } from '../../base/lib/bytes.ts'
import { fanOutLimits } from '../../base/lib/fan-out.ts'
import type { TurnBudget } from '../../base/lib/turn-budget.ts'
import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import type { PartitionLocation } from '../../core/metadata/partition-slots.ts'
import { follow, type Position, startOf } from '../shared/follow.ts'
import type { Call } from './call.ts'
import { encodeBatchResponse, encodeRecordResponse, type PartitionState } from './log-codec.ts'
import { PacedWriter } from './paced-writer.ts'
import { traceOf } from './trace.ts'

export interface ConsumerOptions {
  readonly stream: Call<unknown>
  readonly streams: StreamService
  readonly budget: TurnBudget
  /** Aborts when the consumer is gone. */
  readonly signal: AbortSignal
  readonly find: () => Promise<PartitionLocation>
  readonly position: Position
  /** The size limit of one read and one response. */
  readonly bytesMax: number
  readonly recordsMax: number
  /** The call ends if no record arrives for this long. Null means never. */
  readonly idleMs: number | null
  readonly isLinearizable: boolean
  readonly isBatched: boolean
  /** The timeout of one read. */
  readonly timeoutMs: number
}

export class Consumer {
  private readonly options: ConsumerOptions
  private readonly writer: PacedWriter
  private readonly over = new AbortController()
  private sent = 0

  constructor(options: ConsumerOptions) {
    this.options = options
    this.writer = new PacedWriter(options.stream, true)
  }

  /** Resolves when the call is over, or rejects with the error that should end it. */
  async run(): Promise<void> {
    const { streams, stream, position, recordsMax, isLinearizable } = this.options
    const location = await this.options.find()
    // Everything that was acknowledged before the call lies below this offset.
    const promisedEnd = isLinearizable ? (await streams.rangeOf(location)).visibleEnd : 0
    const offset = await startOf(streams, location, position)
    const signal = AbortSignal.any([this.options.signal, this.over.signal])
    const newTrace = () => traceOf(stream)
    const reading = { ...this.options, signal, promisedEnd, newTrace, pacedRead: stream.connection.pacedRead }
    for await (const next of follow(reading, location, offset)) {
      if (next.kind === 'gap') {
        // Retention may have run since the start was looked up. Any other gap is the client's to handle.
        if (this.sent === 0 && position.kind === 'earliest') continue
        throw next.error
      }
      const stored = next.found.stored.views(recordsMax - this.sent)
      const { start, visibleEnd: end, lagMs } = next.found
      await this.send(stored, next.offsetOf, { start, end, lagMs, streamId: location.id })
      this.sent += stored.length
      if (this.sent >= recordsMax) break
    }
    if (this.hasEnded) return
    this.over.abort()
    stream.end()
  }

  /** Ends the call with an error status. */
  end(status: GrpcStatus): void {
    if (this.hasEnded) return
    this.over.abort()
    this.options.stream.fail(status)
  }

  private get hasEnded(): boolean {
    return this.over.signal.aborted || this.options.signal.aborted
  }

  private async send(
    stored: readonly Bytes[],
    offsetOf: (i: number) => number,
    partition: PartitionState,
  ): Promise<void> {
    if (this.options.isBatched) {
      await this.writer.write(encodeBatchResponse(stored, offsetOf, partition))
      return
    }
    const { memory } = this.options.stream
    let restBytes = stored.reduce((sum, { length }) => sum + length, 0)
    for (let i = 0; i < stored.length && !this.hasEnded; i++) {
      const hasCapacity =
        this.writer.write(encodeRecordResponse(stored[i]!, offsetOf(i), partition)) ??
        ((i + 1) % fanOutLimits.incrementItems === 0 ? this.options.budget.pause('sending records') : null)
      restBytes -= stored[i]!.length
      if (hasCapacity === null) continue
      memory.add(restBytes)
      await hasCapacity
      memory.add(-restBytes)
    }
  }
}
