import { bytesOfJson, type JsonBytes, jsonOf } from '../../base/api/json/bytes.ts'
import type { Numbering } from '../../base/api/json/fields.ts'
import { type GivenRecord, NoRecord, recordForm, recordOf } from '../../base/api/json/record.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { pack } from '../../base/lib/packed.ts'
import {
  type BackupLine,
  type Element,
  type FenceLine,
  type GeoObjectLine,
  type GroupLine,
  type KeyLine,
  lineOf,
  type PartitionLine,
  type RecordLine,
  type StreamLine,
} from '../format/lines.ts'
import { CallWindow } from './call-window.ts'
import { type Existing, type KeyTarget, KeyWriter } from './key-writer.ts'

/** The cluster that lines are written to. It retries calls and applies each one once. */
export interface WriteTarget extends KeyTarget {
  /** Returns the target for the keys of a database other than 0. Absent if there is only database 0. */
  readonly inDatabase?: (database: number) => Promise<KeyTarget>
  run(command: string, args: readonly (Bytes | string)[]): Promise<unknown>
  /** The partition's first offset and its end. */
  rangeOf(stream: string, partition: number): Promise<{ readonly start: number; readonly end: number }>
  /** Throws OFFSET_TAKEN unless the partition has this record there. Absent if the target has no other writers. */
  readonly requireRecord?: (
    stream: string,
    partition: number,
    offset: number,
    record: TimedRecord,
  ) => Promise<void>
  /** Appends at the given offset. `offsets` lists the records' offsets if they have gaps, and is null otherwise. */
  copy(
    stream: string,
    partition: number,
    offset: number,
    records: readonly TimedRecord[],
    offsets: readonly number[] | null,
    areGapsAborted?: boolean,
  ): Promise<void>
  /** Set if a copy with offsets cannot follow one without. A partition that may have gaps then lists all of them. */
  readonly needsOffsets?: true
  /** The target's time, if it is not that of this machine. */
  readonly nowMs?: number
  /** Removes the records before the offset. */
  truncate(stream: string, partition: number, before: number): Promise<void>
  /** Appends in the order of the calls. If `partition` is null, the record's key selects it. */
  produce(stream: string, partition: number | null, record: GivenRecord): Promise<unknown>
}

export interface TimedRecord extends GivenRecord {
  readonly timestampMs: number
}

/** Selects what to write, and under which name. A null name skips the item. */
export interface Selection {
  key(name: Buffer, database: number): Buffer | null
  /** Whether to append the records without an offset to this stream. By default, all are. */
  appendsTo?(stream: string): boolean
  /** `id` is the stream's ID in the backup. A stream that was deleted and recreated has a different one. */
  stream(name: string, id: number): string | null
  /** Called before the other lines of a stream in an export. With `isDone`, an earlier attempt has created it. */
  readonly createStream?: (line: StreamLine, isDone: boolean) => Promise<void>
  readonly hasGeoObjects: boolean
  /** Existing geo objects are kept. */
  readonly keepsGeoObjects?: boolean
}

export interface WrittenCounts {
  keys: number
  places: number
  records: number
  /** Keys and geo objects that had already expired. */
  expired: number
  /** Keys and geo objects that already existed and were kept. */
  kept: number
}

/** Limits for one append. */
const recordsMax = 5_000
const appendBytesMax = 4 * 1024 * 1024
const recordBytes = 64

/**
 * Writes the lines of one shard's file as commands, so they fit a cluster with any number of shards. The target cluster
 * assigns new generations, stream IDs and revisions.
 *
 * Writing a backup twice has the same result: a key is replaced as a whole, and a record is skipped if its offset exists.
 * Records are only ever copied to the end of a partition, so all that are skipped are ours if the last of them is.
 */
