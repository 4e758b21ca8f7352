import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { hasCode, isError, isTransient, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, bufferOf, toUtf8 } from '../../../base/lib/bytes.ts'
import { pollUntil } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { type Packed, pack } from '../../../base/lib/packed.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { recordsIn } from '../../../core/commands/streams/records-reply.ts'
import { streamBatch, streamCompressed } from '../../../core/commands/streams/stream-batch.ts'
import {
  fillArguments,
  inRuns,
  type RunsCopy,
  streamFill,
} from '../../../core/commands/streams/stream-fill.ts'
import {
  streamProduce,
  streamProduceOnce,
  streamProduceResume,
  streamProduceTransactional,
} from '../../../core/commands/streams/stream-produce.ts'
import { streamOpen } from '../../../core/commands/streams/stream-transactions.ts'
import { hasBatch } from '../../../core/keyspace/streams/compressed-batch.ts'
import {
  type OpenTransaction,
  partitionTransactionLimits,
} from '../../../core/keyspace/streams/partition-transactions.ts'
import type { PartitionRange } from '../../../core/keyspace/streams/visible-records.ts'
import { rejectWhileRestoring } from '../../../core/metadata/backups.ts'
import { type ClusterMetadata, membersOf, type StreamRecord } from '../../../core/metadata/metadata.ts'
import { partitionsFor } from '../../../core/metadata/partition-growth.ts'
import { argsOf, type PartitionLocation, partitionKey } from '../../../core/metadata/partition-slots.ts'
import { newProducerId } from '../../../core/metadata/producer-ids.ts'
import { checkStreamName, type DeleteStreamRequest } from '../../../core/metadata/streams.ts'
import { compressionOf, usesAppendTime } from '../../../core/metadata/topic-configs.ts'
import { Component, every, type Part } from '../part.ts'
import {
  type Call,
  type CallResult,
  type CallTarget,
  countIn,
  execute,
  runCommand,
  type Session,
} from '../ports.ts'
import { ledReplicas, requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Contact } from '../routing/leader-contact.ts'
import { underOneCount } from '../routing/one-count.ts'
import { peek } from '../routing/own-reads.ts'
import type { Paused } from '../routing/pause.ts'
import type { SlowLog } from '../slow-log/slow-log.ts'
import type { Trace } from '../slow-log/trace.ts'
import { AppendQueue } from './append-queue.ts'
import { checkKeys, copyLimits, encodeBatch, hasKeys, packBatch, partitionOfKeys } from './batch.ts'
import { CatalogChanges } from './catalog-changes.ts'
import { CatalogSync } from './catalog-sync.ts'
import { compressCopied, compressRecords, compressWithPauses } from './compress.ts'
import { maintenanceLimits, StreamMaintenance } from './maintenance.ts'
import { isUnseen, named, StreamNames } from './names.ts'
import { ShardedWatch } from './partition-watch.ts'
import type {
  Batch,
  CopiedRecord,
  EncodedBatch,
  FoundTime,
  HeldPartition,
  LogServer,
  OnApplied,
  PartitionStatus,
  PartitionWatch,
  Produced,
  ProducedEncoded,
  ProducedRecord,
  ReadOptions,
  ReadRecords,
  StreamChanges,
  StreamDescription,
  StreamOptions,
} from './ports.ts'
import { StreamStaging } from './staging.ts'
import { StreamTails } from './tails.ts'

/**
 * The stream service for all protocols. It resolves a name to an ID through the cluster metadata, maps a partition to a key,
 * and runs each operation as an ordinary command on that key's shard.
 *
 * A batch goes to one partition and is one entry. A retry must choose the same partition, because a session deduplicates only
 * on the shard that received the first attempt.
 */
export interface StreamsOptions extends NodeContext {
  readonly contact: Contact
  readonly hold: Paused
  readonly router: CallTarget
  readonly slowLog: Pick<SlowLog, 'onStream'>
}

