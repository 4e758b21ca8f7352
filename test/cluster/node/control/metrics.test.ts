import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { addHeat } from '../../../../src/base/api/heat.ts'
import { Durations } from '../../../../src/base/lib/durations.ts'
import { MetricsSampler, type MetricsSamplerOptions } from '../../../../src/cluster/node/control/metrics.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import type { ClusterMetadata } from '../../../../src/core/metadata/metadata.ts'

function start() {
  const router = {
    durations: new Durations(),
    failuresByCommand: new Map<string, number>(),
    slotCalls: new Uint32Array(16_384),
  }
  const metadata = {
    settings: { shardCount: 4, replicationFactor: 3, vNodeCount: 8 },
    nodes: ['n2', 'n1'].map(nodeId => ({ nodeId, state: 'member' })),
  } as unknown as ClusterMetadata
  const requested: string[] = []
  const world = { timeMs: 1_000_500 }
  const options: Partial<MetricsSamplerOptions> = {
    clock: { now: () => 0 } as never,
    nodeId: 'n1',
    commands,
    router,
    metadata: () => metadata,
    host: { all: () => [] } as never,
    hash64: text => BigInt(text.length * 7_919 + text.charCodeAt(text.length - 1)) << 40n,
    peers: {
      async request(address: string, method: string, body: string) {
        requested.push(`${address} ${method} ${body}`)
        return '{"second":7,"rows":[],"heat":"","clockAheadMs":0,"stats":{}}'
      },
    } as never,
    addressOf: node => (node === 'n2' ? 'two:1' : null),
    timeMs: () => world.timeMs,
    clockAheadMs: () => 3,
    stats: () => ({ cpu_s: 1 }),
  }
  const metrics = new MetricsSampler(options as MetricsSamplerOptions)
  const call = (name: string, count: number, ms = 0.3) => {
    for (let i = 0; i < count; i++) router.durations.observe(name, ms)
  }
  const second = (seconds = 1) => {
    world.timeMs += seconds * 1_000
    metrics.sample()
  }
  metrics.sample()
  return { metrics, router, call, second, requested, world }
}

describe('a node’s metrics', () => {
  it('include reads, writes, failures and durations per second', async () => {
    const { metrics, router, call, second } = start()
    call('GET', 5)
    call('SET', 2, 7)
    call('GROUP.LIST', 9)
    router.failuresByCommand.set('SET', 1).set('STREAM.TRIM', 4)
    second()
    const { second: last, rows, clockAheadMs, stats } = await metrics.of('n1', 0)
    assert.deepEqual({ last, clockAheadMs, stats }, { last: 1_001, clockAheadMs: 3, stats: { cpu_s: 1 } })
    assert.deepEqual(rows[0]!.slice(0, 3), [5, 2, 1])
    assert.deepEqual([rows[0]![3 + 3], rows[0]![3 + 7]], [5, 2])
  })

  it('spread a late sample over the seconds that it missed, and lose nothing', async () => {
    const { metrics, call, second } = start()
    call('GET', 10)
    second(3)
    const { rows } = await metrics.of('n1', 0)
    assert.deepEqual(
      rows.map(([reads]) => reads),
      [3, 3, 4],
    )
  })

  it('return only the seconds that the caller lacks, at most five minutes', async () => {
    const { metrics, second } = start()
    for (let i = 0; i < 320; i++) second()
    assert.equal((await metrics.of('n1', 0)).rows.length, 300)
    assert.equal((await metrics.of('n1', 1_318)).rows.length, 2)
    assert.equal((await metrics.of('n1', 1_320)).rows.length, 0)
  })

  it('reset when the time jumps', async () => {
    const { metrics, second, world } = start()
    second()
    world.timeMs -= 60_000
    metrics.sample()
    assert.deepEqual((await metrics.of('n1', 0)).rows, [])
  })

  it('include the decaying load of each slot', async () => {
    const { metrics, router, second } = start()
    for (let i = 0; i < 20; i++) {
      router.slotCalls[42] = 100
      second()
    }
    const heatOf = async () => {
      const rates = new Float32Array(16_384)
      addHeat((await metrics.of('n1', 0)).heat, rates)
      return rates[42]!
    }
    const busy = await heatOf()
    assert.ok(busy > 85 && busy < 115, String(busy))
    for (let i = 0; i < 40; i++) second()
    assert.equal((await metrics.of('n1', 0)).heat, '')
  })

  it('are fetched from that node if it is remote', async () => {
    const { metrics, requested } = start()
    assert.equal((await metrics.of('n2', 5)).second, 7)
    assert.deepEqual(requested, ['two:1 figures {"after":5}'])
    await assert.rejects(metrics.of('n3', 0), { code: 'UNREACHABLE' })
  })

  it('include the ring, with the tokens of all members in order', () => {
    const { tokens, points, replicationFactor } = start().metrics.ring()!
    assert.deepEqual([tokens.length, points.length, replicationFactor], [16, 4, 3])
    assert.deepEqual(
      tokens.map(([at]) => at),
      tokens.map(([at]) => at).sort((a, b) => a - b),
    )
    assert.deepEqual([...new Set(tokens.map(([, node]) => node))].sort(), ['n1', 'n2'])
  })
})
