import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { status } from '@grpc/grpc-js'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { ConsumeResponse, type Record } from '../../../src/base/gen/log/v1/log.ts'
import { runBench } from '../../../src/tools/bench/bench.ts'
import { readArrived } from '../../../src/tools/bench/consume-decoder.ts'
import { runVerify } from '../../../src/tools/bench/verify/verify.ts'
import { benchSubcommand } from '../../../src/tools/cli/bench/bench.ts'
import { planOf } from '../../../src/tools/cli/bench/plan.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { streamSubcommands } from '../../../src/tools/cli/streams/streams.ts'
import { Cluster } from '../../support/cluster-harness.ts'
import { fakeShell, rejection } from '../cli/fake-cluster.ts'
import { type FakeBehavior, type FakeStreams, shardCount, withStreams } from './fake-streams.ts'

const subcommand = benchSubcommand(
  async () => runBench,
  async () => runVerify,
)
const leaderOf = (key: string) => shardOfSlot(slotOf(Buffer.from(key)), shardCount) % 2

/** Runs the bench against two fake nodes until `enough` holds, however long that takes on a busy machine. */
async function bench(
  args: readonly string[],
  enough: (streams: FakeStreams) => boolean,
  behavior: FakeBehavior = {},
): Promise<FakeStreams & { readonly code: number; readonly out: string }> {
  const shell = fakeShell()
  let found: (FakeStreams & { code: number; out: string }) | null = null
  await withStreams(behavior, async streams => {
    const poller = setInterval(() => {
      if (enough(streams)) shell.controller.abort()
    }, 2)
    try {
      const given = ['-d', '20s', '--warm-up', '0', '--keys', '300', '-n', streams.addresses[0]!]
      const code = await runCli(['bench', ...args, ...given], shell, [subcommand])
      assert.equal(shell.stderr.text(), code === 130 ? 'interrupted\n' : '')
      found = { ...streams, code, out: shell.stdout.text() }
    } finally {
      clearInterval(poller)
    }
  })
  return found!
}

const requests = (count: number) => (streams: FakeStreams) => streams.produced.flat().length >= count

describe('produce', () => {
  for (const calls of ['unary', 'pipelined']) {
    it(`sends batches round-robin to the partition leaders, ${calls}`, async () => {
      const args = ['produce', '--calls', calls, '--batch', '7', '--partitions', '8', '-c', '4', '-o', 'json']
      const { code, out, created, deleted, produced } = await bench(args, requests(200))
      assert.equal(code, 130)
      assert.equal(created.length, 1)
      const { name, partitions } = created[0]!
      assert.match(name, /^bench-[0-9a-f]{8}$/)
      assert.deepEqual([partitions, deleted], [8, [name]])
      produced.forEach((all, index) => {
        assert.ok(all.length > 0)
        for (const { stream, partition, records, session } of all) {
          assert.deepEqual(
            [leaderOf(`${stream}/${partition}`), records.length, session.length],
            [index, 7, 0],
          )
          assert.ok(records.every(({ value, type }) => value.length === 128 && type === 0))
        }
      })
      const of = (partition: number) => produced.flat().filter(each => each.partition === partition).length
      assert.ok(Array.from({ length: 8 }, (_, each) => of(each)).every(each => Math.abs(each - of(0)) <= 1))
      const { cases, plan } = JSON.parse(out)
      assert.deepEqual([plan.records_per_request, plan.partitions], [7, 8])
      const [found] = cases
      assert.deepEqual(
        [found.workload, found.calls, found.in_flight, found.rate],
        ['produce', calls, 4, null],
      )
      assert.ok(found.operations >= 150)
      assert.equal(found.records, 7 * found.operations)
      const expected = (found.records_per_second * 128) / 1e6
      assert.ok(Math.abs(found.megabytes_per_second - expected) < 1e-6)
      assert.deepEqual(found.failures, [])
    })
  }

  it('uses sessions and keeps the stream on request', async () => {
    const { deleted, produced } = await bench(['produce', '--sessions', '--keep', '-c', '4'], requests(50))
    assert.deepEqual(deleted, [])
    assert.equal(new Set(produced.flat().map(({ session }) => session.toString('hex'))).size, 4)
    assert.ok(produced.flat().every(({ sequence, ackedBelow }) => sequence > 0n && ackedBelow === sequence))
  })

  it('counts errors as failures, including those that end a pipelined call', async () => {
    const onProduce = () => rejection(status.RESOURCE_EXHAUSTED, 'OVERLOADED', 'OVERLOADED slow down')
    for (const calls of ['unary', 'pipelined']) {
      const { code, out, deleted } = await bench(['produce', '--calls', calls, '-c', '4'], requests(8), {
        onProduce,
      })
      assert.equal(code, 1)
      assert.match(out, /failed \d+ × RESOURCE_EXHAUSTED: OVERLOADED slow down \(produce, 4 in flight\)/)
      assert.equal(deleted.length, 1)
    }
  })

  it('prints records per second in its human-readable output', async () => {
    const { out } = await bench(['produce', 'end-to-end', '--batch', '2'], requests(100))
    assert.match(
      out,
      /^records of 128 B, 2 per request, 1 partition, end-to-end 500 requests\/s, open loop; 1 client/,
    )
    assert.match(out, /IN FLIGHT +OPS\/S +RECORDS\/S +MB\/S +P50 MS .*\nproduce +unary +64 +[\d,]+ +[\d,]+ /)
  })
})