/** The number of partitions of one stream that are queried concurrently. */
const describedAtOnceMax = 32
/** How long to wait for the local copy of the metadata to show a change. */
const shownMsMax = 1_000
/** A replica that lags more than this may be cut off, so only the leader can say that a partition has no new records. */
const emptyLagMsMax = 5_000

/**
 * Methods validate the stream name and throw NO_SUCH_STREAM for an unknown one, except `default`, which is created on
 * first use.
 */
export type StreamService = Omit<Streams, Internal | 'staged' | 'held'> &
  Partial<Pick<Streams, 'staged' | 'held'>> & {
    /** The name of the audit stream, if there is one. */
    readonly auditStream?: string | undefined
  }

/** The members that only the node itself uses. */
type Internal = 'tails' | 'maintenance' | 'changes' | 'staging' | 'counters' | keyof Part

export class Streams extends Component<StreamsOptions> implements Part {
  readonly periodic = [
    every(maintenanceLimits.retainMs, () => this.maintenance.startRound()),
    every(maintenanceLimits.sweepMs, () => this.maintenance.sweep()),
  ]
  private readonly names = new StreamNames(this.options, name =>
    this.create({ name, partitions: 1, retentionMs: null, retentionBytes: null, ifMissing: true }),
  )
  readonly tails = new StreamTails(this.options)
  readonly maintenance = new StreamMaintenance({
    ...this.options,
    names: this.names,
    led: () => ledReplicas(this.options.host).map(each => each.group),
    shardOf: key => this.shardOf(key),
    execute: call => this.options.host.background.run(() => execute(this.options.router, call)),
  })
  private readonly appends = new AppendQueue({
    timeoutMsMax: this.options.timeoutMsMax,
    clock: this.options.clock,
    append: (location, batches, timeoutMs, trace) =>
      this.appendPacked(location, batches, { timeoutMs, trace }),
  })
  readonly changes = new CatalogChanges({ ...this.options, names: this.names })
  private readonly sync = new CatalogSync(this.options)
  readonly staging = new StreamStaging({ ...this.options, catchUp: () => this.sync.run() })
  private streams: ClusterMetadata['streams'] = new Map()
  /** The round-robin counter for batches without a key or a session. */
  private turn = Math.floor(this.options.random.next() * 2 ** 20)
  readonly counters = { batches: 0, records: 0, reads: 0 }

  stats() {
    return {
      stream_batches: this.counters.batches,
      stream_records: this.counters.records,
      stream_reads: this.counters.reads,
      stream_waiting: this.tails.size,
      stream_maintenance_failing: this.maintenance.failing,
    }
  }

  registered(metadata: ClusterMetadata): void {
    const { streams } = metadata
    this.names.registered()
    if (this.staging.update(metadata)) this.maintenance.sweep()
    if (streams === this.streams) return
    const gone = [...this.streams.values()].filter(({ name, id }) => streams.get(name)?.id !== id)
    this.streams = streams
    if (gone.length === 0) return
    this.tails.dropped(new Map(gone.map(({ id, name }) => [id, name])))
    // A recovered meta shard may have lost a stream without deleting it.
    const isDeleted = (id: number) => id < metadata.nextStream && this.staged(id) === undefined
    this.maintenance.deleted(gone.map(({ id }) => id).filter(isDeleted))
  }

  // --- Metadata -----------------------------------------------------------------------------------------------------

  /** With the client's session, a retry acts only once. The same holds for `change`, `delete` and `truncate`. */
  create(options: StreamOptions, session: Session | null = null): Promise<StreamRecord> {
    return this.changes.create(options, session)
  }

  /** Absent fields are left unchanged. */
  change(name: string, changes: StreamChanges, session: Session | null = null): Promise<StreamRecord> {
    return this.changes.change(name, changes, session)
  }

