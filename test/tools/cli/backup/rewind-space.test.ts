import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { RewindDisk } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import { RewindSpace } from '../../../../src/tools/cli/backup/rewind-space.ts'

const space = new RewindSpace()
const { onPartition } = space.measure(4, 4)
// Shard 0 gains 54 bytes and logs 50. Shard 1 gains 1,000 and logs 400.
onPartition(0, 0, { generation: '', to: 0, records: 0, bytes: 50 })
onPartition(1, 100, { generation: '', to: 1, records: 1, bytes: 400 })

function check(disk: Partial<RewindDisk>): void {
  space.check([{ nodeId: 'n2', shards: [0, 1, 2], journalBytes: 200n, isNearlyFull: false, ...disk }])
}

describe('the space for a rewind', () => {
  it("is what it adds to the node's own shards, and its entries up to the journal's budget", () => {
    for (const [shards, neededBytes] of [
      [[0, 2], 104n],
      [[0, 1], 1_254n],
    ] as const) {
      check({ shards: [...shards], spareBytes: neededBytes })
      assert.throws(() => check({ shards: [...shards], spareBytes: neededBytes - 1n }), {
        code: 'NO_SPACE',
        message: /nothing was changed.*node n2 has .* to spare, and needs about/,
      })
    }
  })

  it('is little more than the size of large values', () => {
    const large = new RewindSpace()
    large.measure(1, 1).onPartition(0, 0, { generation: '', to: 10, records: 10, bytes: 10_000_000 })
    assert.ok(large.addedBytes > 10_000_000 && large.addedBytes < 11_000_000, String(large.addedBytes))
  })

  it('is missing on a nearly full disk, unless the node has no replica', () => {
    assert.throws(() => check({ shards: [2], spareBytes: 10_000n, isNearlyFull: true }), /n2 is nearly full/)
    check({ shards: [], isNearlyFull: true })
  })
})
