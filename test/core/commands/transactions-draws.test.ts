import assert from 'node:assert/strict'
import { it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { draw } from '../../../src/core/commands/transactions/commands.ts'
import { decodeDraw, decodeDrawn, encodeDraw } from '../../../src/core/commands/transactions/messages.ts'
import { emptyPiece, PieceRunner } from '../../../src/core/commands/transactions/piece.ts'
import { prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import { plain, Shard } from './shard.ts'

const shard = new Shard()
shard.call('SADD', 'k', ...Array.from({ length: 400 }, (_, i) => String(100 + 2 * i)))

const pieceOf = (...lists: string[][]) => ({
  ...emptyPiece,
  timeMs: shard.nowMs,
  level: featureLevels.givenDraws,
  operations: lists.map((drawn, position) => ({ ...shard.operation('SPOP', 'k', '2'), position, drawn })),
})

function pop(...lists: string[][]): string[][] {
  const piece = decodeDraw(encodeDraw(pieceOf(...lists)))
  const runner = PieceRunner.dry(shard.rows, commands, 2, shard.nowMs)
  return piece.operations.map(each => (plain(runner.run(piece, each)) as [string][]).map(([name]) => name))
}

it('a piece pops the members that were drawn for it, without a scan', t => {
  const range = t.mock.method(shard.rows, 'range')
  const result = shard.machine.read(draw, encodeDraw(pieceOf(...Array(40).fill([]))), {
    wallNowMs: shard.nowMs,
  })
  assert(result.kind === 'reply')
  const lists = decodeDrawn(result.reply)
  assert.equal(new Set(lists.flat()).size, 80)
  assert.deepEqual(pop(...lists), lists)
  assert.ok(range.mock.calls.every(({ arguments: [from] }) => !from.startsWith(prefixes.field)))
})

it('a piece replaces names that are stale or missing, and never samples', t => {
  t.mock.method(shard.rows, 'lots', () => assert.fail('replicas would differ'))
  assert.deepEqual(pop(['101', '102'], ['102', '500']).flat(), ['102', '104', '106', '500'])
  for (const drawn of [[], ['100'], ['100', '999']]) assert.equal(new Set(pop(drawn)[0]).size, 2)
})