  /**
   * Resolves once the stream accepts no more records. Existing records are deleted asynchronously. With `ifId`, a stream
   * that has another ID counts as missing.
   */
  async delete(
    name: string,
    ifId?: number,
    onApplied?: OnApplied,
    session: Session | null = null,
  ): Promise<void> {
    let stream!: StreamRecord
    const { response, isRepeated } = await this.options.decide<{ stampMs?: number }>(session, async () => {
      // The local record may be that of an earlier stream of the same name, and the current one would survive.
      stream = await this.current(name)
      if (stream.id !== (ifId ?? stream.id))
        throw new RoundhouseError('NO_SUCH_STREAM', { stream: stream.name })
      const request: DeleteStreamRequest = { name: named(name), id: stream.id }
      return { command: 'META.STREAM.DELETE', request }
    })
    onApplied?.(response.stampMs)
    // In a retry, `stream` may be a new stream of the same name, which must keep its records. The sweeps remove those of the old one.
    if (isRepeated) return void (await this.catchUp())
    const { id, partitions } = stream
    this.names.forget(named(name))
    const { clock, metadata } = this.options
    await pollUntil(clock, () => metadata()?.streams.get(named(name))?.id !== id, shownMsMax, 5)
    await underOneCount(this.options, () => {
      const shards = range(0, partitions).map(each => this.shardOf(partitionKey(stream, each)))
      return this.maintenance.drop(id, [...new Set(shards)])
    })
  }

  /** Sorted by name. */
  list(): readonly StreamRecord[] {
    return this.names.all()
  }

  /** Returns the stream with this name, ID or `origin` if `list` has it. A stream that no rewind has replaced is its own origin. */
  known(stream: string | number | { readonly origin: number }): StreamRecord | undefined {
    if (typeof stream === 'object') return this.names.withOrigin(stream.origin)
    return typeof stream === 'string' ? this.names.known(stream) : this.names.withId(stream)
  }

  /** Returns the stream with this ID if a restore has staged it. Only access checks need it. */
  staged(id: number): StreamRecord | undefined {
    return this.staging.withId(id)
  }

  /** Reads the stream's record linearizably. It does not create `default`. */
  async current(name: string): Promise<StreamRecord> {
    checkStreamName(named(name))
    return this.names.lookUp(named(name))
  }

  /** Waits briefly until `list` shows the changes made through other nodes. Returns false if it has timed out. */
  catchUp(): Promise<boolean> {
    return this.sync.run()
  }

  async describe(name: string): Promise<StreamDescription> {
    const stream = await this.names.find(name)
    const statusOf = (partition: number) => this.statusOf(stream, partition)
    return { stream, partitions: await inParallel(range(0, stream.partitions), describedAtOnceMax, statusOf) }
  }

  private async statusOf(stream: StreamRecord, partition: number): Promise<PartitionStatus> {
    const { metadata, leaderOf } = this.options
    const location = this.locationOf(stream, partition)
    const { shard } = location
    const record = metadata()?.shards.get(shard)
    const replicas = record === undefined ? [] : membersOf(record).map(member => member.node)
    const where = { partition, shard, leader: leaderOf(shard), replicas }
    try {
      const { visibleEnd, stable, end, ...info } = await this.info(location)
      const status = { ...where, ...info, end: visibleEnd, error: null }
      if (visibleEnd === end) return status
      const [oldest = null] = stable < end ? await this.openTransactions(location, 1) : []
      return { ...status, hidden: { stable, logEnd: end, oldest } }
    } catch (error) {
      if (!isTransient(error)) throw error
      return { ...where, ...nothing, error: (error as Error).message }
    }
  }

  /** Removes the records before an offset and returns the new start. Throws OFFSET_OUT_OF_RANGE. */
  async truncate(
    name: string,
    partition: number,
    before: number,
    onApplied?: OnApplied,
    session: Session | null = null,
  ): Promise<number> {
    // A new stream of the same name can be in a shard that does not know the session, so the meta shard stores which one is meant.
    const plan = async () => ({ response: (await this.find(name, partition)).id })
    const { response: id } = await this.options.decide(session, plan)
    const location = await this.find(name, partition, id)
    try {
      const result = await this.run('STREAM.TRIM', location, [before], { session })
      onApplied?.(result.stampMs)
      this.maintenance.truncated(location)
      return countIn(result)
    } catch (error) {
      throw await this.withRange(error, location, before)
    }
  }