describe('consume', () => {
  const passes = (count: number) => (streams: FakeStreams) => streams.consumed.flat().length >= count

  it('fills a stream, then repeatedly reads each partition from the start with its own consumer', async () => {
    const args = ['consume', '--partitions', '3', '--calls', 'unary,pipelined', '-o', 'json']
    const { code, out, records, consumed, produced } = await bench(args, passes(30), { responseRecords: 40 })
    assert.equal(code, 130)
    const lengths = [...records.values()].map(each => each.length)
    assert.deepEqual([lengths.length, lengths.reduce((a, b) => a + b, 0)], [3, 300])
    assert.ok(produced.flat().every(({ records: { length } }) => length === 100))
    consumed.forEach((all, index) => {
      for (const { stream, partition, offset, batches, idleMs } of all)
        assert.deepEqual([leaderOf(`${stream}/${partition}`), offset, batches, idleMs], [index, 0n, true, 0])
    })
    assert.equal(new Set(consumed.flat().map(each => each.partition)).size, 3)
    const { cases } = JSON.parse(out)
    assert.equal(cases.length, 1)
    const [{ calls, in_flight: followers, failures, operations, records: read }] = cases
    assert.deepEqual([calls, followers, failures], ['stream', 3, []])
    // Each pass reads 100 records: 40, 40 and 20.
    assert.ok(
      operations > 30 && read > 20 * operations && read <= 40 * operations,
      `${read} of ${operations}`,
    )
  })

  it('counts a skipped offset and an empty partition as failures', async () => {
    const deliver: FakeBehavior['deliver'] = (some, send) =>
      send(some.filter(({ offset }) => offset !== 120n))
    const gap = await bench(['consume'], passes(10), { deliver, responseRecords: 40 })
    assert.match(gap.out, /failed \d+ × .*expected offset 120 but received 121/)
    const empty = await bench(['consume'], passes(10), { deliver: () => {} })
    assert.equal(empty.code, 1)
    assert.match(empty.out, /failed \d+ × the partition has no records/)
  })

  it('reads at the requested rate, even across the end of a partition', async () => {
    const args = ['consume', '-c', '1', '--rate', '100', '--partitions', '3', '-o', 'json']
    const { out } = await bench(args, passes(12), { responseRecords: 50 })
    const [{ operations, records, duration_s: seconds, failures }] = JSON.parse(out).cases
    assert.ok(operations >= 20 && operations <= seconds * 100 + 1, `${operations} in ${seconds} s`)
    assert.deepEqual([records, failures], [50 * operations, []])
  })
})

