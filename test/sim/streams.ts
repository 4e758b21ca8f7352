/**
 * Streams under load. These are violations: an offset with two contents, a record at two offsets, a record that was
 * never produced, a missing acknowledged record, a gap, and a start, end, offset or timestamp that decreases. One
 * partition is written only by atomic entries that also update a count in a key, and the two must agree.
 */

import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { pack } from '../../src/base/lib/packed.ts'
import type { Reply } from '../../src/core/commands/command.ts'
import { decodeStored, encodeRecord, type RecordHeader } from '../../src/core/keyspace/streams/record.ts'
import type { Client, Outcome } from './client.ts'
import { compressed, paddingHeaders, storesBatches } from './compression.ts'
import type { SimCluster } from './sim-cluster.ts'

/** The ID that the catalog would have assigned. */
const streamId = '1'
const readBytesMax = 600
const recordsMax = 4

interface Partition {
  readonly name: string
  readonly number: string
  /** The value and timestamp that any client has seen at each offset. */
  readonly content: Map<number, { readonly value: string; readonly timestampMs: number }>
  readonly locationOf: Map<string, number>
  /** The end that was acknowledged or seen by a linearizable read. No later read may show less. */
  end: number
  start: number
  /** The highest offset of any trim that may have been applied. */
  trimmedTo: number
}

export class Streams {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private readonly partitions: readonly Partition[]
  private readonly guarded: Partition
  private readonly started = new Set<string>()
  private tokens = 0

  constructor(cluster: SimCluster, partitions: number, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
    this.partitions = Array.from({ length: partitions }, (_, number) => partitionOf(number))
    this.guarded = partitionOf(partitions)
  }

  /** Performs one random client action. */
  async act(client: Client): Promise<void> {
    const { random } = client
    const partition = this.partitions[random.below(this.partitions.length)]!
    const draw = random.next()
    if (draw < 0.45) await this.produce(client, partition)
    else if (draw < 0.75) await this.read(client, partition, random.next() < 0.5)
    else if (draw < 0.82) await this.trim(client, partition)
    else if (draw < 0.9) await this.seek(client, partition)
    else await this.atomic(client)
  }

  private records(
    client: Client,
    headers: readonly RecordHeader[] = [],
  ): { readonly values: string[]; readonly records: Bytes[] } {
    const values = Array.from(
      { length: 1 + client.random.below(recordsMax) },
      () => `${client.name}-${++this.tokens}${'.'.repeat(client.random.below(40))}`,
    )
    for (const value of values) this.started.add(value)
    const records = values.map(value => encodeRecord({ value: fromUtf8(value), key: null, headers, type: 0 }))
    return { values, records }
  }

  private async produce(client: Client, partition: Partition): Promise<void> {
    const isCompressed = this.tokens % 3 === 0 && storesBatches(this.cluster)
    const { values, records } = this.records(client, isCompressed ? paddingHeaders : [])
    const endBefore = partition.end
    const [name, added] = isCompressed
      ? ['STREAM.COMPRESSED', [compressed(pack(records)).bytes]]
      : client.random.next() < 0.3
        ? ['STREAM.APPEND', records]
        : ['STREAM.BATCH', this.packed(client, records)]
    const outcome = await client.write(name, [...locationOf(partition), ...added])
    if (outcome.kind !== 'done') return this.rejection(outcome, 'an append')
    this.acknowledged(partition, countIn(outcome.reply), values, endBefore)
  }

  /** Packs records as if from several producers, as a node's group commit does. */
  private packed({ random }: Client, records: readonly Bytes[]): Bytes[] {
    const split = random.below(records.length)
    const batches = split === 0 ? [records] : [records.slice(0, split), records.slice(split)]
    return batches.map(each => pack(each).bytes)
  }

  private acknowledged(
    partition: Partition,
    first: number,
    values: readonly string[],
    endBefore: number,
  ): void {
    if (first < endBefore)
      this.violated(
        `${partition.name}: an append got offset ${first}, ${endBefore} were acknowledged before it began`,
      )
    for (const [i, value] of values.entries()) this.seen(partition, first + i, value, null)
    partition.end = Math.max(partition.end, first + values.length)
  }

