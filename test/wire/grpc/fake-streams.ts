/** In-memory streams behind the port that the protocols use. The single replica is always up to date. */

import { partitionerField } from '../../../src/base/api/streams/partitioner.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { type Bytes, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Slices } from '../../../src/base/lib/slices.ts'
import { encodeBatch } from '../../../src/cluster/node/streams/batch.ts'
import type {
  Batch,
  CopiedRecord,
  LogServer,
  PartitionWatch,
  Produced,
  ProducedRecord,
  ReadOptions,
  ReadRecords,
  StreamChanges,
  StreamDescription,
  StreamOptions,
  WatchedPartition,
} from '../../../src/cluster/node/streams/ports.ts'
import type { StreamService } from '../../../src/cluster/node/streams/streams.ts'
import type { Operation } from '../../../src/core/commands/machine/envelope.ts'
import { keepRecord, recordStamp, timestampOf } from '../../../src/core/keyspace/streams/record.ts'
import type { PartitionRange } from '../../../src/core/keyspace/streams/visible-records.ts'
import type { StreamRecord } from '../../../src/core/metadata/metadata.ts'
import type { PartitionLocation } from '../../../src/core/metadata/partition-slots.ts'

interface FakeStream {
  record: StreamRecord
  readonly partitions: { start: number; stored: Bytes[] }[]
}

const kafkaOnly = () => Promise.reject(new Error('only the Kafka protocol uses this method'))

export class FakeStreams implements StreamService {
  readonly batches: Batch[] = []
  readonly reads: { readonly from: number; readonly options: ReadOptions }[] = []
  /** Runs before a batch is appended. It may delay or throw. */
  onProduce: (batch: Batch) => Promise<void> | void = () => {}
  lagMs = 0
  nowMs = 1_000
  waiting = 0
  private readonly streams = new Map<string, FakeStream>()
  private readonly waiters = new Set<() => void>()
  /** Results by session and sequence number, so that a retry gets the same result. */
  private readonly responded = new Map<string, Produced>()
  private nextId = 1

  async create({
    name,
    partitions,
    retentionMs,
    retentionBytes,
    partitioner,
    ifMissing,
  }: StreamOptions): Promise<StreamRecord> {
    const known = this.streams.get(name)
    if (known !== undefined && ifMissing) return known.record
    if (known !== undefined) throw new RoundhouseError('STREAM_EXISTS', { stream: name })
    const id = this.nextId++
    const record = {
      name,
      id,
      partitions,
      retentionMs,
      retentionBytes,
      createdMs: this.nowMs,
      nonce: id,
      ...partitionerField(partitioner),
    }
    const empty = Array.from({ length: partitions }, () => ({ start: 0, stored: [] }))
    this.streams.set(name, { record, partitions: empty })
    return record
  }

  async change(name: string, { compactAfterMs: _, ...changes }: StreamChanges): Promise<StreamRecord> {
    const stream = this.of(name)
    stream.record = { ...stream.record, ...changes }
    while (stream.partitions.length < stream.record.partitions)
      stream.partitions.push({ start: 0, stored: [] })
    return stream.record
  }

  produceEncoded: StreamService['produceEncoded'] = kafkaOnly
  newProducerId = kafkaOnly
  search = kafkaOnly

  async delete(name: string): Promise<void> {
    this.of(name)
    this.streams.delete(name)
    this.wake()
  }

  list(): readonly StreamRecord[] {
    return [...this.streams.values()].map(each => each.record)
  }

  known(given: string | number | { readonly origin: number }): StreamRecord | undefined {
    const stream = typeof given === 'object' ? given.origin : given
    return this.list().find(({ name, id }) => name === stream || id === stream)
  }

  async current(name: string): Promise<StreamRecord> {
    return this.of(name).record
  }

  async catchUp(): Promise<boolean> {
    return true
  }

  async describe(name: string): Promise<StreamDescription> {
    const { record, partitions } = this.of(name)
    return {
      stream: record,
      partitions: partitions.map(({ start, stored }, partition) => ({
        partition,
        shard: partition,
        leader: 'n1',
        replicas: ['n1', 'n2'],
        start,
        end: stored.length,
        timestampMs: stored.length === 0 ? 0 : timestampOf(stored.at(-1)!),
        records: stored.length - start,
        bytes: stored.reduce((sum, each) => sum + each.byteLength, 0),
        hiddenRecords: 0,
        error: null,
      })),
    }
  }

  async truncate(name: string, partition: number, before: number): Promise<number> {
    const found = this.partition(await this.find(name, partition))
    const [start, end] = [found.start, found.stored.length]
    if (before > end) throw outOfRange(name, partition, before, start, end)
    found.start = Math.max(start, before)
    return found.start
  }

  copyRuns: StreamService['copyRuns'] = async (_name, _partition, decode) => (await decode()).to

  async copy(
    name: string,
    partition: number,
    offset: number,
    records: readonly CopiedRecord[],
  ): Promise<number> {
    const encoded = encodeBatch(records)
    const found = this.partition(await this.find(name, partition))
    const [start, end] = [found.start, found.stored.length]
    if (offset !== end && (offset < end || start !== end))
      throw outOfRange(name, partition, offset, start, end)
    if (offset > end) {
      found.start = offset
      while (found.stored.length < offset) found.stored.push(fromUtf8('never read'))
    }
    for (const [i, record] of encoded.entries())
      found.stored.push(keepRecord(record, recordStamp(records[i]!.timestampMs, 3)))
    this.wake()
    return found.stored.length
  }

