import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { compressRecords } from '../../../src/cluster/node/streams/compress.ts'
import { checkPage } from '../../../src/core/keyspace/check.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { storedBatchAt } from '../../../src/core/keyspace/streams/compressed-batch.ts'
import { allTransactionRows } from '../../../src/core/keyspace/streams/partition-transactions.ts'
import { decodeStored, encodeRecords } from '../../../src/core/keyspace/streams/record.ts'
import type { Isolation } from '../../../src/core/keyspace/streams/visible-records.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { scale } from '../../support/scale.ts'
import { rejection, Shard } from './shard.ts'

const id = { stream: 1, partition: 0 }
const partitionArgs = ['s/0', '1', '0'] as const
const timeoutMs = 60_000

/** A record is `key=value`, and an empty value makes it a tombstone. */
function packed(texts: readonly string[]) {
  const records = texts.map(text => text.split('=').map(each => fromUtf8(each)))
  const bodies = records.map(([key, value]) => ({ key: key!, value: value!, headers: [], type: 0 }))
  return compressRecords('snappy', [encodeRecords(bodies)]).bytes
}

class Bench {
  readonly shard = Object.assign(new Shard(), { level: 11 })
  readonly deadlineMs = this.shard.nowMs + timeoutMs
  private readonly sequences = new Map<number, number>()

  get partitions() {
    return new Keyspace(this.shard.rows).partitions
  }

  get rowCount(): number {
    return [...this.shard.rows.range(...allTransactionRows), ...this.shard.rows.range('e', 'f')].length
  }

  get damage(): string[] {
    return checkPage(new Keyspace(this.shard.rows), { section: 0, name: '' }).owners.flatMap(
      each => each.damage ?? [],
    )
  }

  append(...texts: string[]): void {
    this.shard.call('STREAM.PRODUCE', ...partitionArgs, packed(texts))
  }

  send(
    producer: number,
    number: number,
    texts: string[],
    sequence = this.sequences.get(producer) ?? 0,
  ): void {
    const rest = [producer, 0, sequence, 0, number, this.deadlineMs, `id-${producer}`].map(String)
    this.shard.call('STREAM.PRODUCE.TXN', ...partitionArgs, packed(texts), ...rest)
    this.sequences.set(producer, sequence + texts.length)
  }

  end(producer: number, number: number, outcome: 'commit' | 'abort'): void {
    this.shard.call(
      'STREAM.END',
      ...partitionArgs,
      ...[producer, number, this.deadlineMs].map(String),
      outcome,
    )
  }

  /** Returns where the log starts afterwards. */
  compact(tombstoneMs = 0): number {
    const { from, to, offsets, records } = this.partitions.nextStep(id, {
      supersededMs: 2 ** 50,
      tombstoneMs,
    })
    const retained = records.flatMap((record, i) => [String(offsets[i]), record])
    this.shard.call('STREAM.COMPACT', ...partitionArgs, ...[from, to, tombstoneMs].map(String), ...retained)
    return to
  }

  sweep(): void {
    for (let i = 0; i < 8; i++) this.shard.sweep()
  }

  /** Returns the offsets that a reader gets. */
  read(
    isolation: Isolation = 'committed',
    first = 0,
    countMax = 100,
    bytesMax = 10_000,
    keepsBatches = false,
  ): number[] {
    const { partitions } = this
    const found: number[] = []
    for (let from = first; ; ) {
      const { records, offsets, next, ...range } = partitions.read(
        id,
        from,
        countMax,
        bytesMax,
        keepsBatches,
        isolation,
      )
      assert.ok(records.length > 0 || from >= range.visibleEnd, 'a read below the visible end is empty')
      assert.ok(records.length <= countMax && (records.length <= 1 || records.bytes <= bytesMax))
      for (let i = 0; i < records.length; i++) {
        const offset = offsets?.[i] ?? from + i
        const batch = storedBatchAt(records, i)
        const value = batch === null ? toUtf8(decodeStored(records.view(i)).value) : ''
        if (value.startsWith('@')) assert.equal(Number(value.slice(1)), offset)
        for (let at = Math.max(offset, from); at < offset + (batch?.count ?? 1); at++) found.push(at)
      }
      if (next >= (isolation === 'committed' ? range.stable : range.end)) return found
      assert.ok(next > from, 'a read does not advance')
      from = next
    }
  }
}

