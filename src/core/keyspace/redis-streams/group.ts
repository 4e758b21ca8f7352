import { LimitError } from '../../../base/errors.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { RowStore } from '../rows/row-store.ts'
import { emptyRow, endOf, numberKey, prefixes } from '../rows/rows.ts'
import { type EntryId, idBytes, idOfValue, maxId, minId, valueOfId } from './ids.ts'
import type { Stream } from './stream.ts'

/**
 * A consumer group of a stream key, with its consumers and its pending entries: those delivered but not acknowledged.
 * Names are latin1 strings. Numbers in values are varints, and one that may be null is stored plus one.
 *
 * ```
 *  'z' generation(12) 0(8) group                          part, sized last ID, entries read, consumers, pending
 *  'z' generation(12) part(8) 'c' consumer                seen ms, active ms, pending
 *  'z' generation(12) part(8) 'p' id(16)                  sized consumer, delivered ms, deliveries
 *  'z' generation(12) part(8) 'q' length(8) consumer id   –   the same pending entry, by consumer
 * ```
 * Invariants: each 'p' row has exactly one 'q' row, its consumer exists, and the counters match the rows.
 *
 * An instance serves one command. The counters are not stored until `flush`.
 */
export interface Consumer {
  readonly name: string
  /** The time of its last attempt to read or claim, and of the last successful one. */
  seenMs: number
  activeMs: number | null
  pending: number
}

export interface PendingEntry {
  readonly id: EntryId
  readonly consumer: string
  readonly deliveredMs: number
  readonly deliveries: number
}

export class StreamGroup {
  readonly name: string
  /** The ID of the last entry delivered. */
  lastId: EntryId = minId
  /** How many entries had been added to the stream up to `lastId`, or null if deletions make that unknown. */
  entriesRead: number | null = null
  consumerCount = 0
  pendingCount = 0
  private readonly stream: Stream
  private readonly rows: RowStore
  private readonly part: number
  private readonly prefix: string
  private readonly loaded = new Map<string, Consumer>()

  private constructor(stream: Stream, name: string, part: number) {
    this.stream = stream
    this.rows = stream.keys.rows
    this.name = name
    this.part = part
    this.prefix = prefixes.streamGroup + stream.partOf(part)
  }

  static create(stream: Stream, name: string): StreamGroup {
    stream.header.groups++
    return new StreamGroup(stream, name, stream.header.nextPart++)
  }

  static find(stream: Stream, name: string): StreamGroup | undefined {
    const bytes = stream.keys.rows.get(listOf(stream) + name)
    return bytes && StreamGroup.decode(stream, name, bytes)
  }

  /** Yields the groups in name order. */
  static *all(stream: Stream): Generator<StreamGroup> {
    if (stream.header.groups === 0) return
    const list = listOf(stream)
    for (const [row, bytes] of stream.keys.rows.range(list, endOf(list)))
      yield StreamGroup.decode(stream, row.slice(list.length), bytes)
  }

  private static decode(stream: Stream, name: string, bytes: Bytes): StreamGroup {
    return stream.decode(bytes, () => {
      const reader = new ByteReader(bytes)
      const group = new StreamGroup(stream, name, reader.varint())
      group.lastId = toLatin1(reader.sized())
      group.entriesRead = readNullable(reader)
      group.consumerCount = reader.varint()
      group.pendingCount = reader.varint()
      return group
    })
  }

  flush(): void {
    const writer = new ByteWriter()
    writer.varint(this.part)
    writer.sizedLatin1(this.lastId)
    writeNullable(writer, this.entriesRead)
    writer.varint(this.consumerCount)
    writer.varint(this.pendingCount)
    this.rows.put(listOf(this.stream) + this.name, writer.finish())
    for (const { name, seenMs, activeMs, pending } of this.loaded.values()) {
      const row = new ByteWriter(24)
      row.varint(seenMs)
      writeNullable(row, activeMs)
      row.varint(pending)
      this.rows.put(`${this.prefix}c${name}`, row.finish())
    }
  }

  /** Stores the group and its stream. */
  save(events: string): void {
    this.flush()
    this.stream.save(events)
  }

  /** O(1) for a group of any size. */
  destroy(): void {
    this.rows.delete(listOf(this.stream) + this.name)
    this.stream.dropPart(this.stream.partOf(this.part))
    this.stream.header.groups--
  }

  // --- Consumers ------------------------------------------------------------------------------------------------------

  /** Changes to the result are stored by `flush`. */
  consumer(name: string): Consumer | undefined {
    if (!this.loaded.has(name)) {
      const bytes = this.rows.get(`${this.prefix}c${name}`)
      if (bytes !== undefined) this.loaded.set(name, decodeConsumer(this.stream, name, bytes))
    }
    return this.loaded.get(name)
  }

  /** The consumer must not exist. */
  createConsumer(name: string, seenMs: number): Consumer {
    const consumer = { name, seenMs, activeMs: null, pending: 0 }
    this.loaded.set(name, consumer)
    this.consumerCount++
    return consumer
  }