describe('end-to-end', () => {
  it('measures the time until the last record reaches a consumer, at 1,000 records per second', async () => {
    const delayMs = 60
    const deliver: FakeBehavior['deliver'] = (some, send) => void setTimeout(send, delayMs, some)
    const args = [
      'end-to-end',
      '--partitions',
      '3',
      '--batch',
      '10',
      '--calls',
      'unary,pipelined',
      '-o',
      'json',
    ]
    const { code, out, produced, consumed } = await bench(args, requests(150), {
      deliver,
      responseRecords: 4,
    })
    assert.equal(code, 130)
    const [found] = JSON.parse(out).cases
    assert.deepEqual([found.calls, found.rate, found.failures], ['unary', 100, []])
    assert.ok(found.operations > 50, `${found.operations}`)
    assert.equal(found.records, 10 * found.operations)
    assert.ok(found.latency_ms.p50 >= delayMs - 2 && found.latency_ms.p99 <= found.latency_ms.max)
    assert.deepEqual(
      produced.flat().map(({ records }) => records.filter(({ type }) => type !== 0).length),
      produced.flat().map(() => 1),
    )
    assert.equal(consumed.flat().length, 3)
  })

  it('does not wait for the response to the producer', async () => {
    const { out } = await bench(['end-to-end', '-o', 'json'], requests(300), { onProduce: () => 'no answer' })
    const [{ operations, failures }] = JSON.parse(out).cases
    assert.ok(operations >= 150, `${operations}`)
    assert.deepEqual(failures, [])
  })

  it('resumes after a consumer fails, and counts the records in flight as failed', async () => {
    let isBroken = false
    const deliver: FakeBehavior['deliver'] = (some, send) => {
      const isLate = some.some(({ offset }) => offset === 20n) && !isBroken
      isBroken ||= isLate
      send(isLate ? some.slice(0, -1).concat(outOfOrder) : some)
    }
    const { out, consumed } = await bench(['end-to-end', '-o', 'json'], requests(400), {
      deliver,
      responseRecords: 1,
    })
    const [{ operations, failures }] = JSON.parse(out).cases
    assert.equal(failures.length, 1)
    assert.match(failures[0].what, /^follower: expected offset 20 but received 777$/)
    assert.ok(operations > 100, `${operations}`)
    assert.deepEqual(
      consumed.flat().map(({ offset }) => offset),
      [0n, 20n],
    )
  })

  it('counts rejected requests', async () => {
    const onProduce = () => rejection(status.UNAVAILABLE, 'NO_LEADER', 'NO_LEADER nobody')
    const { code, out } = await bench(['end-to-end'], requests(20), { onProduce })
    assert.equal(code, 1)
    assert.match(out, /failed \d+ × UNAVAILABLE: NO_LEADER nobody \(end-to-end, 64 in flight\)/)
  })
})

const outOfOrder: Record = {
  value: Buffer.from('x'),
  offset: 777n,
  term: 1n,
  type: 0,
  headers: [],
  timestampMs: 1n,
}

describe('a response parsed by a consumer', () => {
  const response = (offsets: readonly number[]) =>
    ConsumeResponse.encode(
      ConsumeResponse.fromPartial({
        records: offsets.map((offset, index) => ({
          value: Buffer.alloc(offset % 300, 1),
          offset: BigInt(offset),
          term: 70_000n,
          type: index % 2 === 0 ? 0 : offset,
          key: Buffer.from('key'),
          headers: [{ name: 'a', value: Buffer.from('b') }],
          timestampMs: 1_790_000_000_000n,
          crc: 7,
        })),
        startOffset: 1n,
        endOffset: 2n ** 40n,
        lagMs: 3,
      }),
    ).finish()

  it('has its records, offsets, types and total value length', () => {
    assert.deepEqual(readArrived(response([128, 129, 130])), {
      records: 3,
      valueBytes: 128 + 129 + 130,
      from: 128,
      to: 131,
      types: [129],
    })
    assert.deepEqual(readArrived(response([])), { records: 0, valueBytes: 0, from: 0, to: 0, types: [] })
  })

  it('is rejected if an offset is skipped or bytes are missing', () => {
    assert.throws(() => readArrived(response([5, 7])), /expected offset 6 but received 7/)
    const whole = response([299, 300])
    for (let bytes = 1; bytes < 300; bytes++) assert.throws(() => readArrived(whole.subarray(0, bytes)))
  })
})

