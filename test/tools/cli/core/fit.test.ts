import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { stripVTControlCharacters } from 'node:util'
import { topSorts, topViews } from '../../../../src/base/api/top.ts'
import type { TopResponse } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import type { PartitionInfo, StreamInfo } from '../../../../src/client/streams/streams.ts'
import { statusText } from '../../../../src/tools/cli/cluster/status-view.ts'
import { topText } from '../../../../src/tools/cli/cluster/top-view.ts'
import { colorsFor } from '../../../../src/tools/cli/core/colors.ts'
import { columnsOf } from '../../../../src/tools/cli/core/fit.ts'
import { descriptionText } from '../../../../src/tools/cli/streams/streams.ts'
import { statusOf } from '../fake-cluster.ts'

const colors = colorsFor({ isTerminal: true }, {})
const pipe = columnsOf({ isTerminal: false, columns: 80 })

function assertFits(text: string): void {
  const lines = stripVTControlCharacters(text).split('\n')
  assert.ok(lines.length < 24 && lines.every(line => line.length <= 80), text)
}

describe('a terminal of 80 by 24', () => {
  it('has space for the status of five nodes', () => {
    const plain = statusOf({ node1: '', node2: '', node3: '', node4: '', node5: '' })
    const nodes = plain.nodes.map(node => ({
      ...node,
      address: `${node.nodeId}.peers.roundhouse.internal:8080`,
      clientAddress: '192.168.100.200:8080',
      zone: 'eu-central-1a',
      dataBytes: 123n << 30n,
      freeBytes: 456n << 30n,
      loadPercent: 12.5,
    }))
    const status = { ...plain, clusterId: 'f'.repeat(32), featureLevel: 11, replicationFactor: 3, nodes }
    const text = statusText(colors, status, false, 80)
    assertFits(text)
    assert.match(text, /node5 .* 123\S* GiB +456\S* GiB +12\.5%/)
    assert.match(statusText(colors, status, false, pipe), /node5\.peers.* eu-central-1a/)
  })

  it('has space for a stream of many partitions, and shows those that have failed', () => {
    const retention = { retentionMs: 7 * 86_400_000, retentionBytes: 2 ** 30, compactAfterMs: 60_000 }
    const stream = {
      name: 'a'.repeat(60),
      id: 1,
      partitions: 64,
      partitioner: 'murmur2',
      createdMs: 0,
      ...retention,
    }
    const parts = Array.from({ length: 64 }, (_, partition) => ({
      partition,
      start: 123_456_789,
      end: 1_234_567_890,
      records: 1_111_111_101,
      bytes: partition === 50 ? null : 2 ** 30,
      error: partition === 50 ? 'NO_LEADER' : null,
      lastMs: 1_700_000_000_000,
      shard: partition,
      leader: 'node1',
      replicas: ['node1', 'node2', 'node3'],
    }))
    const describeAt = (columns: number) =>
      descriptionText(colors, stream as StreamInfo, parts as unknown as PartitionInfo[], columns)
    assertFits(describeAt(80))
    assert.match(describeAt(80), /^50 .*NO_LEADER.*\n--all lists 48 more partitions$/m)
    assert.match(describeAt(pipe), /^63 .* node1 node2 node3$/m)
  })

  const screen = { columns: 80, lines: 24 }
  const topOf = (
    by: string,
    sort: string,
    name: string,
    node: string,
    rate: number,
    count = 20,
  ): TopResponse => {
    const rates = {
      readsPerSecond: rate,
      writesPerSecond: rate,
      bytesPerSecond: 100 * rate,
      timeUsPerSecond: 20 * rate,
    }
    const rows = Array.from({ length: count }, (_, i) => ({
      kind: by,
      name: Buffer.from(`${name}:${i}`),
      database: 0,
      user: by === 'client' ? name : '',
      rates,
      share: 1,
      shard: 1_023,
      leader: node,
      calledNodes: [0.75, 0.25].map(share => ({ nodeId: node, share })),
    }))
    return { by, sort, durationMs: 3_000, total: rates, rows, missingNodes: [] }
  }

  it('has space for every view of top, whatever its names, rates and missing nodes', () => {
    const node = `roundhouse-${'n'.repeat(50)}-12`
    const nodes = Array.from({ length: 30 }, () => node)
    const ranking = { calls: /READS\/S/, bytes: /BYTES\/S/, time: /TIME\/S/ }
    for (const by of topViews)
      for (const sort of topSorts) {
        const top = topOf(by, sort, 'k'.repeat(1_000), node, 12_345_678, 100)
        const text = topText(colors, { ...top, missingNodes: nodes }, 1_023, screen)
        assertFits(text)
        assert.match(text, ranking[sort])
        assert.match(text, /shows 8\d more rows\ncalls are missing/)
      }
  })

  it('has space for the default rows of top, with both ends of each key and the node that was called', () => {
    const top = topOf('key', 'calls', `session:${'k'.repeat(200)}`, 'node1', 1_000)
    const text = topText(colors, top, undefined, screen)
    assertFits(text)
    assert.match(text, /node1:75% +1023 +node1 +"session:k*…k+:19"$/)
    assert.match(topText(colors, top, undefined, { columns: pipe, lines: pipe }), /KiB +20 ms .*k{200}:19"$/)
  })

  it('has space for keys whose characters take two columns', () => {
    for (const character of ['鍵', '🔑']) {
      const text = topText(colors, topOf('key', 'calls', character.repeat(50), 'node1', 1), undefined, screen)
      assertFits(text.replaceAll(character, 'xx'))
    }
  })
})