describe('a transaction in a partition', () => {
  it('rejects a batch after its end, also when its row has expired', () => {
    const bench = new Bench()
    bench.end(7, 1, 'abort')
    for (const passedMs of [0, timeoutMs - 1, 1, 1]) {
      bench.shard.nowMs += passedMs
      bench.sweep()
      assert.throws(() => bench.send(7, 1, ['a=1']), rejection('TRANSACTION_ENDED'))
    }
    assert.equal(bench.rowCount, 0)
  })

  it('is not changed by a duplicate batch, a second end, or the end of an earlier one', () => {
    const bench = new Bench()
    bench.send(7, 1, ['a=1'])
    bench.send(7, 1, ['a=1'], 0)
    bench.end(7, 1, 'commit')
    bench.end(7, 1, 'abort')
    bench.send(7, 2, ['a=2'])
    bench.end(7, 1, 'commit')
    assert.deepEqual([bench.read(), bench.read('uncommitted')], [[0], [0, 1]])
  })

  it('does not acknowledge a batch as the duplicate of one in an earlier transaction', () => {
    const bench = new Bench()
    bench.send(7, 1, ['a=1'])
    bench.end(7, 1, 'abort')
    assert.throws(() => bench.send(7, 2, ['a=2'], 0), rejection('TRANSACTION_STATE'))
    bench.send(7, 2, ['a=3'])
    assert.throws(() => bench.send(7, 2, ['a=2'], 0), rejection('TRANSACTION_STATE'))
  })

  it('is aborted by the next one of its producer if its own end was lost', () => {
    const bench = new Bench()
    bench.send(7, 1, ['a=1'])
    bench.send(7, 2, ['a=2'])
    bench.end(7, 3, 'commit')
    assert.deepEqual(bench.partitions.rangeOf(id), { start: 0, visibleEnd: 0, stable: 2, end: 2 })
  })

  it('can commit after its deadline, and holds back retention until then', () => {
    const bench = new Bench()
    bench.append('a=1')
    bench.send(7, 1, ['a=2'])
    bench.shard.nowMs += 10 * timeoutMs
    bench.sweep()
    assert.equal(bench.partitions.trimOffsetFor(id, null, bench.shard.nowMs), 1)
    bench.end(7, 1, 'commit')
    assert.deepEqual(bench.read(), [0, 1])
  })

  it('keeps a tombstone that only aborted records follow', () => {
    const bench = new Bench()
    bench.append('a=')
    bench.send(7, 1, ['a=2'])
    bench.end(7, 1, 'abort')
    for (let i = 0; i < 2; i++) bench.compact(2 ** 50)
    assert.deepEqual(bench.read(), [0])
  })

  it('is not missed by a reader if it is aborted and then truncated', () => {
    const bench = new Bench()
    bench.append('a=1')
    bench.send(7, 1, ['a=2', 'a=3'])
    bench.end(7, 1, 'abort')
    bench.append('a=4')
    bench.shard.call('STREAM.TRIM', ...partitionArgs, '3')
    assert.deepEqual(bench.read('committed', 1), [3])
    assert.throws(() => bench.read('committed', 0), { code: 'OFFSET_OUT_OF_RANGE' })
  })

  it('is not found by time once it is aborted', () => {
    const bench = new Bench()
    bench.send(7, 1, ['a=1'])
    bench.end(7, 1, 'abort')
    const search = () => bench.partitions.producerTimes.search(bench.partitions, id, 0, 0)
    assert.deepEqual(search(), { kind: 'more', offset: 1 })
    bench.append('a=2')
    assert.deepEqual(search(), { kind: 'found', offset: 1, timestampMs: bench.shard.nowMs })
  })

  it('is rejected beyond the limit of open ones', t => {
    t.after(setLimits(new Map([[`${limitsName}.openMax`, 1]])))
    const bench = new Bench()
    bench.send(7, 1, ['a=1'])
    assert.throws(() => bench.send(8, 1, ['a=2']), rejection('OVERLOADED'))
    assert.deepEqual(bench.read('uncommitted'), [0])
  })

  it('is reported as damaged if its aborted range is lost', () => {
    const bench = new Bench()
    bench.send(7, 1, ['a=1'])
    bench.end(7, 1, 'abort')
    bench.partitions.transactions.abortedOf(id).delete({ from: 0, to: 1 })
    assert.match(bench.damage.join(), /aborted records/)
  })

  it('agrees with a model under truncation and compaction, and leaves no rows', t => {
    t.after(
      setLimits(
        new Map([
          [`${limitsName}.inlineRangesMax`, 2],
          ['core/keyspace/streams/visible-records:filterLimits.skipsMax', 2],
        ]),
      ),
    )
    for (let seed = 1; seed <= scale(4, 20); seed++) compareWithModel(seed)
  })
})