  async produce(batch: Batch): Promise<Produced> {
    const encoded = encodeBatch(batch.records)
    this.batches.push(batch)
    await this.onProduce(batch)
    const { session } = batch
    const once = session === null ? '' : `${Buffer.from(session.id).toString('hex')} ${session.sequence}`
    const known = this.responded.get(once)
    if (known !== undefined) return known
    const partition = batch.partition ?? 0
    const found = this.partition(await this.find(batch.stream, partition))
    const offset = found.stored.length
    for (const record of encoded) found.stored.push(keepRecord(record, recordStamp(this.nowMs++, 3)))
    this.wake()
    const produced = { partition, offset, count: batch.records.length }
    if (session !== null) this.responded.set(once, produced)
    return produced
  }

  async operationOf(name: string, partition: number, records: readonly ProducedRecord[]): Promise<Operation> {
    const { key, id } = await this.find(name, partition)
    const locations = [key, fromUtf8(String(id)), fromUtf8(String(partition))]
    return { command: 'STREAM.APPEND', args: [...locations, ...encodeBatch(records)] }
  }

  async find(name: string, partition: number, id = 0): Promise<PartitionLocation> {
    if ((name === '' || name === 'default') && !this.streams.has('default'))
      await this.create({
        name: 'default',
        partitions: 1,
        retentionMs: null,
        retentionBytes: null,
        ifMissing: true,
      })
    const { record, partitions } = this.of(name)
    if (id !== 0 && id !== record.id)
      throw new RoundhouseError('STREAM_REMADE', { stream: record.name, asked: id, id: record.id })
    if (partition >= partitions.length)
      throw new RoundhouseError('NO_SUCH_PARTITION', {
        stream: name,
        partition,
        partitions: partitions.length,
      })
    const key = fromUtf8(`${record.name}/${partition}`)
    return { stream: record.name, id: record.id, partition, shard: partition, key }
  }

  async read(location: PartitionLocation, from: number, options: ReadOptions): Promise<ReadRecords> {
    this.reads.push({ from, options })
    const { start, stored } = this.partition(location)
    if (from < start || from > stored.length)
      throw outOfRange(location.stream, location.partition, from, start, stored.length)
    const found: Bytes[] = []
    let bytes = 0
    for (const each of stored.slice(from)) {
      bytes += each.byteLength
      if (found.length > 0 && bytes > options.bytesMax) break
      found.push(each)
    }
    const end = stored.length
    return {
      stored: Slices.of(found),
      offsets: null,
      start,
      visibleEnd: end,
      stable: end,
      end,
      next: end,
      lagMs: this.lagMs,
    }
  }

  async seek(location: PartitionLocation, timestampMs: number): Promise<number> {
    const { start, stored } = this.partition(location)
    const found = stored.findIndex((each, offset) => offset >= start && timestampOf(each) >= timestampMs)
    return found === -1 ? stored.length : found
  }

  compressing(): null {
    return null
  }

  keepsCompression(): boolean {
    return false
  }

  /** Polls the ranges at each confirmation. */
  watch(): PartitionWatch {
    const all = new Map<WatchedPartition, () => void>()
    return {
      add(location, onChange) {
        const watched = { location, start: -1, stable: -1, end: -1, error: null, reached() {} }
        all.set(watched, onChange)
        return watched
      },
      delete: watched => void all.delete(watched),
      confirm: async () => {
        for (const [watched, onChange] of all) {
          Object.assign(watched, await this.rangeOf(watched.location).catch(error => ({ error })))
          onChange()
        }
      },
      review() {},
      close: () => all.clear(),
    }
  }

  async rangeOf(location: PartitionLocation): Promise<PartitionRange> {
    const { start, stored } = this.partition(location)
    return { start, visibleEnd: stored.length, stable: stored.length, end: stored.length }
  }

  async openTransactions(): Promise<[]> {
    return []
  }

  wait(
    location: PartitionLocation,
    offset: number,
    _timeoutMs: number,
    signal: AbortSignal,
  ): Promise<boolean> {
    this.waiting++
    return new Promise(resolve => {
      const check = () => {
        const isMore = !this.streams.has(location.stream) || this.partition(location).stored.length > offset
        if (!isMore && !signal.aborted) return
        this.waiters.delete(check)
        signal.removeEventListener('abort', check)
        this.waiting--
        resolve(isMore)
      }
      this.waiters.add(check)
      signal.addEventListener('abort', check)
      check()
    })
  }

  servers(_name: string, partition: number): readonly LogServer[] {
    return ['n1', 'n2'].map((nodeId, i) => ({
      nodeId,
      address: `${nodeId}:8080`,
      clientAddress: `${nodeId}.example:8080`,
      isLeader: i === partition % 2,
    }))
  }

  private of(name: string): FakeStream {
    const stream = this.streams.get(name === '' ? 'default' : name)
    if (stream === undefined) throw new RoundhouseError('NO_SUCH_STREAM', { stream: name })
    return stream
  }

  private partition({ stream, id, partition }: PartitionLocation): FakeStream['partitions'][number] {
    const found = this.of(stream)
    if (found.record.id !== id) throw new RoundhouseError('NO_SUCH_STREAM', { stream })
    return found.partitions[partition]!
  }

  private wake(): void {
    for (const check of [...this.waiters]) check()
  }
}

function outOfRange(
  name: string,
  partition: number,
  offset: number,
  start: number,
  end: number,
): RoundhouseError {
  return new RoundhouseError('OFFSET_OUT_OF_RANGE', { what: `${name}/${partition}`, offset, start, end })
}
