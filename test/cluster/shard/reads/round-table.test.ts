import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundTable } from '../../../../src/cluster/shard/reads/round-table.ts'

describe('a table of rounds', () => {
  it('finds a round only by its own number, also after its slot was reused', () => {
    const table = new RoundTable<string>(2, 4)
    table.delete(table.add('a'))
    assert.deepEqual([table.add('b'), table.add('c')], [2, 3])
    const found = [0, 1, 2, 3, 4, 5].map(number => table.get(number) ?? '-')
    assert.equal(found.join(''), '--bc--')
  })

  it('is full until its oldest round is deleted or forgotten', () => {
    const table = new RoundTable<string>(2, 2)
    table.add('a')
    table.tick()
    table.add('b')
    assert.ok(table.isFull)
    table.tick()
    assert.deepEqual([table.isFull, table.get(1), table.get(2)], [false, undefined, 'b'])
    table.delete(table.add('c'))
    assert.ok(table.isFull)
    table.delete(2)
    assert.ok(!table.isFull)
    assert.ok(new RoundTable(0, 2).isFull)
  })
})
