import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RemoteError, RoundhouseError } from '../../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { Call, CallResult, Session } from '../../../../src/cluster/node/ports.ts'
import type { Batch, ReadOptions } from '../../../../src/cluster/node/streams/ports.ts'
import { Streams, type StreamsOptions } from '../../../../src/cluster/node/streams/streams.ts'
import type { ClusterMetadata, StreamRecord } from '../../../../src/core/metadata/metadata.ts'
import { targetOf } from '../../../support/call-target.ts'
import { idleSlowLog } from '../idle-slow-log.ts'
import { hash64 } from '../meta-shard.ts'

const stream = (name: string, id: number, partitions = 1): StreamRecord => ({
  name,
  id,
  partitions,
  retentionMs: null,
  retentionBytes: null,
  createdMs: 0,
  nonce: 0,
})
const count = (value: number): CallResult => ({
  reply: { kind: 'count', count: value },
  revision: 1,
  lagMs: 0,
})
const texts = (...values: number[]): CallResult => ({
  reply: { kind: 'list', items: values.map(value => ({ value: fromUtf8(String(value)) })) },
  revision: 1,
  lagMs: 0,
})
const code = (expected: string) => (error: RoundhouseError) => error.code === expected
const reading: ReadOptions = { bytesMax: 100, isLinearizable: false, timeoutMs: 1_000 }

/** The streams service of a node. The test responds to its calls to shards and to the meta shard. */
class Bench {
  streams: StreamRecord[] = []
  nextStream = 1
  readonly calls: string[] = []
  onCall: (call: Call, text: string) => CallResult | Promise<CallResult> = () => count(0)
  onMeta: (command: string, request: unknown) => Promise<unknown> = async () =>
    assert.fail('not in this test')
  readonly node: Streams

  constructor() {
    const execute = async (call: Call) => {
      const text = [call.command, ...call.args.slice(0, 4).map(toUtf8)].join(' ')
      this.calls.push(text)
      return this.onCall(call, text)
    }
    this.node = new Streams({
      nodeId: 'n1',
      contact: { check: () => null, isBypassed: () => false, isAvoided: () => false },
      hold: { isOn: false },
      host: { all: () => [], background: { run: (step: () => unknown) => step() } },
      peers: { request: async () => assert.fail('not in this test') },
      clock: {
        now: () => 0,
        wall: () => 0,
        after: (_: number, run: () => void) => {
          queueMicrotask(run)
          return () => {}
        },
      },
      log: silentLogger,
      random: new Prng(1),
      hash64,
      router: targetOf(execute),
      slowLog: idleSlowLog(),
      metadata: () => this.metadata,
      meta: <Response>(command: string, request: unknown) =>
        this.onMeta(command, request) as Promise<Response>,
      decide: async (_: unknown, plan: () => { command: string; request: unknown }) => {
        const { command, request } = plan()
        return { response: await this.onMeta(command, request), isRepeated: false }
      },
      candidates: () => [],
      leaderOf: () => 'n2',
      addressOf: (node: string) => `${node}:1`,
      timeoutMsMax: 1_000,
    } as unknown as StreamsOptions)
  }

  get metadata(): ClusterMetadata {
    return {
      settings: { shardCount: 8 },
      streams: new Map(this.streams.map(each => [each.name, each])),
      nextStream: this.nextStream,
      nodes: [],
      shards: new Map(),
    } as unknown as ClusterMetadata
  }

  /** Sets the streams in the cluster metadata. */
  know(...streams: readonly StreamRecord[]): this {
    this.streams = [...streams]
    this.nextStream = Math.max(this.nextStream, ...streams.map(each => each.id + 1))
    this.node.registered(this.metadata)
    return this
  }

  produce(changed: Partial<Batch> = {}, key: string | null = null) {
    const record = { value: fromUtf8('v'), key: key === null ? null : fromUtf8(key), headers: [], type: 0 }
    const batch = { stream: 's', partition: null, records: [record], session: null, timeoutMs: 1_000 }
    return this.node.produce({ ...batch, ...changed })
  }
}

const session = (sequence: number): Session => ({ id: new Uint8Array(16).fill(3), sequence, ackedBelow: 0 })

