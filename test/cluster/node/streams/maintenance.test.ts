import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import type { NewEvent } from '../../../../src/cluster/node/event-log/ports.ts'
import type { Call, CallResult } from '../../../../src/cluster/node/ports.ts'
import { maintenanceLimits, StreamMaintenance } from '../../../../src/cluster/node/streams/maintenance.ts'
import { queueLimits } from '../../../../src/cluster/node/streams/maintenance-queue.ts'
import { goneOf } from '../../../../src/core/metadata/gone-streams.ts'
import type { ClusterMetadata, StreamRecord } from '../../../../src/core/metadata/metadata.ts'

const clusterMs = 1_000_000
const stream = (id: number, changed: Partial<StreamRecord> = {}): StreamRecord => ({
  name: `s${id}`,
  id,
  partitions: 2,
  retentionMs: null,
  retentionBytes: null,
  createdMs: 0,
  nonce: 0,
  ...changed,
})

/** A node that leads some shards; partition p of any stream lives in shard p. */
class Bench {
  led = [0, 1]
  streams: StreamRecord[] = []
  /** What the meta shard has, if this node's copy is stale. */
  current: StreamRecord[] | null = null
  readonly events: NewEvent[] = []
  nextStream = 10
  timeMs = clusterMs
  readonly calls: string[] = []
  /** The replies of RETAIN by its arguments, and of GONE by shard. */
  proposals: Record<string, number> = {}
  gone: Record<number, readonly number[]> = {}
  /** The successive replies of COMPACTABLE, by its arguments. */
  steps: Record<string, string[]> = {}
  onCall: (text: string) => unknown = () => {}
  readonly maintenance = new StreamMaintenance({
    nodeId: 'n1',
    onEvent: event => this.events.push(event),
    names: {
      known: name => this.streams.find(each => each.name === name),
      lookUp: async name => {
        const found = (this.current ?? this.streams).find(each => each.name === name)
        if (found === undefined) throw new RoundhouseError('NO_SUCH_STREAM', { stream: name })
        return found
      },
    },
    timeMs: () => this.timeMs,
    log: silentLogger,
    metadata: () => {
      const streams = new Map(this.streams.map(each => [each.name, each]))
      return { streams, nextStream: this.nextStream } as unknown as ClusterMetadata
    },
    led: () => this.led,
    shardOf: key => Number(toUtf8(key).split('/').at(-1)),
    execute: async call => this.execute(call),
  })

  async round(): Promise<void> {
    this.maintenance.startRound()
    await setImmediate()
  }

  async sweep(): Promise<void> {
    this.maintenance.sweep()
    await setImmediate()
  }

  get writes(): string[] {
    return this.calls.filter(each => each.endsWith('!'))
  }

  private async execute({ command, args, read, shard }: Call): Promise<CallResult> {
    const text = [command, ...args.map(toUtf8)].join(' ')
    this.calls.push(`${text}${shard === null ? '' : ` on ${shard}`}${read === 'stale' ? '' : ' !'}`)
    await this.onCall(text)
    const at = { revision: 1, lagMs: 0 }
    if (command === 'STREAM.GONE') {
      const items = (this.gone[shard!] ?? [1]).map(id => ({ value: fromUtf8(String(id)) }))
      return { ...at, reply: { kind: 'list', items } }
    }
    if (command === 'STREAM.COMPACTABLE') {
      const cursor = fromUtf8(this.steps[text]?.shift() ?? '0 0 0')
      const items = [{ key: fromUtf8('4'), value: fromUtf8('kept') }]
      return { ...at, reply: { kind: 'list', items, cursor } }
    }
    if (command.startsWith('STREAM.COMPACT'))
      return { ...at, reply: { kind: 'count', count: Number(toUtf8(args.at(-4)!)) } }
    return { ...at, reply: { kind: 'count', count: this.proposals[text] ?? 0 } }
  }
}