  /** Lists the cluster's nodes and marks the partition's leader. */
  servers(name: string, partition: number): readonly LogServer[] {
    const stream = this.names.known(named(name)) ?? { name: named(name) }
    const leader = this.options.leaderOf(this.shardOf(partitionKey(stream, partition)))
    const nodes = this.options.metadata()?.nodes.filter(node => node.state !== 'left') ?? []
    return nodes.map(({ nodeId, peerAddress, clientAddress }) => ({
      nodeId,
      address: this.options.addressOf(nodeId) ?? peerAddress,
      clientAddress: this.options.clientAddressOf(nodeId) ?? clientAddress,
      isLeader: nodeId === leader,
    }))
  }

  // --- Partition lookup ---------------------------------------------------------------------------------------------

  /**
   * Throws NO_SUCH_STREAM, NO_SUCH_PARTITION, and STREAM_REMADE if `id` is nonzero and the name now refers to another
   * stream.
   */
  async find(name: string, partition: number, id = 0): Promise<PartitionLocation> {
    let stream = await this.names.find(name, partition)
    // IDs only increase, so this node's metadata is stale.
    if (stream.id < id) stream = await this.names.refresh(stream.name, { partition, id })
    checkStreamId(stream, id)
    return this.locationOf(stream, partition)
  }

  private locationOf(stream: StreamRecord, partition: number): PartitionLocation {
    const { name, id, partitions } = stream
    if (!Number.isInteger(partition) || partition < 0 || partition >= partitions)
      throw new RoundhouseError('NO_SUCH_PARTITION', { stream: name, partition, partitions })
    const key = partitionKey(stream, partition)
    const compression = compressionOf(stream)
    return {
      stream: name,
      id,
      partition,
      shard: this.shardOf(key),
      key,
      ...(stream.compactAfterMs === undefined ? {} : { isCompacted: true }),
      ...(usesAppendTime(stream) ? { usesAppendTime: true } : {}),
      ...(compression === 'producer' ? {} : { compression }),
    }
  }

  private shardOf(key: Bytes): number {
    return shardOfSlot(slotOf(key), requireJoined(this.options.metadata()).settings.shardCount)
  }

  // --- Records ------------------------------------------------------------------------------------------------------

  produce(batch: Batch): Promise<Produced> {
    return this.options.slowLog.onStream(
      'PRODUCE',
      named(batch.stream),
      batch.trace,
      trace => this.append(batch, trace),
      produced => ({
        partition: produced?.partition ?? batch.partition,
        bytes: batch.records.reduce((sum, { key, value }) => sum + (key?.length ?? 0) + value.length, 0),
      }),
    )
  }

  private async append(batch: Batch, trace: Trace | undefined): Promise<Produced> {
    const { session, timeoutMs, signal, order } = batch
    rejectWhileRestoring(this.options.metadata(), 'PRODUCE')
    this.staging.rejectWrite(batch.stream)
    const found = this.names.find(batch.stream, batch.partition ?? 0)
    const stream = found instanceof Promise ? await found : found
    const packed = packBatch(batch.records)
    checkKeys(stream, hasKeys(batch.records))
    const location = this.locationOf(stream, batch.partition ?? this.partitionOf(batch, stream))
    const isCanceled = batch.isCanceled ?? (() => signal?.aborted === true)
    let offset: number
    try {
      offset = await (session === null
        ? this.appends.append(location, packed, timeoutMs, isCanceled, trace)
        : this.appendPacked(location, [packed], { timeoutMs, session, trace, signal, order }))
    } catch (error) {
      // The shard knows the partition's key but not the stream's name.
      throw hasCode(error, 'NO_SUCH_STREAM')
        ? new RoundhouseError('NO_SUCH_STREAM', { stream: stream.name })
        : error
    }
    this.counters.batches++
    this.counters.records += packed.count
    return { partition: location.partition, offset, count: packed.count }
  }

