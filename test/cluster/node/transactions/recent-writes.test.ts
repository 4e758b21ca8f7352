import assert from 'node:assert/strict'
import { it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { RecentWrites } from '../../../../src/cluster/node/transactions/recent-writes.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { emptyPiece } from '../../../../src/core/commands/transactions/piece.ts'

it('recent writes stay within their bytes, and regain the space of those that they drop', () => {
  const recent = new RecentWrites(100_000)
  const replica = { group: 1, revision: 0 } as Replica
  const add = (count: number, bytes: number) => {
    const operations = [{ position: 0, command: 'SET', args: [new Uint8Array(bytes)] }]
    for (let i = 0; i < count; i++)
      recent.add(1, { id: '', revision: 1, piece: { ...emptyPiece, operations } })
    return recent.missingFrom(replica).map(piece => piece.operations[0]!.args[0]!.length)
  }
  assert.equal(add(10, 20_000).length, 2)
  recent.age()
  assert.equal(add(10, 20_000).length, 4)
  recent.age()
  recent.age()
  add(1_000, 1_000)
  assert.equal(add(1, 2_000).at(-1), 2_000)
})

it('recent writes know their keys in each shard until they are discarded', () => {
  const recent = new RecentWrites()
  const operations = [{ position: 0, command: 'MSET', args: ['a', 'value', 'b', 'value'].map(fromUtf8) }]
  recent.add(1, { id: '', revision: 1, piece: { ...emptyPiece, operations } })
  recent.age()
  assert.equal(recent.writesAny(1, ['c', 'b'], commands), true)
  assert.equal(recent.writesAny(1, ['c', 'value'], commands), false)
  assert.equal(recent.writesAny(2, ['a'], commands), false)
  recent.age()
  assert.equal(recent.writesAny(1, ['a'], commands), false)
})