describe('retention', () => {
  it('takes turns if the node leads more partitions than a round checks', async () => {
    const bench = new Bench()
    const { partitionsPerRoundMax } = maintenanceLimits
    bench.streams = Array.from({ length: partitionsPerRoundMax / 2 + 1 }, (_, i) =>
      stream(i + 1, { retentionMs: 1_000 }),
    )
    const counts: number[] = []
    for (let round = 0; round < 3; round++) {
      await bench.round()
      counts.push(bench.calls.splice(0).length)
    }
    assert.deepEqual(counts, [partitionsPerRoundMax, 2, partitionsPerRoundMax])
  })

  it('finds the retention point of each locally led partition, and truncates there once', async () => {
    const bench = new Bench()
    bench.led = [1]
    bench.streams = [stream(3, { retentionMs: 1_000, retentionBytes: 64 }), stream(4)]
    bench.proposals = { 'STREAM.RETAIN s3/1 3 1 64 999000': 17 }
    await bench.round()
    assert.deepEqual(bench.calls.splice(0), [
      'STREAM.RETAIN s3/1 3 1 64 999000',
      'STREAM.TRIM.CHECKED s3/1 3 1 0 17 !',
      'STREAM.COMPACTABLE s3/1 3 1 0 0',
    ])
    await bench.round()
    assert.deepEqual(bench.calls.splice(0), ['STREAM.RETAIN s3/1 3 1 64 999000'])
    bench.proposals = { 'STREAM.RETAIN s3/1 3 1 64 999000': 18 }
    await bench.round()
    assert.equal(bench.writes.at(-1), 'STREAM.TRIM.CHECKED s3/1 3 1 0 18 !')
  })

  it('skips streams with unlimited retention', async () => {
    const bench = new Bench()
    bench.streams = [stream(3)]
    await bench.round()
    assert.deepEqual(bench.calls, [])
  })

  it('queries only the limit that is set', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.streams = [stream(3, { retentionBytes: 64 }), stream(4, { retentionMs: 1 })]
    await bench.round()
    assert.deepEqual(bench.calls, ['STREAM.RETAIN s3/0 3 0 64 -', 'STREAM.RETAIN s4/0 4 0 - 999999'])
  })

  it('retries a failure in the next round', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.streams = [stream(3, { retentionBytes: 64 })]
    bench.proposals = { 'STREAM.RETAIN s3/0 3 0 64 -': 5 }
    bench.onCall = text => {
      if (text.startsWith('STREAM.TRIM')) throw new RoundhouseError('NO_LEADER', { shard: 0, waitedMs: 1 })
    }
    await bench.round()
    bench.onCall = () => {}
    await bench.round()
    assert.equal(bench.calls.filter(each => each.startsWith('STREAM.TRIM')).length, 2)
  })
})