  produceEncoded(batch: EncodedBatch): Promise<ProducedEncoded> {
    return this.options.slowLog.onStream(
      'PRODUCE',
      named(batch.stream),
      batch.trace,
      trace => this.appendEncoded(batch, trace),
      () => ({ partition: batch.partition, bytes: batch.records.bytes.length }),
    )
  }

  private async appendEncoded(batch: EncodedBatch, trace: Trace | undefined): Promise<ProducedEncoded> {
    const { records, sequence, transaction, timeoutMs, signal, order } = batch
    rejectWhileRestoring(this.options.metadata(), 'PRODUCE')
    this.staging.rejectWrite(batch.stream)
    const found = this.names.find(batch.stream, batch.partition)
    const stream = found instanceof Promise ? await found : found
    checkKeys(stream, batch.hasKeys)
    checkStreamId(stream, batch.streamId)
    const location = this.locationOf(stream, batch.partition)
    const codec = this.codecOf(location)
    const { bytes } =
      codec === null || batch.isFinal === true || hasBatch(records.bytes)
        ? records
        : compressRecords(codec, [records])
    const words: (Bytes | number | string)[] = [bytes]
    if (sequence !== null) words.push(sequence.producer, sequence.epoch, sequence.sequence)
    let { name } =
      sequence === null ? streamProduce : sequence.resumes ? streamProduceResume : streamProduceOnce
    if (transaction !== undefined) {
      name = streamProduceTransactional.name
      words.push(sequence?.resumes ? 1 : 0, transaction.number, transaction.deadlineMs, transaction.id)
    }
    const result = await this.run(name, location, words, { isChecked: true, timeoutMs, trace, signal, order })
    this.counters.batches++
    this.counters.records += records.count
    const [offset = 0, start = 0, timestampMs] = numbersOf(result)
    return { offset, start, timestampMs }
  }

  /** The compression that `produceEncoded` would do without pauses, as pausable work. Null if the stream needs none. */
  compressing(stream: string, records: Packed): Pausable<Packed> | null {
    const known = this.names.known(stream)
    const codec = known === undefined ? null : this.codecOf(this.locationOf(known, 0))
    return codec === null || hasBatch(records.bytes) ? null : compressWithPauses(codec, [records])
  }

  /** Whether `produceEncoded` accepts a compressed batch for this stream. */
  keepsCompression(stream: string): boolean {
    return compressionOf(this.names.known(stream) ?? {}) !== 'uncompressed'
  }

  /** The codec with which this node compresses the records that arrive uncompressed. */
  private codecOf({ compression = 'uncompressed' }: PartitionLocation) {
    return compression === 'uncompressed' ? null : compression
  }

  /** Returns an ID that no other idempotent producer has. */
  newProducerId(): Promise<number> {
    return this.options.meta(newProducerId.name, {})
  }

  private appendPacked(
    location: PartitionLocation,
    batches: readonly Packed[],
    changes: Partial<Call>,
  ): Promise<number> {
    const codec = this.codecOf(location)
    const { name } = codec === null ? streamBatch : streamCompressed
    const parts = codec === null ? batches.map(({ bytes }) => bytes) : [compressRecords(codec, batches).bytes]
    return this.run(name, location, parts, { isChecked: true, ...changes }).then(countIn)
  }