  /** Also removes its pending entries. Throws INVALID_ARGUMENT if they are more than one command may visit. */
  deleteConsumer({ name, pending }: Consumer): void {
    const { rowsVisitedMax } = this.stream.keys.limits
    if (pending > rowsVisitedMax)
      throw new LimitError('INVALID_ARGUMENT', {
        what: `deletion of a consumer with ${pending} pending entries`,
        accepted: `at most ${rowsVisitedMax}; acknowledge or claim some of them first`,
      })
    for (const { id } of [...this.pendingIn(minId, maxId, name)]) this.acknowledge(id)
    this.loaded.delete(name)
    this.rows.delete(`${this.prefix}c${name}`)
    this.consumerCount--
  }

  /** Yields the stored consumers in name order. */
  *consumers(): Generator<Consumer> {
    const prefix = `${this.prefix}c`
    for (const [row, bytes] of this.rows.range(prefix, endOf(prefix)))
      yield decodeConsumer(this.stream, row.slice(prefix.length), bytes)
  }

  // --- Pending entries ------------------------------------------------------------------------------------------------

  pending(id: EntryId): PendingEntry | undefined {
    const bytes = this.rows.get(`${this.prefix}p${id}`)
    return bytes && decodePending(this.stream, id, bytes)
  }

  /** Lazily yields the pending entries from `from` through `to`, of the group or of one consumer. */
  *pendingIn(from: EntryId, to: EntryId, consumer?: string): Generator<PendingEntry> {
    if (from > to || this.pendingCount === 0) return
    const prefix = consumer === undefined ? `${this.prefix}p` : this.indexOf(consumer)
    for (const [row, bytes] of this.rows.range(prefix + from, `${prefix}${to}\0`)) {
      const id = row.slice(-idBytes)
      yield consumer === undefined
        ? decodePending(this.stream, id, bytes)
        : this.stream.required(this.pending(id), 'a pending entry')
    }
  }

  /** The lowest and highest pending ID. Rows cannot be read backward, so the highest takes a binary search. */
  pendingBounds(): readonly [first: EntryId, last: EntryId] | null {
    const [first] = this.pendingIn(minId, maxId)
    if (first === undefined) return null
    // Invariant: `low` is pending, and nothing above `high` is. The first probes try the most likely answer.
    let low = valueOfId(first.id)
    let high = valueOfId(maxId)
    const likely = valueOfId(this.lastId)
    const probes = [likely, likely + 1n]
    while (low < high) {
      const probe = probes.pop() ?? (low + high + 1n) / 2n
      if (probe <= low || probe > high) continue
      const [found] = this.pendingIn(idOfValue(probe), idOfValue(high))
      if (found === undefined) high = probe - 1n
      else low = valueOfId(found.id)
    }
    return [first.id, idOfValue(low)]
  }

  /** Makes an entry pending for an existing consumer, taking it from its previous one. */
  assign({ id, consumer, deliveredMs, deliveries }: PendingEntry): void {
    this.acknowledge(id)
    const writer = new ByteWriter(32)
    writer.sizedLatin1(consumer)
    writer.varint(deliveredMs)
    writer.varint(Math.min(deliveries, Number.MAX_SAFE_INTEGER))
    this.rows.put(`${this.prefix}p${id}`, writer.finish())
    this.rows.put(this.indexOf(consumer) + id, emptyRow)
    this.consumer(consumer)!.pending++
    this.pendingCount++
  }

  /** Returns false if the entry was not pending. */
  acknowledge(id: EntryId): boolean {
    const old = this.pending(id)
    if (old === undefined) return false
    this.rows.delete(`${this.prefix}p${id}`)
    this.rows.delete(this.indexOf(old.consumer) + id)
    this.stream.required(this.consumer(old.consumer), 'a consumer').pending--
    this.pendingCount--
    return true
  }

  private indexOf(consumer: string): string {
    return `${this.prefix}q${numberKey(consumer.length)}${consumer}`
  }
}

function listOf(stream: Stream): string {
  return prefixes.streamGroup + stream.partOf(0)
}

function decodeConsumer(stream: Stream, name: string, bytes: Bytes): Consumer {
  return stream.decode(bytes, () => {
    const reader = new ByteReader(bytes)
    return { name, seenMs: reader.varint(), activeMs: readNullable(reader), pending: reader.varint() }
  })
}

function decodePending(stream: Stream, id: EntryId, bytes: Bytes): PendingEntry {
  return stream.decode(bytes, () => {
    const reader = new ByteReader(bytes)
    return {
      id,
      consumer: toLatin1(reader.sized()),
      deliveredMs: reader.varint(),
      deliveries: reader.varint(),
    }
  })
}

function writeNullable(writer: ByteWriter, value: number | null): void {
  writer.varint(value === null ? 0 : Math.min(value + 1, Number.MAX_SAFE_INTEGER))
}

function readNullable(reader: ByteReader): number | null {
  const stored = reader.varint()
  return stored === 0 ? null : stored - 1
}