describe('compaction', () => {
  it('keeps a tombstone for a day or longer after the values that it deletes', async () => {
    const dayMs = 86_400_000
    const bench = new Bench()
    bench.timeMs = 10 * dayMs
    const settings = { partitions: 1, compactAfterMs: 2 * dayMs }
    const configs = { 'delete.retention.ms': String(3 * dayMs) }
    bench.streams = [stream(3, settings), stream(4, { ...settings, configs })]
    await bench.round()
    assert.deepEqual(
      bench.calls.filter(each => each.startsWith('STREAM.COMPACTABLE')),
      [
        `STREAM.COMPACTABLE s3/0 3 0 ${8 * dayMs} ${7 * dayMs}`,
        `STREAM.COMPACTABLE s4/0 4 0 ${8 * dayMs} ${5 * dayMs}`,
      ],
    )
  })

  it('proceeds in alternating steps, as far as the records are old enough', async () => {
    const bench = new Bench()
    bench.streams = [stream(3, { compactAfterMs: 60_000 }), stream(4)]
    bench.steps = {
      'STREAM.COMPACTABLE s3/0 3 0 940000 0': ['0 5 0', '5 7 1'],
      'STREAM.COMPACTABLE s3/1 3 1 940000 0': ['2 2 1'],
    }
    await bench.round()
    const proposed = bench.calls.filter(each => each.startsWith('STREAM.COMPACT.CHECKED'))
    assert.deepEqual(proposed, [
      'STREAM.COMPACT.CHECKED s3/0 3 0 0 940000 0 5 0 4 kept !',
      'STREAM.COMPACT.CHECKED s3/1 3 1 0 940000 2 2 0 4 kept !',
      'STREAM.COMPACT.CHECKED s3/0 3 0 0 940000 5 7 0 4 kept !',
    ])
  })

  it('lets a partition with a backlog take turns with the others of its shard', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.streams = [stream(3, { compactAfterMs: 60_000 }), stream(4, { compactAfterMs: 60_000 })]
    bench.steps = {
      'STREAM.COMPACTABLE s3/0 3 0 940000 0': ['0 1 0', '1 2 0', '2 3 0'],
      'STREAM.COMPACTABLE s4/0 4 0 940000 0': ['0 1 0'],
    }
    await bench.round()
    assert.deepEqual(
      bench.writes.map(each => each.split(' ')[1]),
      ['s3/0', 's4/0', 's3/0', 's3/0'],
    )
  })
})

describe('a change of settings', () => {
  const limited = { partitions: 1, retentionBytes: 64, compactAfterMs: 60_000, revision: 2 }
  const benchWithWork = () => {
    const bench = new Bench()
    bench.streams = [stream(3, limited)]
    bench.proposals = { 'STREAM.RETAIN s3/0 3 0 64 -': 5 }
    bench.steps = { 'STREAM.COMPACTABLE s3/0 3 0 940000 0': ['5 7 0', '7 9 0'] }
    return bench
  }

  it('stops the deletions of a node that has not seen it', async () => {
    const changes: Partial<StreamRecord>[] = [
      { retentionBytes: null },
      { retentionMs: 1_000 },
      { compactAfterMs: 70_000 },
      { configs: { 'delete.retention.ms': '999999999' } },
    ]
    const catalogs = [
      [],
      [{ ...stream(3, limited), id: 4 }],
      ...changes.map(each => [stream(3, { ...limited, ...each })]),
    ]
    for (const current of catalogs) {
      const bench = Object.assign(benchWithWork(), { current })
      await bench.round()
      assert.deepEqual([bench.calls.length, bench.writes], [2, []])
    }
  })

  it('applies to the next step of a round, which names the revision that it follows', async () => {
    const bench = benchWithWork()
    bench.onCall = text => {
      if (text.startsWith('STREAM.COMPACT.CHECKED')) bench.streams = [stream(3, { revision: 3 })]
    }
    await bench.round()
    assert.deepEqual(bench.writes, [
      'STREAM.TRIM.CHECKED s3/0 3 0 2 5 !',
      'STREAM.COMPACT.CHECKED s3/0 3 0 2 940000 5 7 0 4 kept !',
    ])
  })
})

describe('a partition that fails', () => {
  it('holds up no other, and is reported once until it recovers', async () => {
    const bench = new Bench()
    bench.streams = [stream(3, { retentionBytes: 64 }), stream(4, { retentionBytes: 64 })]
    bench.onCall = text => {
      if (text.includes('s3/0'))
        throw new RoundhouseError('CORRUPT', { where: 'a segment', what: 'checksum' })
      return text.includes('s3/1') ? new Promise(() => {}) : undefined
    }
    const failing: number[] = []
    for (let round = 0; round <= queueLimits.failuresMax; round++) {
      await bench.round()
      failing.push(bench.maintenance.failing)
    }
    assert.deepEqual(failing, [0, 0, 1, 1])
    assert.equal(bench.calls.filter(each => each.includes('s4/0')).length, 4)
    assert.deepEqual(
      bench.events.map(({ message, cause }) => [message, cause]),
      [['retention of partition 0 of s3 keeps failing on n1', 'corrupt data in a segment: checksum']],
    )
    bench.onCall = () => {}
    await bench.round()
    assert.equal(bench.maintenance.failing, 0)
  })
})