  /**
   * Appends records at their original offsets and returns the partition's end. `offsets` lists them for a compacted
   * source, and is null if they are consecutive. Throws OFFSET_OUT_OF_RANGE, with the current range, if the partition
   * is not empty and does not end at `offset`. With `until`, the missing offsets below it are those of aborted records.
   */
  async copy(
    name: string,
    partition: number,
    offset: number,
    records: readonly CopiedRecord[],
    offsets: readonly number[] | null,
    until?: number,
  ): Promise<number> {
    this.staging.rejectWrite(name)
    const timesMs = records.map(({ timestampMs }) => timestampMs)
    if (until !== undefined) {
      const location = await this.find(name, partition)
      const codec = this.codecOf(location)
      const packRun = (run: readonly Bytes[]) =>
        (codec === null ? pack(run) : compressRecords(codec, [pack(run)])).bytes
      const copy = {
        from: offset,
        to: until,
        offsets: offsets ?? range(offset, offset + records.length),
        timesMs,
        records: records.length === 0 ? [] : encodeBatch(records, copyLimits),
      }
      return this.fill(location, inRuns(copy, packRun))
    }
    const encoded = encodeBatch(records, copyLimits)
    const location = await this.find(name, partition)
    const codec = this.codecOf(location)
    let command = 'STREAM.COPY'
    let parts: (Bytes | number)[]
    if (offsets !== null) {
      command = 'STREAM.PLACE'
      parts = encoded.flatMap((record, i) => [offsets[i]!, timesMs[i]!, record])
    } else if (codec !== null) {
      command = 'STREAM.COPY.COMPRESSED'
      parts = compressCopied(codec, encoded, timesMs).flat()
    } else parts = encoded.flatMap((record, i) => [timesMs[i]!, record])
    for (;;) {
      try {
        return countIn(await this.run(command, location, [offset, ...parts]))
      } catch (error) {
        if (!hasCode(error, 'NOT_COMPACTED')) throw await this.withRange(error, location, offset)
        await this.maintenance.spill(location)
      }
    }
  }

  /** Like `copy` with `until`, for encoded records. `decode` runs once the caller is authorized and the stream is known. */
  async copyRuns(name: string, partition: number, decode: () => Promise<RunsCopy>): Promise<number> {
    this.staging.rejectWrite(name)
    const location = await this.find(name, partition)
    return this.fill(location, await decode())
  }

  /** The runs must have been encoded or validated by this node. */
  private async fill(location: PartitionLocation, copy: RunsCopy): Promise<number> {
    const { visibleEnd, stable } = await this.info(location)
    // A long gap takes several entries, and an earlier attempt may have appended some of them.
    const isResumed =
      visibleEnd <= copy.from && copy.from < stable && stable <= (copy.runs[0]?.offset ?? copy.to)
    try {
      for (const args of fillArguments(isResumed ? { ...copy, from: stable } : copy))
        await this.run(streamFill.name, location, args, { isChecked: true })
    } catch (error) {
      throw await this.withRange(error, location, copy.from)
    }
    return copy.to
  }

  /** Returns the operation that appends these records, for use in an atomic entry. */
  async operationOf(name: string, partition: number, records: readonly ProducedRecord[]): Promise<Operation> {
    this.staging.rejectWrite(name)
    const stream = await this.names.find(name)
    const encoded = encodeBatch(records)
    checkKeys(stream, hasKeys(records))
    return { command: 'STREAM.APPEND', args: [...argsOf(await this.find(name, partition)), ...encoded] }
  }

  private partitionOf({ records, session }: Batch, stream: StreamRecord): number {
    const partitions = partitionsFor(stream, session)
    if (partitions === 1) return 0
    const { hash64 } = this.options
    const asSeen = partitions === stream.partitions ? stream : { ...stream, partitions }
    const found = partitionOfKeys(hash64, records, asSeen)
    if (found !== null) return found
    if (session === null) return this.turn++ % partitions
    const id = bufferOf(session.id).toString('hex')
    return Number(hash64(`${id} ${session.sequence}`) % BigInt(partitions))
  }