describe("the bench's plan for streams", () => {
  const plan = (options: { [name: string]: unknown }, ...positionals: string[]) =>
    planOf({ positionals, options, problems: [] })

  it('defaults to one record per request, one partition, a fixed end-to-end rate and one consumer per partition', () => {
    const { records, batch, partitions, rate, endToEndRate, followers } = plan({}, 'produce')
    assert.deepEqual(
      [records, batch, partitions, rate, endToEndRate, followers],
      [1, 10, 1, null, 1_000, [1]],
    )
    assert.deepEqual(plan({ partitions: '8' }, 'consume').followers, [8])
    assert.deepEqual(plan({ partitions: '8', 'in-flight': '2,4' }, 'consume').followers, [2, 4])
  })

  it('uses the same batch size for keys and records', () => {
    const { records, batch, endToEndRate } = plan({ batch: '100' }, 'mset', 'end-to-end')
    assert.deepEqual([records, batch, endToEndRate], [100, 100, 10])
    assert.equal(plan({ batch: '100', rate: '5' }, 'end-to-end').endToEndRate, 5)
  })

  it('rejects batches that are too large for a node', () => {
    assert.throws(
      () => plan({ batch: '100', 'value-bytes': '1MiB' }, 'produce'),
      /--batch, --value-bytes: 100 × 1/,
    )
    assert.throws(() => plan({ batch: '5000' }, 'mset', 'produce'), /--batch: .* from 1 to 1000/)
    assert.throws(() => plan({ partitions: '0' }, 'produce'), /--partitions/)
    assert.equal(plan({ batch: '5000' }, 'produce').records, 5_000)
  })
})

interface PrintedCase {
  readonly workload: string
  readonly calls: string
  readonly operations: number
  readonly records: number
  readonly latency_ms: { readonly p50: number }
  readonly failures: readonly unknown[]
}

describe('a real node', () => {
  it('is measured with stream workloads, and the stream is deleted afterward', async () => {
    await Cluster.with({ nodes: 1 }, async cluster => {
      const subcommands = [subcommand, ...streamSubcommands]
      const measure = async (window: string) => {
        const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.node(1).address })
        const args = `bench produce consume end-to-end --calls unary,pipelined -d ${window} --warm-up 50ms`
        const small = '--keys 2000 --partitions 2 --batch 5 -o json'
        const status = await runCli(`${args} ${small}`.split(' '), shell, subcommands)
        const { cases } = JSON.parse(shell.stdout.text()) as { cases: PrintedCase[] }
        assert.deepEqual(
          cases.map(each => `${each.workload} ${each.calls}`),
          [
            ...['produce unary', 'produce pipelined', 'consume stream'],
            ...['end-to-end unary', 'end-to-end pipelined'],
          ],
        )
        for (const each of cases) {
          assert.deepEqual(each.failures, [])
          assert.ok(each.records >= each.operations)
        }
        return status === 0 && cases.every(each => each.operations > 0 && each.latency_ms.p50 > 0)
      }
      // On a busy machine, a short window can pass without a response.
      assert.ok((await measure('200ms')) || (await measure('1s')) || (await measure('5s')))
      const list = fakeShell({ ROUNDHOUSE_NODE: cluster.node(1).address })
      assert.equal(await runCli(['stream', 'list', '-o', 'json'], list, subcommands), 0)
      assert.deepEqual(JSON.parse(list.stdout.text()), [])
    })
  })
})
