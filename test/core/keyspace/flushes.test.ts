import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { dump } from '../../../src/backup/dump/dump.ts'
import { isError } from '../../../src/base/errors.ts'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { requestArgs } from '../../../src/core/commands/scripts/request.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { reportedKeysMax } from '../../../src/core/keyspace/keyspace.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { systemRows } from '../../../src/core/keyspace/rows/rows.ts'
import { ChangeRing } from '../../../src/core/keyspace/watch/changes.ts'
import { scale } from '../../support/scale.ts'
import { type Plain, plain, rejection, Shard } from '../commands/shard.ts'

function shardAt(level: number = featureLevels.flushes, database = 0): Shard {
  const shard = new Shard()
  shard.level = level
  shard.database = database
  return shard
}

function fill(shard: Shard, count = reportedKeysMax + 1): void {
  shard.call('MSET', ...Array.from({ length: count }, (_, i) => [`{a}filler${i}`, '']).flat())
}

function run(shard: Shard, line: string): Plain {
  const [name, ...args] = line.split(' ')
  try {
    return shard.call(name!, ...args)
  } catch (error) {
    if (!isError(error)) throw error
    return error.code
  }
}

/** `K` stands for a key, and `N` for a small number. */
const templates = [
  ...['SET K N', 'SET K N PX N00', 'SET K N KEEPTTL', 'SETNX K N', 'INCR K', 'APPEND K N', 'GET K', 'DEL K'],
  ...['EXISTS K', 'TYPE K', 'PTTL K', 'PEXPIRE K N00', 'PERSIST K', 'RENAME K K', 'COPY K K', 'KEYS K*'],
  ...['HSET K N N N N', 'HPEXPIRE K N00 FIELDS 1 N', 'HGETALL K', 'SADD K N N', 'SUNIONSTORE K K K'],
  ...['RPUSH K N N N N', 'LTRIM K 1 1', 'LRANGE K 0 -1', 'ZADD K N N', 'ZRANGE K 0 -1', 'SORT K STORE K'],
  ...['XADD K * f N', 'XTRIM K MAXLEN 1', 'XRANGE K - +', 'KEY.REVISION K', 'FLUSHDB'],
]

