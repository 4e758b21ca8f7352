import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { shardOfDatabase } from '../../../src/api/databases.ts'
import { shardOfSlot, slotOf } from '../../../src/api/slot.ts'
import { dump, revisionOf } from '../../../src/backup/dump/dump.ts'
import { countsOf } from '../../../src/backup/dump/shard-facts.ts'
import { writeSnapshot } from '../../../src/backup/dump/write-snapshot.ts'
import type { ShardEntry } from '../../../src/backup/format/manifest.ts'
import type { InstallTarget } from '../../../src/backup/restore/install.ts'
import { reshard } from '../../../src/backup/restore/reshard.ts'
import { RoundhouseError } from '../../../src/errors.ts'
import { supportedLevel } from '../../../src/feature-levels.ts'
import { databaseOfRow, markDatabaseUsed, rowInDatabase } from '../../../src/keyspace/rows/database-rows.ts'
import { allRows } from '../../../src/keyspace/rows/image.ts'
import { MemoryRows } from '../../../src/keyspace/rows/memory-rows.ts'
import type { RowStore } from '../../../src/keyspace/rows/row-store.ts'
import { systemRows } from '../../../src/keyspace/rows/rows.ts'
import { crc32 } from '../../../src/lib/crc.ts'
import { Prng } from '../../../src/lib/prng.ts'
import { rowChecksum, unpackRows } from '../../../src/storage/state/row-codec.ts'
import { Shard } from '../../commands/shard.ts'
import { rowsPartOf } from '../rows-part.ts'

const shardOf = (key: string, database: number, count: number) =>
  database === 0 ? shardOfSlot(slotOf(Buffer.from(key, 'latin1')), count) : shardOfDatabase(database, count)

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
  const names = Array.from({ length: 20 * count }, (_, i) => `key:${i}`).filter(
    key => shardOf(key, 0, count) === number,
  )
  for (const database of [0, 1, 2, 3].filter(each => each === 0 || shardOfDatabase(each, count) === number)) {
    shard.database = database
    // A flush of many keys leaves their rows.
    for (let i = 0; i < 2; i++)
      shard.call('MSET', ...Array.from({ length: 600 }, (_, j) => [`{${names[0]}}${i}.${j}`, '']).flat())
    shard.call('HSET', names[0]!, 'flushed', '1')
    shard.call('FLUSHDB')
    for (const name of names) {
      for (const line of histories[random.below(histories.length)]!) {
        const [command, ...args] = line.replaceAll('KEY', name).split(' ')
        shard.call(command!, ...args)
      }
      if (random.below(4) === 0) shard.call('PEXPIRE', name, '8000000')
    }
  }
  return shard
}

describe('a restore into another shard count', () => {
  let directory: string
  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-reshard-'))
  })
  afterEach(() => rm(directory, { recursive: true }))
  const { signal } = new AbortController()

  async function backUp(shard: number, { rows }: Shard): Promise<ShardEntry> {
    const part = rowsPartOf([...rows.range(...allRows)], 20)
    const parts = [{ name: 'rows.0', bytes: part.length, crc: crc32(part) }]
    const { facts, ...entry } = await writeSnapshot(
      shard,
      { node: 'a', id: '', index: 1, term: 1, parts },
      {
        directory,
        signal,
        pace: async () => {},
        read: async (_copy, _part, at, length) => part.subarray(at, at + length),
        earlier: null,
        onReused: () => {},
        checkFacts: () => {},
      },
    )
    return { ...entry, ...countsOf(facts, new Map()), shard, index: 1, revision: revisionOf(facts), time: '' }
  }

  /** Restores into shards that check what a node would. `full` has no space. */
  async function restored(olds: readonly Shard[], shardCount: number, timeMs: number, full = -1) {
    const news = Array.from({ length: shardCount }, () => new MemoryRows())
    const target: InstallTarget = {
      describe: async () => ({ shardCount, timeMs }),
      placementOf: () => assert.fail('there are no streams'),
      close: () => {},
      probe: async () => 'vacant',
      nodeFor: async shard => {
        let last = ''
        return {
          async write({ part, data }) {
            if (shard === full)
              throw new RoundhouseError('NO_SPACE', { what: 'an image', why: 'for the test' })
            for (const { key, value, checksum } of unpackRows(data, text => new Error(text))) {
              assert.equal(checksum, rowChecksum(key, value))
              assert.ok(part === 'patch' || key > last, `${key} follows ${last}`)
              if (part === 'rows') last = key
              news[shard]!.put(key, Uint8Array.from(value))
              if (databaseOfRow(key) !== 0) markDatabaseUsed(news[shard]!, databaseOfRow(key))
            }
          },
          install: async () => 'installed',
        }
      },
    }
    const manifest = {
      shard_count: olds.length,
      shards: await Promise.all(olds.map((old, i) => backUp(i, old))),
    }
    const counts = { keys: 0, expired: 0 }
    const left = await reshard(target, { directory, manifest, nonce: '', counts, signal, onRead: () => {} })
    return { news, counts, left }
  }

  for (const [from, to] of [
    [1, 2],
    [2, 32],
    [4, 2],
    [4, 1],
  ] as const)
    it(`moves every live key with its elements and expiries from ${from} shards to its place among ${to}`, async () => {
      const random = new Prng(from * to)
      const olds = Array.from({ length: from }, (_, number) => randomShard(random, number, from))
      assert.ok(olds.every(({ rows }) => rows.get(systemRows.flushed) !== undefined))
      const { news, counts, left } = await restored(olds, to, olds[0]!.nowMs)
      for (const rows of news) rows.put(systemRows.clock, olds[0]!.rows.get(systemRows.clock)!)
      const lines = olds.flatMap(({ rows }) => linesOf(rows)).sort()
      assert.deepEqual(news.flatMap(linesOf).sort(), lines)
      assert.deepEqual([counts.keys, left.skips], [lines.length, 'keys'])
      for (const [number, rows] of news.entries())
        for (const row of keysOf(rows, 'k'))
          assert.equal(shardOf(rowInDatabase(row).slice(1), databaseOfRow(row), to), number)
      const dueRows = olds.flatMap(({ rows }) => keysOf(rows, 'e')).sort()
      assert.deepEqual(news.flatMap(rows => keysOf(rows, 'e')).sort(), dueRows)
    })

  it('drops the keys that have expired since, and leaves those of a shard without an image to commands', async () => {
    const old = new Shard()
    old.call('HSET', 'b', 'field', '1')
    old.call('PEXPIRE', 'b', '10')
    old.call('SET', 'a', '1')
    assert.deepEqual([shardOf('b', 0, 16), shardOf('a', 0, 16)], [3, 15])
    const { news, counts, left } = await restored([old], 16, old.nowMs + 10, 15)
    assert.deepEqual([counts, news[3]!.size], [{ keys: 0, expired: 1 }, 0])
    assert.deepEqual(
      ['b', 'a'].map(key => left.hasKey(Buffer.from(key), 0)),
      [false, true],
    )
  })
})