const limitsName = 'core/keyspace/streams/partition-transactions:partitionTransactionLimits'

function compareWithModel(seed: number): void {
  const random = new Prng(seed)
  const below = (count: number) => Math.floor(random.next() * count)
  const bench = new Bench()
  /** The state of an open record is its producer. */
  const log: { offset: number; key: number; state: number | 'commit' | 'abort' | 'superseded' }[] = []
  const numbers = [1, 1, 1]
  let before = bench.partitions.rangeOf(id)
  const add = (state: number | 'commit') =>
    Array.from({ length: 1 + below(3) }, () => {
      const record = { offset: log.length, key: below(12), state }
      log.push(record)
      return `${record.key}=@${record.offset}${' '.repeat(below(2) * 200)}`
    })
  const end = (producer: number, outcome: 'commit' | 'abort') => {
    bench.end(producer, numbers[producer]!++, outcome)
    for (const each of log) if (each.state === producer) each.state = outcome
  }
  for (let step = 0; step < 80; step++) {
    const [choice, producer] = [below(24), below(3)]
    if (choice < 13) bench.send(producer, numbers[producer]!, add(producer))
    else if (choice < 15) bench.append(...add('commit'))
    else if (choice < 20) end(producer, below(2) === 0 ? 'commit' : 'abort')
    else if (choice < 22) bench.shard.sweep()
    else if (choice === 22) bench.shard.call('STREAM.TRIM', ...partitionArgs, String(below(log.length + 1)))
    else {
      const passed = log.slice(0, bench.compact()).filter(({ state }) => state === 'commit')
      for (const each of passed)
        if (passed.findLast(({ key }) => key === each.key) !== each) each.state = 'superseded'
    }
    const where = `seed ${seed}, step ${step}`
    const range = bench.partitions.rangeOf(id)
    const { start, stable } = range
    const firstOpen = Math.max(
      start,
      log.find(({ state }) => typeof state === 'number')?.offset ?? log.length,
    )
    const isAborting = (bench.partitions.find(id)?.transactions?.aborting ?? 0) > 0
    assert.ok(isAborting ? stable <= firstOpen : stable === firstOpen, where)
    const last = log.slice(start, stable).findLast(({ state }) => state === 'commit')
    assert.equal(range.visibleEnd, last === undefined ? start : last.offset + 1, where)
    assert.ok(stable >= before.stable && range.visibleEnd >= before.visibleEnd, where)
    before = range
    const isolation = (['committed', 'uncommitted', 'decided'] as const)[below(3)]!
    const from = start + below(log.length - start + 1)
    const expected = log
      .slice(from, isolation === 'committed' ? stable : log.length)
      .filter(({ state }) => state === 'commit' || (isolation === 'uncommitted' && typeof state === 'number'))
    const found = bench.read(isolation, from, 1 + below(20), below(2_000), below(2) === 0)
    assert.deepEqual(
      found,
      expected.map(({ offset }) => offset),
      where,
    )
  }
  assert.deepEqual(bench.damage, [])
  if (seed % 2 === 0) bench.shard.call('STREAM.DROP', '2')
  for (const producer of numbers.keys()) end(producer, 'abort')
  if (seed % 2 === 1) {
    bench.append(...add('commit'))
    bench.shard.call('STREAM.TRIM', ...partitionArgs, String(log.length))
  }
  for (let i = 0; i < 2; i++) {
    bench.shard.nowMs += 2 * timeoutMs
    bench.sweep()
  }
  assert.equal(bench.rowCount, 0, `seed ${seed}`)
}