describe('a flush', () => {
  it('has the same replies and leaves the same rows as deleting each key', () => {
    for (let seed = 1; seed <= scale(2, 12); seed++) {
      const random = new Prng(seed)
      const shards = [featureLevels.flushes, featureLevels.flushes - 1].map(level => shardAt(level, seed % 2))
      const [instant, keyByKey] = shards as [Shard, Shard]
      for (let step = 0; step < 300; step++) {
        const line = templates[random.below(templates.length)]!.replace(/\b[KN](?![A-Z])/g, letter =>
          letter === 'K' ? `{a}${'axyz'[random.below(4)]}` : `${1 + random.below(4)}`,
        )
        const [elapsedMs, sweptRows] = [random.below(20), random.below(4) === 0 ? 1 + random.below(60) : 0]
        for (const shard of shards) {
          shard.nowMs += elapsedMs
          if (line === 'FLUSHDB') fill(shard)
          // Every step has an entry, so no read needs one for the clock in only one of the shards.
          shard.sweep(Math.max(1, sweptRows))
        }
        assert.deepEqual(run(instant, line), run(keyByKey, line), `seed ${seed}, step ${step}: ${line}`)
      }
      for (const shard of shards) for (let i = 0; i < 3; i++) shard.sweep()
      assert.deepEqual(instant.dump(), keyByKey.dump(), `seed ${seed}`)
    }
  })

  it('changes no header, and sweeps then remove them all', () => {
    const shard = shardAt()
    for (const database of [0, 1, 15]) {
      shard.database = database
      fill(shard, 1_000)
    }
    const headers = () => Object.keys(shard.dump()).filter(row => row.includes('filler')).length
    shard.database = 0
    assert.equal(shard.call('FLUSHALL'), 0)
    assert.deepEqual([shard.call('DBSIZE'), shard.call('RANDOMKEY'), headers()], [0, null, 3_000])
    while (shard.machine.nextExpiry() !== null) shard.sweep(100)
    assert.equal(headers(), 0)
    assert.ok(Object.keys(shard.dump()).every(row => !row.startsWith(systemRows.flushed)))
  })

  it('deletes the keys that its own entry has stored, and leaves the others to the sweep', () => {
    const shard = shardAt(featureLevels.flushAfterWrites, 1)
    fill(shard, 1_000)
    const script = `redis.call('set', 'new', 1) redis.call('hset', 'hash', 'f', 1) redis.call('set', '{a}filler1', 1, 'ex', 9)
      redis.call('flushdb') redis.call('set', 'later', 1)`
    const request = { routingKey: Buffer.from('a'), script: Buffer.from(script), form: 'body' } as const
    const flags = { isReadOnly: false, isAllOrNothing: false, shardCount: 1, caller: 0, grants: null }
    shard.call('SCRIPT.RUN', ...requestArgs({ ...request, ...flags, keys: [], args: [] }))
    const headers = () => Object.keys(shard.dump()).filter(row => row.includes('filler')).length
    assert.deepEqual(
      [shard.call('DBSIZE'), shard.call('EXISTS', 'new', 'hash', '{a}filler1'), headers()],
      [1, 0, 999],
    )
    while (shard.machine.nextExpiry() !== null) shard.sweep(100)
    assert.deepEqual([headers(), shard.call('GET', 'later')], [0, '1'])
  })

  it('leaves RANDOMKEY the few keys that are written afterward', () => {
    const shard = shardAt()
    fill(shard, 4_000)
    shard.call('FLUSHDB')
    shard.call('SET', '{a}filler3000x', '')
    for (let seed = 0; seed < 20; seed++) assert.equal(shard.call('RANDOMKEY', `${seed}`), '{a}filler3000x')
  })

  it('holds after a restart or a snapshot, and in a backup', () => {
    const shard = shardAt()
    fill(shard)
    const other = new StateMachine(shard.rows, commands)
    const get = () => {
      const result = other.read(commands.get('GET')!, [Buffer.from('{a}filler0')], { wallNowMs: null })
      return result.kind === 'reply' && plain(result.reply)
    }
    assert.equal(get(), '')
    shard.call('FLUSHDB')
    shard.call('SET', 'later', '1')
    other.reload()
    assert.equal(get(), null)
    assert.deepEqual(
      [...dump(shard.rows, new Map(), { keys: 0, places: 0, records: 0, groups: 0 })],
      ['{"key":"later","type":"string","value":"1"}'],
    )
  })

  it('fails the guard of a key that existed, or that was created after WATCH', () => {
    const shard = shardAt()
    fill(shard)
    const tokens = ['{a}filler0', 'created', 'missing'].map(key => `${shard.call('KEY.WATCH', key)}`)
    shard.call('SET', 'created', '1')
    shard.call('FLUSHDB')
    assert.throws(() => shard.call('KEY.GUARD', '{a}filler0', tokens[0]!), rejection('CONDITION_NOT_MET'))
    assert.throws(() => shard.call('KEY.GUARD', 'created', tokens[1]!), rejection('CONDITION_NOT_MET'))
    assert.equal(shard.call('KEY.GUARD', 'missing', tokens[2]!), true)
  })

  it('is a gap for watches, after which they see only real changes', () => {
    const shard = shardAt()
    fill(shard)
    shard.call('FLUSHDB')
    shard.call('SET', '{a}filler0', 'again')
    while (shard.machine.nextExpiry() !== null) shard.sweep(50)
    shard.call('FLUSHDB')
    const ring = new ChangeRing()
    const machine = new StateMachine(new MemoryRows(), commands, ring)
    for (const [i, entry] of shard.entries.entries()) machine.apply(i + 1, entry)
    const { changes } = ring.read(2, machine.revision, { kind: 'prefix', prefix: '' }, 1e6)
    assert.deepEqual([ring.startOf({}), ring.startOf({ database: 1 })], [2, 0])
    assert.deepEqual(
      changes.map(({ kind, key }) => `${kind} ${key}`),
      ['set {a}filler0', 'delete {a}filler0'],
    )
  })
})