  /** Checks that an offset always has the same content. */
  private seen(partition: Partition, offset: number, value: string, timestampMs: number | null): void {
    const { content, locationOf: positions, name } = partition
    if (!this.started.has(value)) this.violated(`${name}: ${value} at ${offset}, which nobody produced`)
    const index = positions.get(value)
    if (index !== undefined && index !== offset)
      this.violated(`${name}: ${value} is at ${index} and at ${offset}`)
    positions.set(value, offset)
    const known = content.get(offset)
    if (known !== undefined && known.value !== value)
      this.violated(`${name}: ${known.value} and ${value} are both at ${offset}`)
    const time = timestampMs ?? known?.timestampMs ?? Number.NaN
    if (
      known !== undefined &&
      timestampMs !== null &&
      known.timestampMs > 0 &&
      known.timestampMs !== timestampMs
    )
      this.violated(`${name}: the record at ${offset} is of ${known.timestampMs} and of ${timestampMs}`)
    content.set(offset, { value, timestampMs: Number.isNaN(time) ? 0 : time })
  }

  private async read(client: Client, partition: Partition, isStale: boolean): Promise<void> {
    const { start, end } = partition
    const from = start + client.random.below(Math.max(1, end - start + 1))
    await this.readFrom(client, partition, from, isStale)
  }

  /** Returns the offset after the last record and the end that the replica reported, or null without a response. */
  private async readFrom(
    client: Client,
    partition: Partition,
    from: number,
    isStale: boolean,
  ): Promise<{ readonly next: number; readonly end: number } | null> {
    const { name, end: endBefore, start: startBefore } = partition
    const args = [...locationOf(partition), String(from), String(readBytesMax)]
    const outcome = await client.read('STREAM.READ', args, isStale ? 'stale' : 'linearizable')
    if (outcome.kind !== 'done') {
      if (outcome.kind === 'rejected' && outcome.error?.code === 'OFFSET_OUT_OF_RANGE') {
        // The records were trimmed meanwhile, or the replica lags.
        if (!isStale && from >= partition.trimmedTo)
          this.violated(
            `${name}: ${from} is out of range, ${endBefore} were acknowledged: ${outcome.error.message}`,
          )
      } else this.rejection(outcome, 'a read')
      return null
    }
    const { reply } = outcome
    if (reply.kind !== 'list') throw new Error(`a ${reply.kind} for STREAM.READ`)
    const [start = 0, end = 0] = toUtf8(reply.cursor ?? emptyBytes)
      .split(' ')
      .map(Number)
    if (!isStale && (end < endBefore || start < startBefore))
      this.violated(`${name}: [${start}, ${end}) after [${startBefore}, ${endBefore})`)
    if (start > partition.trimmedTo)
      this.violated(`${name}: it begins at ${start}, nobody trimmed beyond ${partition.trimmedTo}`)
    if (from < end && reply.items.length === 0)
      this.violated(`${name}: nothing at ${from}, it ends at ${end}`)
    let last = 0
    for (const [i, { value }] of reply.items.entries()) {
      const retained = decodeStored(value!)
      if (retained.timestampMs < last) this.violated(`${name}: time goes back at ${from + i}`)
      last = retained.timestampMs
      if (from + i >= end) this.violated(`${name}: a record at ${from + i}, past the end ${end}`)
      this.seen(partition, from + i, toUtf8(retained.value), retained.timestampMs)
    }
    if (!isStale) {
      partition.end = Math.max(partition.end, end)
      partition.start = Math.max(partition.start, start)
    }
    if (reply.items.length > 0) this.cluster.coverage.see('recordsRead')
    return { next: from + reply.items.length, end }
  }

  private async trim(client: Client, partition: Partition): Promise<void> {
    const to = client.random.below(partition.end + 1)
    partition.trimmedTo = Math.max(partition.trimmedTo, to)
    const outcome = await client.write('STREAM.TRIM', [...locationOf(partition), String(to)])
    if (outcome.kind !== 'done') return this.rejection(outcome, 'a trim')
    const start = countIn(outcome.reply)
    if (start < to || start > partition.trimmedTo)
      this.violated(`${partition.name}: trimmed to ${to}, it begins at ${start}`)
    partition.start = Math.max(partition.start, start)
    this.cluster.coverage.see('streamTrimmed')
  }

