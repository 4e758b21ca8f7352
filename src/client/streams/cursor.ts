/**
 * A consumer's state in one partition. The reader and its buffer can be discarded at any time, because the cursor knows where
 * to continue.
 *
 * Invariant: `processed` ≤ `delivered`, and an automatic commit covers only `processed`.
 */
import type { Record as ProtoRecord } from '../../base/gen/log/v1/log.ts'
import type { CallError } from '../core/call-error.ts'
import { PartitionReader, type ReaderOptions, type Start } from './partition-reader.ts'

export interface CursorStart {
  /** null means that there is nothing to read. */
  readonly start: Start | null
  /** Records before this offset are passed over. The partition may not have reached it yet. */
  readonly from?: number | undefined
}

export class Cursor {
  readonly stream: string
  readonly partition: number
  /** The offset after the last delivered record, or null while the start is not an offset. */
  delivered: number | null
  /** The offset after the last record whose processing has succeeded. */
  processed: number | null
  /** The last automatic commit, or the start. */
  committed: number | null
  private readonly options: Omit<ReaderOptions, 'start'>
  private start: Start | null
  private from: number
  private streamId: number
  private reader: PartitionReader | null = null
  private buffer: readonly ProtoRecord[] = []
  private taken = 0
  private isClosed = false

  constructor(options: Omit<ReaderOptions, 'start'>, { start, from = 0 }: CursorStart) {
    this.options = options
    this.stream = options.stream
    this.partition = options.partition
    this.streamId = options.streamId
    this.start = start
    this.from = from
    this.delivered = start?.kind === 'offset' ? start.offset : null
    this.processed = this.delivered
    this.committed = this.delivered
  }

  get hasRecords(): boolean {
    return this.taken < this.buffer.length
  }

  /** True at the end of the partition, if the consumer does not follow. */
  get isDone(): boolean {
    return this.start === null || (this.reader?.isDone === true && !this.hasRecords)
  }

  /** The reader's failure, once the records before it have been delivered. */
  get error(): CallError | null {
    return this.hasRecords ? null : (this.reader?.error ?? null)
  }

  /** Buffers the next records that have arrived. Returns false if there are none. */
  fill(): boolean {
    if (this.hasRecords) return true
    if (this.start === null || this.isClosed) return false
    const start: Start = this.delivered === null ? this.start : { kind: 'offset', offset: this.delivered }
    this.reader ??= new PartitionReader({ ...this.options, start, streamId: this.streamId })
    const records = this.reader.take()
    if (records === null) return false
    this.buffer = this.from === 0 ? records : records.filter(({ offset }) => offset >= this.from)
    this.taken = 0
    return true
  }

  /** Delivers at least one buffered record. */
  take(countMax: number): readonly ProtoRecord[] {
    const records = this.buffer.slice(this.taken, this.taken + countMax)
    this.taken += records.length
    this.processed ??= Number(records[0]!.offset)
    this.delivered = Number(records.at(-1)!.offset) + 1
    return records
  }

  /** Continues at another offset. The records before it count as processed. */
  moveTo(offset: number): void {
    this.suspend()
    this.start = { kind: 'offset', offset }
    this.from = 0
    this.delivered = offset
    this.processed = offset
  }

  /** Ends the call and drops the buffer. The next `fill` continues after the last delivered record. */
  suspend(): void {
    this.streamId = this.reader?.streamId ?? this.streamId
    this.reader?.close()
    this.reader = null
    this.buffer = []
    this.taken = 0
  }

  close(): void {
    this.isClosed = true
    this.suspend()
  }
}
