/** A partition of compressed batches and plain records must behave like an array of the records. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Bytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { compressRecords } from '../../../src/cluster/node/streams/compress.ts'
import { Keys } from '../../../src/core/keyspace/keys.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import { endOf, prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import { storedBatchAt } from '../../../src/core/keyspace/streams/compressed-batch.ts'
import { expandRun } from '../../../src/core/keyspace/streams/expand.ts'
import { Partitions } from '../../../src/core/keyspace/streams/partitions.ts'
import { decodeStored, encodeRecords } from '../../../src/core/keyspace/streams/record.ts'
import { heapMapper } from '../../../src/storage/log/mapped-file.ts'
import { indexHeaderBytes } from '../../../src/storage/log/offset-index.ts'
import { WarmSegments } from '../../../src/storage/log/warm-segments.ts'
import { openLogs, type RecordLogs } from '../../../src/storage/records/record-logs.ts'
import { scrubRecords } from '../../../src/storage/records/record-scrub.ts'
import { scale } from '../../support/scale.ts'
import { SimDisk } from '../../support/sim-disk.ts'

const id = { stream: 1, partition: 0 }
const directory = 'streams/1/1'

interface Expected {
  readonly value: string
  readonly timestampMs: number
  readonly producerTimestampMs: number
}

class Model {
  readonly disk = new SimDisk({ schedule: setImmediate })
  readonly random: Prng
  partitions!: Partitions
  records: Expected[] = []
  start = 0
  private logs!: RecordLogs
  private keys!: Keys
  private rows!: MemoryRows
  private saved = { rows: [] as (readonly [string, Bytes])[], end: 0, start: 0 }
  private nowMs = 0

  constructor(seed: number) {
    this.random = new Prng(seed)
    this.restart()
  }

  /** As after kill -9, without the replay of the journal. */
  restart(): void {
    const { disk, random, saved } = this
    const context = { disk, map: heapMapper(disk), random, warm: new WarmSegments(), segmentBytesMax: 6_000 }
    this.rows = new MemoryRows()
    for (const [key, value] of saved.rows) this.rows.put(key, value)
    this.logs = openLogs(context, directory, this.partitionRows())
    this.keys = new Keys(Object.assign(this.rows, { records: this.logs }) as RowStore)
    this.partitions = new Partitions(this.keys)
    this.records.length = saved.end
    this.start = saved.start
  }

  append(count: number, isCompressed: boolean): void {
    const timestampMs = ++this.nowMs
    const added = Array.from({ length: count }, (_, i) => ({
      value: `record ${this.records.length + i} of the append at ${timestampMs}`,
      timestampMs,
      producerTimestampMs: this.random.below(1_000 * timestampMs),
    }))
    const plain = encodeRecords(
      added.map(each => ({ ...each, value: fromUtf8(each.value), key: null, headers: [], type: 0 })),
    )
    this.keys.startEntry(timestampMs, timestampMs, 1)
    const first = this.partitions.append(id, fromUtf8('s/0'), [
      isCompressed ? compressRecords('gzip', [plain]) : plain,
    ])
    assert.equal(first, this.records.length)
    this.records.push(...added)
  }

  trim(): void {
    this.start += this.random.below(this.records.length - this.start + 1)
    this.partitions.trim(id, this.start)
  }

  async checkpoint(): Promise<void> {
    const frozen = this.logs.freeze()
    const saved = { rows: [...this.rows.range('', '\xff')], end: this.records.length, start: this.start }
    await this.logs.sync(frozen)
    this.saved = saved
    this.logs.settle(frozen)
    for (const [row, value] of this.partitionRows())
      scrubRecords(this.disk, directory, row, value, () => value)
  }

  /** Changes a byte in the body of every index file, which no checksum protects once its segment is sealed. */
  damageIndexes(): void {
    const { disk, random } = this
    for (const log of disk.list(`${directory}/1`).filter(name => !name.includes('gone')))
      for (const name of disk.list(`${directory}/1/${log}`).filter(each => each.endsWith('.index'))) {
        const file = disk.open(`${directory}/1/${log}/${name}`)
        const bodyBytes = file.size() - indexHeaderBytes
        if (bodyBytes > 0) file.write(indexHeaderBytes + random.below(bodyBytes), random.bytes(1))
        file.close()
      }
  }

  check(): void {
    const { partitions, random, records, start } = this
    if (start === records.length) return
    const from = start + random.below(records.length - start)
    const [countMax, bytesMax] = [1 + random.below(200), random.below(8_000)]
    const found = partitions.read(id, from, countMax, bytesMax).records
    assert.ok(found.length === 1 || (found.length > 1 && found.length <= countMax && found.bytes <= bytesMax))
    assert.deepEqual(found.views().map(expectedOf), records.slice(from, from + found.length))

    const { records: items, offsets } = partitions.read(id, from, countMax, bytesMax, true)
    const first = offsets?.[0] ?? from
    const all = expandRun({ from: first, to: records.length, items }, first, records.length, 1 << 24)
    assert.ok(first >= start && first <= from && first + all.length > from)
    assert.deepEqual(all.views().map(expectedOf), records.slice(first, first + all.length))
    for (let i = 1; offsets !== null && i < items.length; i++)
      assert.equal(offsets[i]! - offsets[i - 1]!, storedBatchAt(items, i - 1)?.count ?? 1)

    const { timestampMs, producerTimestampMs } = records[from]!
    const firstWith = (is: (record: Expected) => boolean) =>
      records.findIndex((each, i) => i >= start && is(each))
    assert.equal(
      partitions.seek(id, timestampMs),
      firstWith(each => each.timestampMs >= timestampMs),
    )
    let step = partitions.producerTimes.search(partitions, id, producerTimestampMs, 0)
    while (step.kind === 'more')
      step = partitions.producerTimes.search(partitions, id, producerTimestampMs, step.offset)
    assert.equal(
      step.kind === 'found' && step.offset,
      firstWith(each => each.producerTimestampMs >= producerTimestampMs),
    )
  }

  private partitionRows() {
    return [...this.rows.range(prefixes.partition, endOf(prefixes.partition))]
  }
}

function expectedOf(stored: Bytes): Expected {
  const { value, timestampMs, producerTimestampMs } = decodeStored(stored)
  return { value: toUtf8(value), timestampMs, producerTimestampMs: producerTimestampMs! }
}

describe('a partition with compressed batches', () => {
  it('is read and searched like its records, across trims, checkpoints, restarts and damaged indexes', async () => {
    for (let seed = 1; seed <= scale(40, 1_000); seed++) {
      const model = new Model(seed)
      const { random } = model
      for (let step = 0; step < 50; step++) {
        const draw = random.next()
        if (draw < 0.55) model.append(1 + random.below(60), random.next() < 0.8)
        else if (draw < 0.63) model.trim()
        else if (draw < 0.9) await model.checkpoint()
        else {
          if (draw < 0.95) model.damageIndexes()
          model.restart()
        }
        assert.doesNotThrow(() => model.check(), `seed ${seed}, step ${step}`)
      }
    }
  })

  it("finds producers' timestamps in a batch that spans several blocks of their index", () => {
    const model = new Model(1)
    for (const count of [3_000, 4_000, 2_000]) model.append(count, true)
    for (let i = 0; i < 10; i++) model.check()
  })
})
