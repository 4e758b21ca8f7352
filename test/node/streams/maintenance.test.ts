import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/lib/bytes.ts'
import { silentLogger } from '../../../src/lib/logger.ts'
import type { ClusterMetadata, StreamRecord } from '../../../src/metadata/metadata.ts'
import type { Call, CallResult } from '../../../src/node/ports.ts'
import { goneOf, maintenanceLimits, StreamMaintenance } from '../../../src/node/streams/maintenance.ts'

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
  nextStream = 10
  readonly calls: string[] = []
  /** The replies of RETAIN by its arguments, and of GONE by shard. */
  proposals: Record<string, number> = {}
  gone: Record<number, readonly number[]> = {}
  /** The successive replies of COMPACTABLE, by its arguments. */
  steps: Record<string, string[]> = {}
  onCall: (text: string) => void = () => {}
  readonly maintenance = new StreamMaintenance({
    timeMs: () => clusterMs,
    log: silentLogger,
    metadata: () => {
      const streams = new Map(this.streams.map(each => [each.name, each]))
      return { streams, nextStream: this.nextStream } as unknown as ClusterMetadata
    },
    led: () => this.led,
    shardOf: key => Number(toUtf8(key).split('/').at(-1)),
    execute: async call => this.execute(call),
  })

  private execute({ command, args, read, shard }: Call): CallResult {
    const text = [command, ...args.map(toUtf8)].join(' ')
    this.calls.push(`${text}${shard === null ? '' : ` on ${shard}`}${read === 'stale' ? '' : ' !'}`)
    this.onCall(text)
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
    if (command === 'STREAM.COMPACT')
      return { ...at, reply: { kind: 'count', count: Number(toUtf8(args[4]!)) } }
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
      await bench.maintenance.retain()
      counts.push(bench.calls.splice(0).length)
    }
    assert.deepEqual(counts, [partitionsPerRoundMax, 2, partitionsPerRoundMax])
  })

  it('finds the retention point of each locally led partition, and truncates there once', async () => {
    const bench = new Bench()
    bench.led = [1]
    bench.streams = [stream(3, { retentionMs: 1_000, retentionBytes: 64 }), stream(4)]
    bench.proposals = { 'STREAM.RETAIN s3/1 3 1 64 999000': 17 }
    await bench.maintenance.retain()
    assert.deepEqual(bench.calls.splice(0), ['STREAM.RETAIN s3/1 3 1 64 999000', 'STREAM.TRIM s3/1 3 1 17 !'])
    await bench.maintenance.retain()
    assert.deepEqual(bench.calls.splice(0), ['STREAM.RETAIN s3/1 3 1 64 999000'])
    bench.proposals = { 'STREAM.RETAIN s3/1 3 1 64 999000': 18 }
    await bench.maintenance.retain()
    assert.equal(bench.calls.at(-1), 'STREAM.TRIM s3/1 3 1 18 !')
  })

  it('skips streams with unlimited retention', async () => {
    const bench = new Bench()
    bench.streams = [stream(3)]
    await bench.maintenance.retain()
    assert.deepEqual(bench.calls, [])
  })

  it('queries only the limit that is set', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.streams = [stream(3, { retentionBytes: 64 }), stream(4, { retentionMs: 1 })]
    await bench.maintenance.retain()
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
    await bench.maintenance.retain()
    bench.onCall = () => {}
    await bench.maintenance.retain()
    assert.equal(bench.calls.filter(each => each.startsWith('STREAM.TRIM')).length, 2)
  })
})

describe('compaction', () => {
  it('proceeds in alternating steps, as far as the records are old enough', async () => {
    const bench = new Bench()
    bench.streams = [stream(3, { compactAfterMs: 60_000 }), stream(4)]
    bench.steps = {
      'STREAM.COMPACTABLE s3/0 3 0 940000 0': ['0 5 0', '5 7 1'],
      'STREAM.COMPACTABLE s3/1 3 1 940000 0': ['2 2 1'],
    }
    await bench.maintenance.compact()
    const proposed = bench.calls.filter(each => each.startsWith('STREAM.COMPACT '))
    assert.deepEqual(proposed, [
      'STREAM.COMPACT s3/0 3 0 0 5 0 4 kept !',
      'STREAM.COMPACT s3/1 3 1 2 2 0 4 kept !',
      'STREAM.COMPACT s3/0 3 0 5 7 0 4 kept !',
    ])
  })
})

describe('the sweep', () => {
  it('notifies each locally led shard of deleted streams, unless it already knows', async () => {
    const bench = new Bench()
    bench.streams = [stream(3), stream(7), stream(9)]
    bench.nextStream = 10
    bench.gone = { 0: [6, 3] }
    await bench.maintenance.sweep()
    assert.deepEqual(bench.calls.splice(0), [
      'STREAM.GONE on 0',
      'STREAM.DROP 9 3 7 on 0 !',
      'STREAM.GONE on 1',
      'STREAM.DROP 9 3 7 on 1 !',
    ])
    bench.gone = { 0: [9, 3, 7], 1: [9, 3, 7] }
    await bench.maintenance.sweep()
    assert.deepEqual(bench.calls, ['STREAM.GONE on 0', 'STREAM.GONE on 1'])
  })

  it('reports a deleted stream among live ones', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.streams = [stream(7)]
    bench.gone = { 0: [9, 3, 7] }
    await bench.maintenance.sweep()
    assert.equal(bench.calls.at(-1), 'STREAM.DROP 10 7 on 0 !')
  })

  it('skips streams that this node does not know yet, and shards with newer information', async () => {
    const bench = new Bench()
    bench.led = [0]
    bench.nextStream = 5
    bench.streams = [stream(2)]
    bench.gone = { 0: [8] }
    await bench.maintenance.sweep()
    assert.deepEqual(bench.calls, ['STREAM.GONE on 0'])
  })

  it('changes nothing when a stream is created', () => {
    const streams = new Map([stream(2), stream(4)].map(each => [each.name, each]))
    assert.deepEqual(goneOf({ streams, nextStream: 5 }), { next: 4, alive: [2] })
    streams.set('s5', stream(5))
    assert.deepEqual(goneOf({ streams, nextStream: 6 }), { next: 4, alive: [2] })
    assert.deepEqual(goneOf({ streams: new Map(), nextStream: 1 }), { next: 1, alive: [] })
  })
})