describe('producing', () => {
  it('selects the partition by key and names the stream by ID', async () => {
    const bench = new Bench().know(stream('s', 7, 4))
    bench.onCall = () => count(41)
    assert.deepEqual(await bench.produce({ partition: 3 }), { partition: 3, offset: 41, count: 1 })
    assert.match(bench.calls[0]!, /^STREAM\.BATCH s\/3 7 3 /)
  })

  it('asks the meta shard about a partition that it does not know, and keeps the order of its batches', async () => {
    const bench = new Bench().know(stream('s', 7, 4))
    const lookup = deferred<StreamRecord>()
    bench.onMeta = () => lookup.promise
    const first = bench.produce({ partition: 4 }, 'first')
    await bench.produce({ partition: 3 })
    const grown = { ...stream('s', 7, 5), revision: 1 }
    bench.know(grown)
    const second = bench.produce({ partition: 4, session: session(1) }, 'second')
    await setImmediate()
    assert.equal(bench.calls.length, 1)
    lookup.resolve(grown)
    await Promise.all([first, second])
    await assert.rejects(bench.produce({ partition: 5 }), code('NO_SUCH_PARTITION'))
  })

  it('uses round robin by default, and sends a retry with a session to the same partition', async () => {
    const bench = new Bench().know(stream('s', 7, 4))
    const inTurn = await Promise.all([0, 1, 2, 3].map(() => bench.produce()))
    assert.deepEqual(inTurn.map(each => each.partition).sort(), [0, 1, 2, 3])
    const positions = new Set<number>()
    for (let sequence = 1; sequence <= 40; sequence++) {
      const { partition } = await bench.produce({ session: session(sequence) })
      assert.equal((await bench.produce({ session: session(sequence) })).partition, partition)
      positions.add(partition)
    }
    assert.equal(positions.size, 4)
    assert.equal(
      (await bench.produce({}, 'u42')).partition,
      (await bench.produce({ session: session(1) }, 'u42')).partition,
    )
  })

  it('creates `default` once for all early callers, and preserves their order', async () => {
    const bench = new Bench()
    const created = deferred<unknown>()
    const requests: unknown[] = []
    bench.onMeta = (command, request) => {
      requests.push(command, (request as { ifMissing: boolean }).ifMissing)
      return created.promise
    }
    const seen: string[] = []
    bench.onCall = call => {
      const first = seen.length
      for (const record of call.args.slice(3)) seen.push(toUtf8(record).at(-1)!)
      return count(first)
    }
    const record = (value: string) => [{ value: fromUtf8(value), key: null, headers: [], type: 0 }]
    const first = ['a', 'b'].map(value => bench.produce({ stream: '', records: record(value) }))
    bench.know(stream('default', 1))
    const behind = bench.produce({ stream: '', records: record('c') })
    created.resolve(stream('default', 1))
    const produced = await Promise.all([...first, behind])
    assert.deepEqual(
      produced.map(({ offset }) => offset),
      [0, 1, 2],
    )
    assert.deepEqual(
      [seen, requests],
      [
        ['a', 'b', 'c'],
        ['META.STREAM.PLACE', true],
      ],
    )
  })

  it('looks up an unknown name in the meta shard, and does not treat silence as not found', async () => {
    const bench = new Bench()
    bench.onMeta = async (command, request) => {
      assert.equal(command, 'META.STREAM.FIND')
      const { name } = request as { name: string }
      if (name === 's') return stream('s', 1)
      throw name === 'nobody'
        ? new RoundhouseError('NO_SUCH_STREAM', { stream: name })
        : new RoundhouseError('NO_META_LEADER', { waitedMs: 0 })
    }
    assert.equal((await bench.produce()).partition, 0)
    await assert.rejects(bench.produce({ stream: 'nobody' }), code('NO_SUCH_STREAM'))
    await assert.rejects(bench.produce({ stream: 'somebody' }), code('NO_META_LEADER'))
    await assert.rejects(bench.produce({ stream: 'a\nb' }), code('INVALID_ARGUMENT'))
  })

  it('rejects an oversized request before sending anything', async () => {
    const bench = new Bench().know(stream('s', 1))
    const record = { value: new Uint8Array(0), key: null, headers: [], type: 0 }
    const many = (n: number, value = record.value) => Array.from({ length: n }, () => ({ ...record, value }))
    for (const [records, expected] of [
      [[], 'INVALID_ARGUMENT'],
      [many(10_001), 'INVALID_ARGUMENT'],
      [many(1, new Uint8Array(2 ** 23)), 'TOO_LARGE'],
      [many(9, new Uint8Array(1024 * 1024 - 64)), 'TOO_LARGE'],
      [[{ ...record, key: new Uint8Array(2 ** 23) }], 'TOO_LARGE'],
      [
        [{ ...record, headers: Array.from({ length: 10_001 }, () => ({ name: 'h', value: record.value })) }],
        'INVALID_ARGUMENT',
      ],
      [
        Array(65).fill({ ...record, headers: Array(10_000).fill({ name: 'h', value: record.value }) }),
        'INVALID_ARGUMENT',
      ],
      [[{ ...record, headers: [{ name: 'h'.repeat(2 ** 23), value: record.value }] }], 'TOO_LARGE'],
      [[{ ...record, crc: 1 }], 'INVALID_ARGUMENT'],
    ] as const)
      await assert.rejects(bench.produce({ records }), code(expected))
    assert.deepEqual(bench.calls, [])
  })
})