  private async seek(client: Client, partition: Partition): Promise<void> {
    const known = [...partition.content].filter(([, { timestampMs }]) => timestampMs > 0)
    const [offset, { timestampMs }] = known[client.random.below(known.length)] ?? [0, { timestampMs: 0 }]
    const outcome = await client.read('STREAM.SEEK', [...locationOf(partition), String(timestampMs)])
    if (outcome.kind !== 'done') return this.rejection(outcome, 'a search by time')
    const found = countIn(outcome.reply)
    const at = partition.content.get(found)?.timestampMs ?? 0
    if (found > Math.max(offset, partition.trimmedTo) || (at > 0 && at < timestampMs))
      this.violated(`${partition.name}: ${timestampMs} is at ${offset}, and was looked for at ${found}`)
  }

  /** Appends a record and updates the record count in a key, in one entry. */
  private async atomic(client: Client): Promise<void> {
    const { values, records } = this.records(client)
    const one = records.slice(0, 1)
    const append = [...locationOf(this.guarded), ...one]
    const key = `{${this.guarded.name}}n`
    const args = [this.guarded.name, 'INCR', '1', key, 'STREAM.APPEND', String(append.length), ...append]
    // Occasionally adds a guard that fails, in which case neither write may be visible.
    const isGuarded = client.random.next() < 0.3
    if (isGuarded) args.push('SET', '3', key, 'never', 'NX')
    const outcome = await client.write('ATOMIC', args)
    if (outcome.kind === 'done') {
      if (isGuarded) this.violated('an atomic entry was applied, and its guard was not met')
      this.cluster.coverage.see('atomicApplied')
    } else if (outcome.kind === 'rejected' && outcome.error?.code === 'CONDITION_NOT_MET') {
      this.cluster.coverage.see('atomicRejected')
      this.started.delete(values[0]!)
    } else this.rejection(outcome, 'an atomic entry')
  }

  private rejection(outcome: Outcome, description: string): void {
    if (outcome.kind !== 'rejected' || outcome.error === null) return
    const { code, message } = outcome.error
    if (!code.startsWith('SESSION_') && code !== 'UNKNOWN_COMMAND' && code !== 'LEVEL_TOO_LOW')
      this.violated(`${description}: ${message}`)
  }

  /** After healing, checks through this client's node that every acknowledged, untrimmed record is present. */
  async finish(client: Client): Promise<void> {
    for (const partition of [...this.partitions, this.guarded]) {
      for (let next = partition.trimmedTo, end = partition.end; next < end; ) {
        const read = await this.readFrom(client, partition, next, false)
        if (read === null) {
          this.violated(`${partition.name} can't be read at ${next} at the end: ${client.lastFailure}`)
          break
        }
        next = read.next
        end = read.end
      }
      // By now a partition is as long as it gets, so it may have several files.
      for (let i = 0; i < 3; i++) await this.seek(client, partition)
    }
    const info = await client.read('STREAM.INFO', locationOf(this.guarded))
    const count = await client.read('GET', [`{${this.guarded.name}}n`])
    if (info.kind !== 'done' || count.kind !== 'done' || info.reply.kind !== 'list') return
    const end = toUtf8(info.reply.items[1]!.value!)
    if (end !== (count.text ?? '0'))
      this.violated(`${end} records of atomic entries, and a count of ${count.text} beside them`)
  }
}

function partitionOf(number: number): Partition {
  return {
    name: `s/${number}`,
    number: String(number),
    content: new Map(),
    locationOf: new Map(),
    end: 0,
    start: 0,
    trimmedTo: 0,
  }
}

function locationOf({ name, number }: Partition): (string | Bytes)[] {
  return [name, streamId, number]
}

function countIn(reply: Reply): number {
  if (reply.kind !== 'count') throw new Error(`a ${reply.kind} where a count should be`)
  return Number(reply.count)
}
