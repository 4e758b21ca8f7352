import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { oneShard, shardingOf, shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { commands, parseCall } from '../../../src/core/commands/table.ts'
import { scale } from '../../support/scale.ts'
import { plain, rejection, Shard, toBytes } from './shard.ts'

/** Several shards, with calls routed among them as the router does. */
class Cluster {
  readonly shards: readonly Shard[]
  /** Runs before each round of a multi-shard call. */
  between = () => {}
  /** Whether reads get the time as the leader's wall clock. Otherwise it replaces the log clock, as in a stale read. */
  isLinearizable = false

  constructor(shards = 4) {
    this.shards = Array.from({ length: shards }, () => new Shard())
  }

  call(name: string, ...args: string[]): Reply {
    const { command, args: parsed } = parseCall(name, args.map(toBytes))
    if (command.plan !== undefined) {
      let step: Plan | Reply = command.plan(
        parsed,
        shardingOf({ shardCount: this.shards.length }),
        new Prng(1),
      )
      while ('request' in step) {
        this.between()
        step = step.next(step.request.map(({ shard, args }) => this.run(shard, name, args)))
      }
      return step
    }
    if (command.keys === 'every-shard') {
      const parts = this.shards.map((_, shard) => ({ positions: [], reply: this.run(shard, name, parsed) }))
      return command.gather!(parts, parsed)
    }
    return this.run(shardOfSlot(slotOf(parsed[1]!), this.shards.length), name, parsed)
  }

  private run(shard: number, name: string, args: readonly Uint8Array[]): Reply {
    const { machine, nowMs } = this.shards[shard]!
    const command = commands.get(name)!
    if (command.access === 'read') {
      const result = machine.read(
        command,
        args,
        this.isLinearizable ? { wallNowMs: nowMs } : { wallNowMs: null, nowMs },
      )
      assert.ok(result.kind === 'reply')
      return result.reply
    }
    const applied = this.shards[shard]!.applyOperations([this.shards[shard]!.operation(name, ...args)])
    assert.ok(applied.kind === 'replies')
    return applied.replies[0]!
  }

  /** Reads all pages of an area query. */
  within(...args: string[]): string[] {
    const ids: string[] = []
    for (let cursor = '0'; ; ) {
      const reply = this.call('GEO.WITHIN', ...args, 'CURSOR', cursor)
      assert.ok(reply.kind === 'list')
      ids.push(...reply.items.map(({ key }) => Buffer.from(key!).toString()))
      cursor = Buffer.from(reply.cursor!).toString()
      if (cursor === '0') return ids
    }
  }
}

describe('geo objects', () => {
  it('belong to namespaces, which are listed by name with their object counts', () => {
    const cluster = new Cluster()
    for (const id of ['a', 'b', 'c', 'd', 'e']) cluster.call('GEO.SAVE', 'trucks', id, '1', '2')
    cluster.call('GEO.SAVE', 'ships', 'a', '1', '2')
    cluster.call('GEO.SAVE', 'gone', 'a', '1', '2')
    cluster.call('GEO.DELETE', 'gone', 'a')
    assert.deepEqual(plain(cluster.call('GEO.LIST')), [
      ['ships', '1'],
      ['trucks', '5'],
    ])
  })

  it('keep their last saved position exactly', () => {
    const shard = new Shard()
    assert.equal(shard.call('GEO.SAVE', 'fleet', 'truck', '33.5', '-112.2'), true)
    shard.call('GEO.SAVE', 'fleet', 'truck', '0.1', '-0.30000000000000004')
    assert.equal(shard.call('GEO.GET', 'fleet', 'truck'), '0.1 -0.30000000000000004')
    shard.call('GEO.SAVE', 'fleet', 'truck', '-0', '5e-324')
    assert.equal(shard.call('GEO.GET', 'fleet', 'truck'), '-0 5e-324')
    assert.deepEqual([shard.call('GEO.COUNT', 'fleet'), shard.call('GEO.COUNT', 'flee')], [1, 0])
  })

  it('are read with their expiry time on request', () => {
    const shard = new Shard()
    shard.call('GEO.SAVE', 'a', 'x', '1', '2', 'EX', '10')
    shard.call('GEO.SAVE', 'a', 'y', '1', '2')
    const read = (id: string) => shard.call('GEO.GET', 'a', id, 'withexpiry')
    assert.deepEqual(['x', 'y', 'z'].map(read), [`1 2 ${shard.nowMs + 10_000}`, '1 2', null])
    assert.equal(shard.call('GEO.GET', 'a', 'x'), '1 2')
    assert.throws(() => parseCall('GEO.GET', ['a', 'x', 'ttl'].map(toBytes)), /WITHEXPIRY/)
  })

  it('leave no rows behind, and queries create none', () => {
    const shard = new Shard()
    shard.call('GEO.SAVE', 'a', 'x', '1', '1', 'EX', '10')
    shard.call('GEO.SAVE', 'a', 'x', '2', '2')
    shard.call('GEO.SAVE', 'a', 'y', '2', '2', 'PX', '500')
    assert.equal(shard.call('GEO.DELETE', 'a', 'x', 'z', 'y'), 2)
    for (let i = 0; i < 100; i++) shard.call('GEO.GET', `n${i}`, 'x')
    assert.deepEqual(Object.keys(shard.dump()), ['cclock'])
  })

  it('disappear when they expire, and are swept later', () => {
    const shard = new Shard()
    shard.call('GEO.SAVE', 'a', 'x', '1', '1', 'EX', '10')
    shard.call('GEO.SAVE', 'a', 'y', '1', '1')
    shard.nowMs += 9_999
    assert.equal(shard.call('GEO.COUNT', 'a'), 2)
    shard.nowMs += 1
    assert.equal(shard.call('GEO.GET', 'a', 'x'), null)
    assert.equal(shard.call('GEO.COUNT', 'a'), 1)
    assert.deepEqual(shard.call('GEO.NEAREST', 'a', '1', '1'), [['y', '1 1 0']])
    shard.sweep()
    assert.equal(Object.keys(shard.dump()).length, 4)
    assert.equal(shard.machine.nextExpiry(), null)
  })

  it('are rejected with an invalid position', () => {
    const shard = new Shard()
    for (const [latitude, longitude] of [
      ['NaN', '0'],
      ['0', 'inf'],
      ['0x10', '0'],
      ['90.0000001', '0'],
      ['0', '-180.1'],
      ['', '0'],
    ] as const)
      assert.throws(
        () => shard.call('GEO.SAVE', 'a', 'x', latitude, longitude),
        rejection('INVALID_ARGUMENT'),
      )
    assert.throws(() => shard.call('GEO.SAVE', '', 'x', '0', '0'), rejection('INVALID_ARGUMENT'))
    assert.throws(() => shard.call('GEO.SAVE', 'a', '', '0', '0'), rejection('EMPTY_KEY'))
    assert.throws(() => shard.call('GEO.WITHIN', 'a', 'BOX', '0', '0', '1'), rejection('SYNTAX'))
    assert.throws(
      () => shard.call('GEO.WITHIN', 'a', 'CIRCLE', '0', '0', '-1'),
      rejection('INVALID_ARGUMENT'),
    )
  })

  it('are found exactly as by a full scan', () => {
    const cluster = new Cluster()
    const random = new Prng(7)
    const model = new Map<string, readonly [latitude: number, longitude: number]>()
    // Half of the objects lie on cell boundaries.
    const draw = (max: number) =>
      random.below(2) === 0
        ? (random.below(17) - 8) * (max / 8)
        : Math.round((random.next() * 2 - 1) * max * 64) / 64
    const pick = () => [draw(90), draw(180)] as const
    for (let i = 0; i < scale(600, 3_000); i++) {
      const id = `t${random.below(300)}`
      if (random.below(4) === 0) {
        cluster.call('GEO.DELETE', 'a', id)
        model.delete(id)
      } else {
        const position = pick()
        cluster.call('GEO.SAVE', 'a', id, ...position.map(String))
        model.set(id, position)
      }
      if (i % 10 !== 0) continue
      const [[lat1, west], [lat2, east]] = [pick(), pick()]
      const wanted = [...model].filter(([, [latitude, longitude]]) => {
        const turn = (degrees: number) => (degrees + 720) % 360
        const isBeside = east - west === 360 || turn(longitude - west) <= turn(east - west)
        const isBetween = latitude >= Math.min(lat1, lat2) && latitude <= Math.max(lat1, lat2)
        return isBetween && (isBeside || Math.abs(latitude) === 90)
      })
      const limit = random.below(2) === 0 ? [] : ['LIMIT', String(1 + random.below(20))]
      const found = cluster.within('a', 'BOX', ...[lat1, west, lat2, east].map(String), ...limit)
      assert.deepEqual(found.sort(), wanted.map(([id]) => id).sort(), `${lat1} ${west} ${lat2} ${east}`)
    }
    assert.equal(plain(cluster.call('GEO.COUNT', 'a')), model.size)
  })

  it('appear exactly once across all pages while they move within the area', () => {
    const cluster = new Cluster()
    const random = new Prng(3)
    const ids = Array.from({ length: scale(40, 100) }, (_, i) => `t${i}`)
    const move = (id: string) =>
      cluster.call('GEO.SAVE', 'a', id, String(random.next() * 80), String(random.next() * 170))
    ids.forEach(move)
    cluster.between = () => void ids.forEach(move)
    for (const limit of ['1', '7', '1000'])
      assert.deepEqual(
        cluster.within('a', 'BOX', '0', '0', '80', '170', 'LIMIT', limit).sort(),
        [...ids].sort(),
      )
  })

  it('are read at one revision per shard across all pages, despite concurrent changes', () => {
    for (const [west, east] of [
      ['0', '10'],
      ['-180', '180'],
    ] as const) {
      const cluster = new Cluster(1)
      const save = (id: number, longitude: number) =>
        cluster.call('GEO.SAVE', 'a', `t${id}`, '1', String(longitude))
      for (let id = 0; id < 50; id++) save(id, 5)
      let round = 0
      cluster.between = () => {
        if (round++ === 0) return
        for (let id = 0; id < 50; id++) save(id, 20 + round)
        for (let id = 50; id < 60; id++) save(id, 5)
        cluster.call('GEO.DELETE', 'a', `t${round}`)
      }
      const found = cluster.within('a', 'BOX', '0', west, '2', east, 'LIMIT', '9')
      assert.deepEqual(found.sort(), Array.from({ length: 50 }, (_, id) => `t${id}`).sort())
    }
  })

  it('are read at one revision also if the shard has had no write for a long time', () => {
    const cluster = new Cluster(1)
    cluster.isLinearizable = true
    for (const id of ['t1', 't2']) cluster.call('GEO.SAVE', 'a', id, '1', '5')
    cluster.shards[0]!.nowMs += 3_600_000
    let round = 0
    cluster.between = () => {
      if (round++ > 0) cluster.call('GEO.DELETE', 'a', 't2')
    }
    assert.deepEqual(cluster.within('a', 'BOX', '0', '0', '2', '10', 'LIMIT', '1'), ['t1', 't2'])
  })

  it('are returned nearest first across all shards', () => {
    const cluster = new Cluster()
    for (let i = 0; i < 200; i++)
      cluster.call('GEO.SAVE', 'a', `t${i}`, '0', String(i / 10 - 185 < -180 ? i / 10 + 175 : i / 10 - 185))
    const near = (...args: string[]) =>
      (plain(cluster.call('GEO.NEAREST', 'a', ...args)) as readonly (readonly string[])[]).map(([id]) => id)
    assert.deepEqual(near('0', '180', 'COUNT', '3'), ['t50', 't49', 't51'])
    assert.deepEqual(near('0', '-180', 'WITHIN', '0'), ['t50'])
    assert.equal(near('90', '0', 'COUNT', '1000').length, 200)
    assert.deepEqual(near('0', '0', 'WITHIN', '1000'), [])
  })

  it('are dropped in steps with their namespace, and one that is saved meanwhile remains', () => {
    const shard = new Shard()
    for (let i = 0; i < 2_500; i++) shard.call('GEO.SAVE', 'a', `t${i}`, '1', '1')
    shard.call('GEO.SAVE', 'b', 't', '1', '1')
    const { plan } = commands.get('GEO.DROP')!
    let step: Plan | Reply = plan!([fromUtf8('a')], oneShard, new Prng(1))
    let steps = 0
    while ('request' in step) {
      const { args } = step.request[0]!
      const applied = shard.applyOperations([shard.operation('GEO.DROP', ...args)])
      assert.ok(applied.kind === 'replies')
      if (steps++ === 0) shard.call('GEO.SAVE', 'a', 't999', '2', '2')
      step = step.next([applied.replies[0]!])
    }
    assert.deepEqual([plain(step), steps], [2_499, 2])
    assert.deepEqual(shard.call('GEO.NEAREST', 'a', '2', '2'), [['t999', '2 2 0']])
    assert.equal(shard.call('GEO.COUNT', 'b'), 1)
  })
})