export class WriteBack {
  private readonly target: WriteTarget
  private readonly selection: Selection
  private readonly counts: WrittenCounts
  /** Lines before this one were written by an earlier attempt. */
  private readonly fromLine: number
  private line = 0
  private numbering: Numbering = 'line'
  /** Items are numbered by their first line. */
  private readonly calls = new CallWindow()
  private readonly existing: Existing
  /** By database. */
  private readonly writers = new Map<number, KeyWriter>()
  /** The next line has more elements of this key. */
  private openKey: Buffer | null = null
  private openDatabase = 0
  private appending: Promise<void> = Promise.resolve()
  private partition: OpenPartition | null = null
  /** The following records belong to a partition that is not selected. */
  private isPassedOver = false
  /** The caller restores these after all records. */
  readonly groups: GroupLine[] = []
  /** The caller restores these last. */
  readonly fences: FenceLine[] = []
  /** The end offsets, by new stream name and partition. */
  readonly ends = new Map<string, number>()

  constructor(
    target: WriteTarget,
    selection: Selection,
    existing: Existing,
    counts: WrittenCounts,
    fromLine = 1,
  ) {
    this.fromLine = fromLine
    this.target = target
    this.selection = selection
    this.counts = counts
    this.existing = existing
    this.writers.set(0, new KeyWriter(target, existing, counts, this.calls))
  }

  /** Every line before this one is written, so another attempt can resume here. */
  get nextLine(): number {
    return this.calls.firstUnwritten(this.line + 1)
  }

  async write(lines: AsyncIterable<string>, numbering: Numbering = 'line'): Promise<void> {
    this.numbering = numbering
    let unreadable: unknown = null
    try {
      for await (const text of lines) {
        if (this.calls.failure !== null) break
        const number = this.line + 1
        if (text.trim() !== '') await this.one(lineOf(text, number, numbering), number, text.length)
        this.line++
      }
      if (this.openKey !== null && this.calls.failure === null) throw this.missingRest(this.line + 1)
      if (this.partition !== null && this.calls.failure === null) requireChecked(this.partition)
    } catch (error) {
      unreadable = error
      for (const writer of this.writers.values()) await writer.abandon().catch(() => {})
    }
    if (this.calls.failure === null) {
      for (const writer of this.writers.values()) await writer.send()
      await this.close()
    }
    await Promise.all([this.calls.settled(), this.appending])
    if (this.calls.failure !== null) throw this.calls.failure
    if (unreadable !== null) throw unreadable
  }

  private async one(line: BackupLine, number: number, size: number): Promise<void> {
    const isDone = number < this.fromLine
    if (!('stream' in line) && 'key' in line) return isDone ? undefined : await this.key(line, number, size)
    if ('place' in line) return isDone ? undefined : await this.saveObject(line, number, size)
    if ('partitions' in line) await this.selection.createStream?.(line, isDone)
    else if ('start' in line) await this.open(line)
    else if ('group' in line) this.groups.push(line)
    else if ('fence' in line) this.fences.push(line)
    else if ('offset' in line) await this.record(line as RecordLine, number, size)
    else if (!isDone) await this.record(line as RecordLine, number, size)
  }

  // --- Keys -----------------------------------------------------------------------------------------------------------

  private async key(line: KeyLine, number: number, bytes: number): Promise<void> {
    const name = bytesOf(line.key)
    const isFirst = this.openKey === null
    const { database = 0 } = line
    if (!isFirst && (!this.openKey!.equals(name) || database !== this.openDatabase))
      throw this.missingRest(number)
    this.openDatabase = database
    this.openKey = line.more === true ? name : null
    const key = this.selection.key(name, database)
    if (key === null) return
    const elements = line.type === 'string' ? [line.value as JsonBytes] : (line.value as readonly Element[])
    const part = {
      key,
      type: line.type,
      elements: elements.flatMap<Bytes>(argumentsOf[line.type]),
      expiresAtMs: line.expires_at_ms ?? null,
      bytes,
      isFirst,
      isLast: line.more !== true,
    }
    await (this.writers.get(database) ?? (await this.openWriter(database, number))).add(part, number)
  }

