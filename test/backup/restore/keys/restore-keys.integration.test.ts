import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { dump } from '../../../../src/backup/dump/dump.ts'
import { countsOf } from '../../../../src/backup/dump/shard-facts.ts'
import { type Choice, Filter } from '../../../../src/backup/restore/filter.ts'
import { KeptKeys } from '../../../../src/backup/restore/kept-keys.ts'
import {
  type KeySource,
  type KeyTarget,
  restoreKeys,
} from '../../../../src/backup/restore/keys/restore-keys.ts'
import { addToReport, emptyReport } from '../../../../src/backup/restore/report.ts'
import { shardOfDatabase } from '../../../../src/base/api/databases.ts'
import { shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { reportedKeysMax } from '../../../../src/core/keyspace/keyspace.ts'
import { openImageIdleMs } from '../../../../src/core/keyspace/open-image.ts'
import { databaseOfRow, rowInDatabase } from '../../../../src/core/keyspace/rows/database-rows.ts'
import { allRows, generationPrefixes } from '../../../../src/core/keyspace/rows/image.ts'
import type { RowStore } from '../../../../src/core/keyspace/rows/row-store.ts'
import { systemRows } from '../../../../src/core/keyspace/rows/rows.ts'
import { Shard } from '../../../core/commands/shard.ts'
import { neverPacked, packedLimitsOf, withPackedLimits } from '../../../core/keyspace/packed-limits.ts'
import { setLimits } from '../../../support/limits/shrink.ts'
import { sourceOf, targetOver } from './shards.ts'

const shardOf = (key: string, database: number, count: number) =>
  database === 0
    ? shardOfSlot(slotOf(Buffer.from(key, 'latin1')), count)
    : shardOfDatabase(database, shardingOf({ shardCount: count }))

const linesOf = (rows: RowStore) => [...dump(rows, new Map(), { keys: 0, places: 0, records: 0, groups: 0 })]
const keysOf = (rows: RowStore, namespace: string) =>
  Array.from(rows.range(...allRows), ([row]) => row).filter(row => rowInDatabase(row)[0] === namespace)

const many = Array.from({ length: 200 }, (_, i) => `${i} m${i}`).join(' ')
/** Each kind of row: elements, trees, parts of streams, and the garbage of trims and deletions. */
const histories = [
  ['SET KEY value'],
  ['HSET KEY a 1 b 2', 'HPEXPIRE KEY 9000000 FIELDS 1 a'],
  [`RPUSH KEY ${many}`, 'LTRIM KEY 390 395'],
  [`SADD KEY ${many}`, 'DEL KEY', 'SADD KEY again'],
  [`ZADD KEY ${many}`],
  [
    'XADD KEY 1-1 f v',
    'XADD KEY 2-1 f v',
    'XGROUP CREATE KEY g 0',
    'XREADGROUP GROUP g c COUNT 1 STREAMS KEY >',
  ],
  ['XADD KEY 1-1 f v', 'XGROUP CREATE KEY g 0', 'XGROUP DESTROY KEY g', 'XTRIM KEY MAXLEN 0'],
]

/** All shards have the same revisions, so that the generations of their collections collide. */
function randomShard(random: Prng, number: number, count: number): Shard {
  const shard = new Shard()
  shard.level = supportedLevel
  const names = Array.from({ length: 14 * count }, (_, i) => `key:${i}`).filter(
    key => shardOf(key, 0, count) === number,
  )
  for (const database of [0, 3].filter(
    each => each === 0 || shardOfDatabase(each, shardingOf({ shardCount: count })) === number,
  )) {
    shard.database = database
    // A flush of many keys leaves their rows.
    shard.call('MSET', ...Array.from({ length: reportedKeysMax }, (_, i) => [`{${names[0]}}${i}`, '']).flat())
    shard.call('HSET', names[0]!, 'flushed', '1')
    shard.call('FLUSHDB')
    for (const name of names) {
      const limits = random.below(2) === 0 ? neverPacked : packedLimitsOf(random.below(100))
      for (const line of histories[random.below(histories.length)]!) {
        const [command, ...args] = line.replaceAll('KEY', name).split(' ')
        withPackedLimits(limits, () => shard.call(command!, ...args))
      }
      if (random.below(4) === 0) shard.call('PEXPIRE', name, '8000000')
    }
  }
  return shard
}

const emptyShards = (count: number) =>
  Array.from({ length: count }, () => Object.assign(new Shard(), { level: supportedLevel }))
const allLines = (shards: readonly Shard[]) => shards.flatMap(({ rows }) => linesOf(rows)).sort()
const elementsOf = ({ rows }: Shard) => generationPrefixes.flatMap(prefix => keysOf(rows, prefix))

function sweepAll(shards: readonly Shard[]): void {
  for (const shard of shards)
    while ((shard.machine.nextExpiry() ?? Number.POSITIVE_INFINITY) <= shard.nowMs) shard.sweep()
}

interface Given extends Partial<Choice> {
  readonly overwrite?: boolean
  readonly isDryRun?: boolean
  readonly skipsDamaged?: boolean
  readonly extension?: KeySource['extension']
  readonly wrap?: (target: KeyTarget) => KeyTarget
}

async function restore(olds: readonly Shard[], news: readonly Shard[], given: Given = {}) {
  const { overwrite = false, isDryRun = false, wrap = target => target, ...choice } = given
  const report = emptyReport()
  await restoreKeys(wrap(targetOver(news)), {
    sources: olds.map(({ rows }, shard) => ({ ...sourceOf(rows, shard), extension: given.extension })),
    sourceCount: olds.length,
    filter: new Filter({ prefixes: [], streams: [], as: null, ...choice }),
    overwrite,
    isDryRun,
    skipsDamaged: given.skipsDamaged,
    done: new Set(),
    keptKeys: new KeptKeys(),
    onDone: async (_shard, part) => addToReport(report, part),
    onProgress: () => {},
  })
  return report
}

const merging = (target: KeyTarget): KeyTarget => ({
  ...target,
  images: { ...target.images, isVacant: async () => false },
})

describe('the restore of keys', () => {
  it('reaches every shard if the limit on uploads does not divide their number', async t => {
    t.after(setLimits(new Map([['backup/restore/keys/restore-keys:uploadsMax', 3]])))
    const [olds, news] = [emptyShards(1), emptyShards(4)]
    for (let i = 0; i < 32; i++) olds[0]!.call('SET', `key:${i}`, 'value')
    await restore(olds, news)
    assert.deepEqual(allLines(news), allLines(olds))
  })

  for (const way of ['loaded', 'merged'] as const)
    for (const [from, to] of [
      [1, 1],
      [1, 64],
      [2, 4],
      [4, 2],
    ] as const)
      it(`has every live key of ${from} shards ${way} into its place among ${to}`, async () => {
        const random = new Prng(from * to)
        const olds = Array.from({ length: from }, (_, number) => randomShard(random, number, from))
        assert.ok(olds.every(({ rows }) => rows.get(systemRows.flushed) !== undefined))
        const news = emptyShards(to)
        const report = await restore(olds, news, way === 'merged' ? { wrap: merging } : {})
        const lines = allLines(olds)
        assert.deepEqual(allLines(news), lines)
        assert.deepEqual([report.keys, report[way], report.skipped], [lines.length, to, []])
        for (const [number, { rows }] of news.entries())
          for (const row of keysOf(rows, 'k'))
            assert.equal(shardOf(rowInDatabase(row).slice(1), databaseOfRow(row), to), number)

        // The sweep finds everything that it would have found in the source, and nothing else.
        for (const step of [0, 8_500_000, 1_000_000]) {
          for (const shard of [...olds, ...news]) shard.nowMs += step
          sweepAll([...olds, ...news])
          assert.deepEqual(allLines(news), allLines(olds))
          assert.equal(news.flatMap(elementsOf).length, olds.flatMap(elementsOf).length)
        }
      })

  it('shares no rows with a consumer group that has the generation of a collection in the backup', async () => {
    for (const given of [{}, { wrap: merging }]) {
      const [old, young] = emptyShards(2) as [Shard, Shard]
      old.call('HSET', 'user', 'name', 'Ada')
      young.call('GROUP.RESET', 'billing', 'FORCE', '1', '0', '0')
      young.call('GROUP.RESET', 'billing', 'FORCE', '1', '0', 'NONE')
      await restore([old], [young], given)
      young.call('GROUP.RESET', 'billing', 'FORCE', '1', '0', '7')
      young.call('GROUP.DELETE', 'billing')
      sweepAll([young])
      assert.deepEqual(young.call('HGETALL', 'user'), [['name', 'Ada']])
    }
  })

  for (const overwrite of [false, true])
    it(`${overwrite ? 'replaces' : 'keeps'} what exists, as a dry run has predicted, and leaves no rows behind`, async () => {
      const [old, young] = emptyShards(2) as [Shard, Shard]
      for (const key of ['both', 'saved']) old.call('RPUSH', key, 'a', 'b')
      for (const id of ['both', 'saved']) old.call('GEO.SAVE', 'cars', id, '1', '1')
      for (const key of ['both', 'own']) young.call('SADD', key, 'x')
      young.call('GEO.SAVE', 'cars', 'both', '2', '2')
      const before = young.dump()
      const predicted = await restore([old], [young], { overwrite, isDryRun: true })
      assert.deepEqual(young.dump(), before)
      const report = await restore([old], [young], { overwrite })
      assert.deepEqual(predicted, report)
      const { keys, places, kept, replaced } = report
      assert.deepEqual([keys, places, kept, replaced], overwrite ? [2, 2, 0, 2] : [1, 1, 2, 0])
      assert.deepEqual([young.call('TYPE', 'both'), young.call('DBSIZE')], [overwrite ? 'list' : 'set', 3])
      young.call('FLUSHDB')
      sweepAll([young])
      assert.deepEqual(elementsOf(young), [])
    })

  it('renames selected keys into any shard, and lists those whose new name is invalid', async () => {
    const olds = [0, 1].map(number => randomShard(new Prng(number), number, 2))
    const news = emptyShards(4)
    const report = await restore(olds, news, { prefixes: ['key:1'], as: '', database: 0 })
    const selected = allLines(olds).filter(line => /^\{"key":"key:1\d/.test(line))
    assert.deepEqual(allLines(news), selected.map(line => line.replace('key:1', '')).sort())
    for (const [number, { rows }] of news.entries())
      for (const row of keysOf(rows, 'k')) assert.equal(shardOf(row.slice(1), 0, 4), number)
    assert.deepEqual(report.skipped, [
      { what: 'key "key:1"', why: 'its new name would have 0 bytes', isKey: true },
    ])
  })

  it('counts the keys that have expired since the backup, and lists damaged ones', async () => {
    const [old, young] = emptyShards(2) as [Shard, Shard]
    for (const key of ['brief', 'cut', 'sound']) old.call('HSET', key, 'field', '1')
    withPackedLimits(neverPacked, () => old.call('HSET', 'one', 'field', '1'))
    old.call('PEXPIRE', 'brief', '10')
    old.call('SET', 'twin', '')
    old.rows.put('kcut', old.rows.get('kcut')!.slice(0, -1))
    old.rows.put('ktwin', old.rows.get('kone')!)
    young.nowMs += 10
    const { keys, expired, skipped } = await restore([old], [young])
    assert.deepEqual([keys, expired, young.call('HGET', 'sound', 'field')], [1, 1, '1'])
    assert.deepEqual(
      skipped.map(({ what }) => what),
      ['key "cut"', 'key "one"', 'key "twin"'],
    )
  })

  for (const way of ['loaded', 'merged'] as const) {
    const given = way === 'merged' ? { wrap: merging } : {}

    it(`extends the expiry times of ${way} items, except those that had passed`, async () => {
      const [old, young] = emptyShards(2) as [Shard, Shard]
      const long = 'f'.repeat(3_000)
      old.call('HSET', 'hash', 'gone', '1', 'brief', '2', long, '3', 'lasting', '4')
      // The score starts with the byte that marks a field with an expiry.
      old.call('ZADD', 'zset', '1e-303', 'member')
      for (const [name, ms] of Object.entries({ gone: 10, brief: 1_000, [long]: 2_000 }))
        old.call('HPEXPIRE', 'hash', String(ms), 'FIELDS', '1', name)
      for (const [name, ms] of Object.entries({ gone: 10, brief: 1_000 })) {
        old.call('SET', name, '1', 'PX', String(ms))
        old.call('GEO.SAVE', 'cars', name, '1', '1', 'PXAT', String(old.nowMs + ms))
      }
      old.call('PEXPIRE', 'zset', '1000')
      const [afterMs, byMs] = [old.nowMs + 10, 86_400_000]
      young.nowMs = afterMs + byMs
      const report = await restore([old], [young], { ...given, extension: { afterMs, byMs } })
      assert.deepEqual([report.keys, report.places, report.expired, report.skipped], [3, 1, 2, []])
      const shifted = (line: string) => line.replace(/\b\d{13}\b/g, ms => String(Number(ms) + byMs))
      for (const step of [10, 989, 1, 1_000]) {
        old.nowMs += step
        young.nowMs = old.nowMs + byMs
        for (const shard of [old, young]) shard.call('SET', 'clock', '')
        sweepAll([old, young])
        assert.deepEqual(allLines([young]), allLines([old]).map(shifted))
        assert.equal(elementsOf(young).length, elementsOf(old).length)
      }
      assert.deepEqual([young.call('HLEN', 'hash'), young.call('DBSIZE')], [1, 2])
    })

    it(`lists ${way} keys whose elements are missing or cannot be decoded`, async () => {
      const [old, young] = emptyShards(2) as [Shard, Shard]
      old.level = 7
      for (const key of ['garbled', 'sound']) old.call('HSET', key, key, '1', 'other', '2')
      old.call('RPUSH', 'short', 'a', 'b')
      old.rows.put(keysOf(old.rows, 'f').find(row => row.endsWith('garbled'))!, Uint8Array.of(9))
      old.rows.delete(keysOf(old.rows, 'l')[0]!)
      const { keys, skipped } = await restore([old], [young], given)
      assert.deepEqual([keys, skipped.map(({ what }) => what)], [3, ['key "garbled"', 'key "short"']])
      assert.equal(young.call('HGET', 'garbled', 'other'), '2')
    })
  }

  it('merges geo objects whose events do not fit into one entry', async () => {
    const [old, young] = emptyShards(2) as [Shard, Shard]
    for (let i = 0; i < 120; i++) old.call('GEO.SAVE', 'cars', String(i), '1', '1')
    const fences = Array.from({ length: 100 }, (_, i) => ({
      id: i + 1,
      namespace: 'cars',
      name: `fence ${i}`,
      shape: { kind: 'circle', latitude: 1, longitude: 1, meters: 100 },
      detect: ['enter'],
      isInitial: false,
      events: { stream: 1, partition: 0, key: 'events/0' },
    }))
    young.call('FENCE.SET', '1', JSON.stringify(fences))
    assert.equal((await restore([old], [young], { hasKeys: true })).places, 120)
    assert.equal(countsOf(young.rows, new Map([[1, 'events']])).records, 120 * 100)
  })

  it('replaces a damaged key, and keeps it on request', async () => {
    const [old, young] = emptyShards(2) as [Shard, Shard]
    for (const shard of [old, young]) shard.call('HSET', 'cut', 'field', '1')
    young.rows.put('kcut', young.rows.get('kcut')!.slice(0, -1))
    assert.equal((await restore([old], [young])).kept, 1)
    assert.equal((await restore([old], [young], { overwrite: true })).replaced, 1)
    assert.deepEqual([young.call('HGETALL', 'cut'), young.call('DBSIZE')], [[['field', '1']], 1])
  })

  it('merges a field that is larger than an entry with its name, and lists one that no request can hold', async () => {
    const [old, young] = emptyShards(2) as [Shard, Shard]
    const long = Buffer.alloc(4_300_000, 'x')
    old.call('HSET', 'wide', long, long)
    const longest = Buffer.alloc(8 * 1024 * 1024, 'x')
    old.call('HSET', 'widest', longest, longest)
    const { keys, skipped } = await restore([old], [young], { wrap: merging })
    assert.deepEqual([keys, skipped.map(({ what }) => what)], [1, ['key "widest"']])
    assert.equal(young.call('HSTRLEN', 'wide', long), long.length)
  })

  for (const end of ['repeated', 'abandoned'])
    it(`shows no part of a key when it is interrupted, and leaves no rows once it is ${end}`, async () => {
      const [old, young] = emptyShards(2) as [Shard, Shard]
      old.call('SADD', 'large', ...Array.from({ length: 2_500 }, (_, i) => String(i)))
      young.call('SET', 'large', 'old')
      let slices = 0
      const interrupting = (target: KeyTarget): KeyTarget => ({
        ...target,
        run: async (command, args) => {
          if (command === 'IMAGE.MERGE' && ++slices > 2) throw new Error('interrupted')
          const reply = await target.run(command, args)
          // The sweep must spare the elements whose header is still to come.
          young.sweep()
          return reply
        },
      })
      await assert.rejects(restore([old], [young], { overwrite: true, wrap: interrupting }), /interrupted/)
      assert.deepEqual([young.call('GET', 'large'), keysOf(young.rows, 'f').length], ['old', 2_000])
      if (end === 'abandoned') young.nowMs += openImageIdleMs
      else await restore([old], [young], { overwrite: true })
      sweepAll([young])
      assert.equal(elementsOf(young).length, end === 'abandoned' ? 0 : 2_500)
    })

  it('fails if a shard has not taken exactly the rows of the backup', async () => {
    const changes = {
      lost: () => null,
      changed: (slice: Buffer) => Buffer.concat([slice.subarray(0, -1), Buffer.from('x')]),
    }
    for (const change of Object.values(changes)) {
      const [old, young] = emptyShards(2) as [Shard, Shard]
      old.call('SET', 'a', '1')
      const wrap = (target: KeyTarget): KeyTarget => ({
        ...merging(target),
        run: async (command, args) => {
          if (command !== 'IMAGE.MERGE') return await target.run(command, args)
          const slice = change(args[3] as Buffer)
          return slice === null ? 0 : await target.run(command, [...args.slice(0, 3), slice])
        },
      })
      await assert.rejects(restore([old], [young], { wrap }), /shard 0.*but the backup has 1 keys/)
    }
  })

  it('fails if the backup lacks a key that its shard has counted', async () => {
    const [old, young] = emptyShards(2) as [Shard, Shard]
    old.call('MSET', '{a}1', '1', '{a}2', '2')
    old.rows.delete('k{a}1')
    await assert.rejects(restore([old], [young]), /it has 1 of its 2 keys/)
    const { keys, skipped } = await restore([old], [young], { skipsDamaged: true })
    assert.deepEqual([keys, skipped], [1, [{ what: 'shard 0', why: 'it has 1 of its 2 keys' }]])
  })

  it('merges into a shard that gets a key during the upload', async () => {
    const [old, young] = emptyShards(2) as [Shard, Shard]
    old.call('MSET', '{a}1', 'saved', '{a}2', 'saved')
    const wrap = (target: KeyTarget): KeyTarget => {
      const nodeFor = (shard: number) => {
        young.call('SET', '{a}1', 'own')
        return target.images.nodeFor(shard)
      }
      return { ...target, images: { ...target.images, nodeFor } }
    }
    const { keys, kept, merged } = await restore([old], [young], { wrap })
    assert.deepEqual([keys, kept, merged], [1, 1, 1])
    assert.deepEqual([young.call('GET', '{a}1'), young.call('GET', '{a}2')], ['own', 'saved'])
  })
})
