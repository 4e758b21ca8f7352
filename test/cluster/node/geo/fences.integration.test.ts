import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { Fences } from '../../../../src/cluster/node/geo/fences.ts'
import type { Call } from '../../../../src/cluster/node/ports.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import type { Fence } from '../../../../src/core/keyspace/geo/fences.ts'
import { Keyspace } from '../../../../src/core/keyspace/keyspace.ts'
import { rangeStarts } from '../../../../src/core/metadata/fence-ranges.ts'
import { fenceCatalogLimits } from '../../../../src/core/metadata/fences.ts'
import type { StreamRecord } from '../../../../src/core/metadata/metadata.ts'
import type { PlaceStreamRequest } from '../../../../src/core/metadata/streams.ts'
import { Shard } from '../../../core/commands/shard.ts'
import { MetaShard, settings } from '../meta-shard.ts'

const { shardCount } = settings
const rejection = (code: string) => ({ name: 'RoundhouseError', code })

/** A catalog, and shards that store the fences they receive. The shards in `down` are unreachable. */
class Bench {
  readonly meta = new MetaShard()
  readonly down = new Set<number>()
  /** The version and the fences of each shard. */
  readonly reported = new Map<number, readonly [version: number, fences: readonly Fence[]]>()
  readonly fences: Fences
  sentBytes = 0
  /** The meta shard loses its leader right after a change. */
  losesLeader = false
  private readonly shards = Array.from({ length: shardCount }, () => new Shard())

  constructor() {
    this.meta.found()
    const replicaOf = (group: number) => ({
      group,
      isLeader: true,
      peek: ({ run }: { run: (keyspace: object) => unknown }) =>
        run({ fences: { version: this.reported.get(group)?.[0] ?? 0 } }),
    })
    this.fences = new Fences({
      host: { all: () => [...Array(shardCount).keys()].map(replicaOf) as unknown as Iterable<Replica> },
      log: silentLogger,
      metadata: () => this.meta.metadata,
      meta: async (command, request) => {
        if (this.losesLeader) throw new RoundhouseError('NO_META_LEADER', { waitedMs: 1 })
        return this.meta.run(command, request)
      },
      decide: async (_, plan) => {
        const planned = await plan()
        const response =
          'command' in planned ? this.meta.run(planned.command, planned.request) : planned.response
        return { response: response as never, isRepeated: false }
      },
      isDecided: async () => false,
      streamInAllShards: async name => this.stream(name),
      execute: async ({ command, args, shard }: Call) => {
        assert.equal(command, 'FENCE.SET')
        if (this.down.has(shard!)) throw new RoundhouseError('NO_LEADER', { shard: shard! })
        const state = this.shards[shard!]!
        const count = state.call(command, ...args.map(each => toUtf8(each))) as number
        this.sentBytes += args.reduce((sum, { length }) => sum + length, 0)
        const fences = new Keyspace(state.rows).fences.all()
        this.reported.set(shard!, [
          count,
          fences.map(each => JSON.parse(JSON.stringify({ ...each, area: undefined }))),
        ])
        return { reply: { kind: 'count', count }, revision: 1, lagMs: 0 }
      },
    })
  }

  stream(name: string): StreamRecord {
    return this.meta.run('META.STREAM.PLACE', {
      name,
      partitions: shardCount,
      retentionMs: null,
      retentionBytes: null,
      nonce: 1,
      ifMissing: true,
      slots: rangeStarts(shardCount),
    } satisfies PlaceStreamRequest)
  }

  async run(line: string) {
    const [name, ...args] = line.split(' ')
    const { reply } = await this.fences.execute(commands.get(name!)!, args.map(fromUtf8), null)
    return reply
  }
}

const create = 'GEO.FENCE.CREATE fleet depot events CIRCLE 1 2 300'

describe('the fence catalog', () => {
  it('sends a fence to every shard, each with its own partition of the stream', async () => {
    const bench = new Bench()
    await bench.run(create)
    for (let shard = 0; shard < shardCount; shard++) {
      const [version, [fence]] = bench.reported.get(shard)!
      assert.deepEqual([version, fence!.name, fence!.events.partition], [1, 'depot', shard])
      assert.equal(shardOfSlot(slotOf(fromUtf8(fence!.events.key)), shardCount), shard)
    }
    assert.deepEqual(await bench.run('GEO.FENCE.DELETE fleet depot'), { kind: 'count', count: 1 })
    assert.deepEqual(bench.reported.get(3), [2, []])
  })

  it('names the unreachable shards, and updates them once they have a leader', async () => {
    const bench = new Bench()
    bench.down.add(5).add(2)
    await assert.rejects(bench.run(create), /fence depot has not reached shard 2, 5 yet/)
    assert.deepEqual([bench.reported.has(5), bench.reported.get(4)![0]], [false, 1])
    bench.down.clear()
    await bench.fences.sweep()
    assert.deepEqual([bench.reported.size, bench.reported.get(5)![0]], [shardCount, 1])
    await bench.run(create)
    assert.equal(bench.meta.metadata.fences!.version, 1, 'the same again is no other fence')
  })

  it('reports no committed change as one that was not applied', async () => {
    const bench = new Bench()
    const unknown = { kind: 'outcome_unknown', message: /^outcome unknown: / }
    bench.down.add(2)
    await assert.rejects(bench.run(create), unknown)
    bench.losesLeader = true
    await assert.rejects(bench.run('GEO.FENCE.DELETE fleet depot'), unknown)
    assert.deepEqual(bench.meta.metadata.fences!.fences, [])
  })

  it('sends only what has changed, and everything to a shard that has missed a change', async () => {
    const bench = new Bench()
    const named = (name: string) => create.replace('depot', name)
    const sentBy = async (line: string) => {
      bench.sentBytes = 0
      await bench.run(line)
      return bench.sentBytes
    }
    const first = await sentBy(create)
    for (let i = 0; i < 30; i++) await bench.run(named(`f${i}`))
    assert.ok((await sentBy(named('last'))) < 1.5 * first)
    assert.ok((await sentBy('GEO.FENCE.DELETE fleet f7')) < first)
    bench.down.add(2)
    await assert.rejects(bench.run(named('missed')), rejection('NOT_EVERYWHERE'))
    bench.down.clear()
    await bench.run(named('after'))
    const { version, fences } = bench.meta.metadata.fences!
    for (const [held, own] of bench.reported.values())
      assert.deepEqual([held, own.map(({ name }) => name)], [version, fences.map(({ name }) => name)])
  })

  it('rejects a different fence with the same name, too many fences, and the deletion of their stream', async () => {
    const bench = new Bench()
    await bench.run(create)
    await assert.rejects(bench.run(`${create} DETECT exit`), rejection('FENCE_EXISTS'))
    await bench.run(create.replace('fleet', 'other'))
    const { id } = bench.stream('events')
    assert.throws(
      () => bench.meta.run('META.STREAM.DELETE', { name: 'events', id }),
      rejection('STREAM_IN_USE'),
    )
    const corners = Array.from({ length: 1_000 }, (_, i) => `${i / 7e3} ${i / 9e3}`).join(' ')
    await assert.rejects(async () => {
      for (let i = 0; i < fenceCatalogLimits.fencesMax; i++)
        await bench.run(`GEO.FENCE.CREATE fleet f${i} events POLYGON ${corners}`)
    }, rejection('OVERLOADED'))
  })
})