  private async openWriter(database: number, number: number): Promise<KeyWriter> {
    const target = await this.target.inDatabase?.(database)
    if (target === undefined) throw invalid(`${this.numbering} ${number}`, 'a key in database 0')
    const writer = new KeyWriter(target, this.existing, this.counts, this.calls)
    this.writers.set(database, writer)
    return writer
  }

  private missingRest(number: number): RoundhouseError {
    return invalid(
      `${this.numbering} ${number}`,
      `the rest of the key ${JSON.stringify(jsonOf(this.openKey!))}`,
    )
  }

  private async saveObject(line: GeoObjectLine, number: number, bytes: number): Promise<void> {
    if (!this.selection.hasGeoObjects) return
    const { namespace, place: id, latitude, longitude, expires_at_ms: expiresAtMs } = line
    if (expiresAtMs !== undefined && expiresAtMs <= (this.target.nowMs ?? Date.now())) {
      this.counts.expired++
      return
    }
    const expiry = expiresAtMs === undefined ? [] : ['PXAT', String(expiresAtMs)]
    const position = [String(latitude), String(longitude)]
    const args = [
      bytesOf(namespace),
      bytesOf(id),
      ...position,
      ...expiry,
      ...(this.selection.keepsGeoObjects ? ['NX'] : []),
    ]
    const save = async () => {
      const isRetained = (await this.target.run('GEO.SAVE', args)) === false
      this.counts[isRetained ? 'kept' : 'places']++
    }
    await this.calls.start(save, bytes, number)
  }

  // --- Records --------------------------------------------------------------------------------------------------------

  private async open(line: PartitionLine): Promise<void> {
    const { stream, stream_id, partition, start, end, last_ms } = line
    if (this.partition !== null) requireChecked(this.partition)
    await this.close()
    const name = this.selection.stream(stream, stream_id)
    this.isPassedOver = name === null
    if (name === null) return
    this.ends.set(`${name}/${partition}`, end)
    const existing = await this.target.rangeOf(name, partition)
    const next = Math.max(start, existing.end)
    const unchecked = start < end && existing.end > start ? Math.min(existing.end, end) - 1 : null
    const batch = { line: 0, waiting: [], offsets: [], bytes: 0 }
    this.partition = {
      name,
      partition,
      first: next,
      next,
      unchecked,
      latestMs: 0,
      hasGaps: line.compacted === true,
      areGapsAborted: line.aborted === true,
      ...batch,
    }
    if (start < end || existing.start >= end) return
    // The partition is empty, but its next record must get the offset that it would have had.
    const last = { value: Buffer.alloc(0), key: undefined, headers: [], type: 0, timestampMs: last_ms }
    if (existing.end < end) await this.target.copy(name, partition, end - 1, [last], null)
    else await this.target.requireRecord?.(name, partition, end - 1, last)
    await this.target.truncate(name, partition, end)
  }