  /** Reads records starting at an offset. Throws OFFSET_OUT_OF_RANGE, with the current range. */
  async read(location: PartitionLocation, from: number, options: ReadOptions): Promise<ReadRecords> {
    this.counters.reads++
    // A consumer reads many times in one request, so it must wait here instead of in its protocol.
    if (this.options.hold.isOn) await this.options.hold.released(options.signal)
    rejectWhileRestoring(this.options.metadata(), 'CONSUME')
    this.checkStreamExists(location)
    const { isLinearizable } = options
    try {
      const result = await this.options.slowLog.onStream(
        'CONSUME',
        location.stream,
        options.trace,
        trace => this.readOnce(location, from, options, trace),
        found => ({ partition: location.partition, bytes: found?.stored.bytes ?? 0 }),
      )
      if (isLinearizable || result.stored.length > 0 || result.lagMs <= emptyLagMsMax) return result
    } catch (error) {
      if (!hasCode(error, 'OFFSET_OUT_OF_RANGE')) throw error
      if (isLinearizable)
        throw await this.unlessDeleted(await this.withRange(error, location, from), location)
    }
    // A lagging replica may not have the records that its leader has already served.
    return this.read(location, from, { ...options, isLinearizable: true })
  }

  private async readOnce(
    location: PartitionLocation,
    from: number,
    options: ReadOptions,
    trace: Trace | undefined,
  ): Promise<ReadRecords> {
    const { bytesMax, isLinearizable, keepsBatches = false, timeoutMs, signal } = options
    const name = keepsBatches ? 'STREAM.FETCH' : 'STREAM.READ'
    const command = options.isUncommitted === true ? `${name}.UNCOMMITTED` : name
    // A stalled replica would never return the records for which another node has woken the reader.
    const read =
      isLinearizable || this.options.contact.isBypassed(this.shardOf(location.key)) ? 'linearizable' : 'stale'
    const changes = { read, timeoutMs, trace, signal } as const
    const { reply, lagMs } = await this.run(command, location, [from, bytesMax], changes)
    const { records, offsets, start, visibleEnd, stable, end, next } = recordsIn(reply)
    return { stored: records, offsets, start, visibleEnd, stable, end, next, lagMs }
  }

  /** Returns the first offset with a timestamp at or after `timestampMs`, or the end. */
  async seek(location: PartitionLocation, timestampMs: number): Promise<number> {
    this.checkStreamExists(location)
    return this.run('STREAM.SEEK', location, [timestampMs]).then(countIn)
  }

  /** Like `seek`, but a record that has a producer's timestamp is compared by that. Null if no record matches. */
  async search(location: PartitionLocation, timestampMs: number): Promise<FoundTime | null> {
    for (let from = 0; ; ) {
      this.checkStreamExists(location)
      const [offset, foundMs] = numbersOf(
        await this.run('STREAM.SEARCH', location, [timestampMs, from], { isChecked: true }),
      )
      if (offset === undefined) return null
      if (foundMs !== undefined) return { offset, timestampMs: foundMs }
      from = offset
    }
  }

  /** Returns the partition's offsets, as known to the leader. */
  async rangeOf(location: PartitionLocation, timeoutMs?: number): Promise<PartitionRange> {
    this.checkStreamExists(location)
    const { start, visibleEnd, stable, end } = await this.info(location, timeoutMs)
    return { start, visibleEnd, stable, end }
  }

  /** The partitions that this node leads and that have an open transaction, oldest first. Only the metrics need it. */
  held(): readonly HeldPartition[] {
    const nowMs = this.options.timeMs()
    return ledReplicas(this.options.host)
      .flatMap(replica => peek(replica, ({ partitions }) => partitions.transactions.oldestOfEach()) ?? [])
      .flatMap(({ stream: id, partition, startedMs }) => {
        const stream = this.names.withId(id)?.name
        return stream === undefined ? [] : [{ stream, partition, ageMs: Math.max(0, nowMs - startedMs) }]
      })
      .sort((a, b) => b.ageMs - a.ageMs)
  }

  /** Oldest first. */
  async openTransactions(
    location: PartitionLocation,
    countMax: number = partitionTransactionLimits.openMax,
  ): Promise<readonly OpenTransaction[]> {
    const { reply } = await this.run(streamOpen.name, location, [countMax], { isChecked: true })
    return reply.kind === 'list' ? reply.items.map(({ value }) => JSON.parse(toUtf8(value!))) : []
  }