describe('the sweep', () => {
  it('notifies each locally led shard of deleted streams, unless it already knows', async () => {
    const bench = new Bench()
    bench.streams = [stream(3), stream(7), stream(9)]
    bench.nextStream = 10
    bench.gone = { 0: [1, 3, 4, 6], 1: [] }
    await bench.sweep()
    assert.deepEqual(bench.calls.splice(0), [
      'STREAM.GONE RANGES on 0',
      'STREAM.GONE RANGES on 1',
      'STREAM.DROP RANGES 6 7 8 9 on 0 !',
      'STREAM.DROP RANGES 1 3 4 7 8 9 on 1 !',
    ])
    bench.gone = { 0: [1, 3, 4, 7, 8, 9], 1: [1, 3, 4, 7, 8, 9] }
    await bench.sweep()
    assert.deepEqual(bench.calls, ['STREAM.GONE RANGES on 0', 'STREAM.GONE RANGES on 1'])
  })

  it('reports a deleted stream among live ones', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.streams = [stream(7)]
    bench.gone = { 0: [1, 3, 4, 7, 8, 10] }
    await bench.sweep()
    assert.equal(bench.calls.at(-1), 'STREAM.DROP RANGES 3 4 on 0 !')
  })

  it('skips streams that this node does not know yet, and shards with newer information', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.nextStream = 5
    bench.streams = [stream(2)]
    bench.gone = { 0: [1, 8] }
    await bench.sweep()
    assert.deepEqual(bench.calls, ['STREAM.GONE RANGES on 0'])
  })

  it('sends a shard only the ranges that it lacks', async () => {
    const bench = new Bench()
    bench.streams = [stream(3), stream(7), stream(9)]
    bench.gone = { 0: [1, 2, 5, 6, 8, 12], 1: [1, 3, 4, 7, 8, 9] }
    await bench.sweep()
    assert.deepEqual(bench.writes, ['STREAM.DROP RANGES 2 3 4 5 6 7 on 0 !'])
  })

  it('names only the deleted stream, however many others exist', async () => {
    const bench = Object.assign(new Bench(), { nextStream: 3_001 })
    bench.streams = Array.from({ length: 1_500 }, (_, i) => stream(2 * i + 1))
    await bench.maintenance.drop(40, [1])
    bench.maintenance.deleted([40])
    await setImmediate()
    assert.deepEqual(
      bench.calls,
      [1, 0, 1].map(shard => `STREAM.DROP RANGES 40 41 on ${shard} !`),
    )
  })

  it('makes up for a failed report at the next deletion', async () => {
    const bench = Object.assign(new Bench(), { led: [0], nextStream: 3 })
    bench.gone = { 0: [] }
    bench.onCall = () => Promise.reject(new RoundhouseError('NO_LEADER', { shard: 0 }))
    bench.maintenance.deleted([1])
    await setImmediate()
    bench.onCall = () => {}
    bench.maintenance.deleted([2])
    await setImmediate()
    assert.equal(bench.calls.at(-1), 'STREAM.DROP RANGES 1 3 on 0 !')
  })

  it('changes nothing when a stream is created', () => {
    const streams = new Map([stream(2), stream(4)].map(each => [each.name, each]))
    assert.deepEqual(goneOf({ streams, nextStream: 5 }), { next: 4, alive: [2] })
    streams.set('s5', stream(5))
    assert.deepEqual(goneOf({ streams, nextStream: 6 }), { next: 4, alive: [2] })
    assert.deepEqual(goneOf({ streams: new Map(), nextStream: 1 }), { next: 1, alive: [] })
  })
})