  private async record(line: RecordLine, number: number, size: number): Promise<void> {
    const { partition } = this
    const { offset, timestamp } = line
    if (offset !== undefined) {
      if (partition === null && !this.isPassedOver)
        throw invalid(
          `${this.numbering} ${number}`,
          'a partition line before a record with an offset; remove the offset to append the record',
        )
      if (partition === null) return
      // A partition raises a timestamp to that of the record before it.
      partition.latestMs = Math.max(partition.latestMs, Date.parse(timestamp!))
      if (offset === partition.unchecked) {
        const record = { ...this.given(line, number), timestampMs: partition.latestMs }
        await this.target.requireRecord?.(partition.name, partition.partition, offset, record)
        partition.unchecked = null
      }
      if (offset < partition.first) return
      requireChecked(partition)
    }
    const given = this.given(line, number)
    if (offset === undefined) {
      if (this.selection.appendsTo?.(line.stream) === false) return
      // It must not take the offset of a waiting record.
      if (partition?.name === line.stream) await this.append().then(() => this.appending)
      this.counts.records++
      const work = () => this.target.produce(line.stream, line.partition ?? null, given)
      await this.calls.start(async () => void (await work()), size, number)
      return
    }
    if (partition === null) return
    const due = (partition.offsets.at(-1) ?? partition.next - 1) + 1
    if (offset < due || (offset > due && !partition.hasGaps))
      throw invalid(
        `${this.numbering} ${number}`,
        `the record at offset ${due} of ${partition.name}/${partition.partition}`,
      )
    const record = { ...given, timestampMs: partition.latestMs }
    const bytes = record.value.length + (record.key?.length ?? 0) + recordBytes
    if (partition.waiting.length >= recordsMax || partition.bytes + bytes > appendBytesMax)
      await this.append()
    if (partition.waiting.length === 0) partition.line = number
    this.calls.hold(partition.line)
    partition.waiting.push(record)
    partition.offsets.push(offset)
    partition.bytes += bytes
    for (const { name, value } of record.headers) partition.bytes += name.length + value.length
  }

  private given(line: RecordLine, number: number): GivenRecord {
    try {
      return recordOf(line)
    } catch (error) {
      if (!(error instanceof NoRecord)) throw error
      throw invalid(`${this.numbering} ${number} (${error.reason})`, recordForm)
    }
  }

  private async append(): Promise<void> {
    const { partition } = this
    if (partition === null || partition.waiting.length === 0) return
    const { name, waiting, offsets, next, line } = partition
    const end = offsets.at(-1)! + 1
    const hasGaps = end - next > waiting.length || (partition.hasGaps && this.target.needsOffsets === true)
    // The next lines are read while this append is in flight.
    await this.appending
    if (this.calls.failure !== null) return
    this.appending = this.target
      .copy(name, partition.partition, next, waiting, hasGaps ? offsets : null, partition.areGapsAborted)
      .then(() => {
        this.counts.records += waiting.length
        this.calls.release(line)
      })
      .catch((error: unknown) => {
        this.calls.failure ??= error
      })
    partition.next = end
    partition.waiting = []
    partition.offsets = []
    partition.bytes = 0
  }

  private async close(): Promise<void> {
    await this.append()
    await this.appending
    this.partition = null
  }
}

interface OpenPartition {
  readonly name: string
  readonly partition: number
  /** The offsets before this one were taken when the partition was opened. */
  readonly first: number
  /** The last of those, until its record has been compared with its line. */
  unchecked: number | null
  /** The latest timestamp of the lines so far. */
  latestMs: number
  /** The offset of the first waiting record. */
  next: number
  readonly hasGaps: boolean
  readonly areGapsAborted: boolean
  /** The line of the first waiting record. */
  line: number
  waiting: TimedRecord[]
  /** The offsets of the waiting records. */
  offsets: number[]
  bytes: number
}

/** The partition has a record where the lines have a gap. */
function requireChecked({ name: stream, partition, unchecked: offset }: OpenPartition): void {
  if (offset !== null) throw new RoundhouseError('OFFSET_TAKEN', { stream, partition, offset })
}

const one = (element: Element) => [bytesOf(element as JsonBytes)]
const pair = (element: Element) => (element as readonly [JsonBytes, JsonBytes]).map(bytesOf)
const field = (element: Element) => {
  const [name, value, expiresAtMs = ''] = element as readonly [JsonBytes, JsonBytes, number?]
  return [bytesOf(name), bytesOf(value), Buffer.from(String(expiresAtMs))]
}
const argumentsOf = {
  string: one,
  hash: field,
  list: one,
  set: one,
  zset: (element: Element) => pair(element).reverse(),
  stream: (element: Element) => [pack((element as readonly JsonBytes[]).map(bytesOf)).bytes],
} as const

/** `lineOf` has checked the value. */
const bytesOf = (given: JsonBytes) => bytesOfJson(given)!