  /** Resolves to true when there may be committed records from `offset` on, and to false on timeout or abort. */
  wait(
    location: PartitionLocation,
    offset: number,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<boolean> {
    this.checkStreamExists(location)
    return this.tails.wait({ ...location, shard: this.shardOf(location.key) }, offset, timeoutMs, signal)
  }

  /** The caller must close the watch. */
  watch(): PartitionWatch {
    return new ShardedWatch({
      ...this.options,
      tails: this.tails,
      shardOf: key => this.shardOf(key),
      rangeOf: (location, timeoutMs) => this.rangeOf(location, timeoutMs),
      checkExists: location => this.checkStreamExists(location),
    })
  }

  /** Throws NO_SUCH_STREAM if the stream was deleted, even if a new stream has its name. */
  private checkStreamExists({ stream, id }: PartitionLocation): void {
    const metadata = this.options.metadata()
    if (metadata === null || metadata.streams.get(stream)?.id === id || isUnseen(metadata, stream, id)) return
    throw new RoundhouseError('NO_SUCH_STREAM', { stream })
  }

  private async info(
    location: PartitionLocation,
    timeoutMs = this.options.timeoutMsMax,
  ): Promise<typeof nothing & PartitionRange> {
    const values = numbersOf(await this.run('STREAM.INFO', location, [], { timeoutMs }))
    const [start = 0, visibleEnd = 0, timestampMs = 0, bytes = 0, stored = visibleEnd - start] = values
    const [stable = visibleEnd, end = stable, hiddenRecords = 0] = values.slice(5)
    const records = stored - hiddenRecords
    return { start, visibleEnd, stable, end, timestampMs, bytes, records, hiddenRecords }
  }

  private run(
    command: string,
    location: PartitionLocation,
    words: readonly (Bytes | number | string)[],
    changes?: Partial<Call>,
  ): Promise<CallResult> {
    return runCommand(this.options, command, [...argsOf(location), ...words], changes)
  }

  /**
   * The partition of a deleted stream looks empty, and its shard may drop it before this node learns of the deletion. A reader must not
   * mistake that for a wrong offset, so this checks with the meta shard whether the stream still exists.
   */
  private async unlessDeleted(
    error: unknown,
    { stream, partition, id }: PartitionLocation,
  ): Promise<unknown> {
    if (!isError(error, 'OFFSET_OUT_OF_RANGE') || error.facts.end > 0) return error
    const current = await this.names.refresh(stream, { partition, id: id + 1 })
    return current.id > id ? new RoundhouseError('NO_SUCH_STREAM', { stream }) : error
  }

  /** Adds the stream's name and its valid range to the error, because an error from another node has lost its facts. */
  private async withRange(error: unknown, location: PartitionLocation, offset: number): Promise<unknown> {
    if (!hasCode(error, 'OFFSET_OUT_OF_RANGE')) return error
    const what = `${location.stream}/${location.partition}`
    if (isError(error, 'OFFSET_OUT_OF_RANGE'))
      return new RoundhouseError('OFFSET_OUT_OF_RANGE', { ...error.facts, what })
    const { start, end } = await this.info(location)
    return new RoundhouseError('OFFSET_OUT_OF_RANGE', { what, offset, start, end })
  }
}

function checkStreamId({ name, id }: StreamRecord, asked: number): void {
  if (asked !== 0 && id !== asked) throw new RoundhouseError('STREAM_REMADE', { stream: name, asked, id })
}

const nothing = { start: 0, end: 0, timestampMs: 0, bytes: 0, records: 0, hiddenRecords: 0 }

function range(from: number, to: number): number[] {
  return Array.from({ length: to - from }, (_, i) => from + i)
}

function numbersOf({ reply }: CallResult): number[] {
  return reply.kind === 'list' ? reply.items.map(item => Number(toUtf8(item.value!))) : []
}