describe('reading', () => {
  it('queries the leader for an offset that the local replica does not have', async () => {
    const bench = new Bench().know(stream('s', 7))
    const reads: string[] = []
    bench.onCall = call => {
      reads.push(call.read)
      if (call.read === 'stale')
        throw new RoundhouseError('OFFSET_OUT_OF_RANGE', { what: 'partition 0', offset: 9, start: 0, end: 5 })
      return {
        reply: { kind: 'list', items: [{ value: fromUtf8('kept') }], cursor: fromUtf8('2 10') },
        revision: 1,
        lagMs: 3,
      }
    }
    const found = await bench.node.read(await bench.node.find('s', 0), 9, reading)
    assert.deepEqual(
      [found.stored.views().map(toUtf8), found.start, found.end, found.lagMs],
      [['kept'], 2, 10, 3],
    )
    assert.deepEqual(reads, ['stale', 'linearizable'])
  })

  it('lets the leader confirm that there are no new records if the nearest replica lags for long', async () => {
    const bench = new Bench().know(stream('s', 7))
    const readsAt = async (lagMs: number) => {
      const reads: string[] = []
      bench.onCall = call => {
        reads.push(call.read)
        return { reply: { kind: 'list', items: [], cursor: fromUtf8('2 9') }, revision: 1, lagMs }
      }
      await bench.node.read(await bench.node.find('s', 0), 9, reading)
      return reads
    }
    assert.deepEqual([await readsAt(5_000), await readsAt(5_001)], [['stale'], ['stale', 'linearizable']])
  })

  it('reports the range even if the leader is remote and its errors carry no details', async () => {
    const bench = new Bench().know(stream('s', 7))
    bench.onCall = (_, text) => {
      if (text.startsWith('STREAM.INFO')) return texts(2, 5, 1_000, 64)
      throw new RemoteError('OFFSET_OUT_OF_RANGE', 'somewhere else')
    }
    await assert.rejects(bench.node.read(await bench.node.find('s', 0), 9, reading), {
      code: 'OFFSET_OUT_OF_RANGE',
      facts: { what: 's/0', offset: 9, start: 2, end: 5 },
    })
  })

  it('does not blame the offset if the shard has dropped a stream that this node still knows', async () => {
    const bench = new Bench().know(stream('s', 7))
    bench.onCall = (_, text) => {
      if (text.startsWith('STREAM.INFO')) return texts(0, 0, 0, 0)
      throw new RemoteError('OFFSET_OUT_OF_RANGE', 'somewhere else')
    }
    const location = await bench.node.find('s', 0)
    bench.onMeta = async () => stream('s', 7)
    await assert.rejects(bench.node.read(location, 9, reading), code('OFFSET_OUT_OF_RANGE'))
    bench.onMeta = () => Promise.reject(new RemoteError('NO_SUCH_STREAM', 'deleted'))
    await assert.rejects(bench.node.read(location, 9, reading), code('NO_SUCH_STREAM'))
    bench.onMeta = async () => stream('s', 8)
    await assert.rejects(bench.node.read(location, 9, reading), code('NO_SUCH_STREAM'))
  })

  it('finds a stream by ID: never a recreated one, but a new one that this node does not know yet', async () => {
    const bench = new Bench().know(stream('s', 7))
    assert.equal((await bench.node.find('s', 0, 7)).id, 7)
    await assert.rejects(bench.node.find('s', 0, 6), code('STREAM_REMADE'))
    const requested: unknown[] = []
    bench.onMeta = async (...query) => {
      requested.push(query)
      return stream('s', 9)
    }
    const found = await Promise.all([bench.node.find('s', 0, 9), bench.node.find('s', 0, 9)])
    assert.deepEqual(
      found.map(({ id }) => id),
      [9, 9],
    )
    assert.deepEqual(requested, [['META.STREAM.FIND', { name: 's' }]])
    await assert.rejects(bench.node.find('s', 0, 7), code('STREAM_REMADE'))
  })

  it('fails for a position in a deleted stream, even if another stream has its name now', async () => {
    const bench = new Bench().know(stream('s', 7))
    const location = await bench.node.find('s', 0)
    bench.know(stream('s', 8))
    await assert.rejects(bench.node.read(location, 0, reading), code('NO_SUCH_STREAM'))
    assert.equal((await bench.node.find('s', 0)).id, 8)
  })
})
