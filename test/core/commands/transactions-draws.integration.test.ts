import assert from 'node:assert/strict'
import { it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { emptyBytes } from '../../../src/base/lib/bytes.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { draw } from '../../../src/core/commands/transactions/commands.ts'
import {
  decodeDraw,
  decodeDrawn,
  encodeCommit,
  encodeDraw,
  encodeFinish,
  encodePrepare,
} from '../../../src/core/commands/transactions/messages.ts'
import { emptyPiece, PieceRunner } from '../../../src/core/commands/transactions/piece.ts'
import { prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import { noLocks } from '../../../src/core/keyspace/transactions/rows.ts'
import { setLimits } from '../../support/limits/shrink.ts'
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

const names = Array.from({ length: 4_000 }, (_, i) => String(10_000 + i))
const draws = [
  ['SPOP s 1000', []],
  ['SPOP s 200', names.slice(0, 200)],
  ['SPOP s 1', ['gone']],
  ['SRANDMEMBER s -1000', []],
  ['HRANDFIELD h 1000 WITHVALUES', []],
  ['ZRANDMEMBER z 400', []],
] as const

for (const [line, drawn] of draws)
  it(`${line} in a piece reads few rows per increment, and gives the same result as without pauses`, t => {
    t.after(setLimits(new Map()))
    const run = (incrementElementsMax: number) => {
      setLimits(
        new Map([['core/keyspace/draw-method:drawLimits.incrementElementsMax', incrementElementsMax]]),
      )
      const shard = Object.assign(new Shard(), { level: featureLevels.givenDraws })
      shard.call('SADD', 's', ...names)
      shard.call('HSET', 'h', ...names.flatMap(name => [name, name]))
      shard.call('ZADD', 'z', ...names.flatMap(name => [name, name]))
      const { rows, machine } = shard
      let reads = 0
      let readsMax = 0
      const count = () => ++reads > 0
      const { get } = rows
      rows.get = rows.getPaged = key => (count() ? get.call(rows, key) : undefined)
      const { range } = rows
      rows.range = (from, to) => range.call(rows, from, to).filter(count)
      let index = machine.revision
      const apply = (command: string, args: readonly Uint8Array[]) => {
        const envelope = {
          timestampMs: shard.nowMs,
          session: null,
          operations: [{ command, args }],
          level: shard.level,
        }
        for (index++; ; reads = 0) {
          const [result] = machine.applyEntry(index, encodeEnvelope(envelope), 1)
          readsMax = Math.max(readsMax, reads)
          if (result !== undefined) return result.kind === 'replies' ? result : assert.fail(result.error)
        }
      }
      const operations = [{ ...shard.operation(...(line.split(' ') as [string])), position: 0, drawn }]
      const piece = { ...pieceOf(), operations }
      const request = {
        id: '\xff'.repeat(16),
        mayWait: false,
        isDry: false,
        frees: false,
        takes: false,
        piece,
      }
      const prepared = apply(
        'TXN.PREPARE',
        encodePrepare({ ...request, primaryShard: 1, step: 1, locks: noLocks }),
      )
      apply('TXN.FINISH', encodeFinish({ ...request, verdict: 'commit', revision: prepared.revision }))
      const committed = apply(
        'TXN.COMMIT',
        encodeCommit({ ...request, participants: new Map(), expected: emptyBytes, note: emptyBytes }),
      )
      return { readsMax, result: [prepared, committed, shard.dump()] }
    }
    const [whole, paused] = [run(1e6), run(4)]
    assert.deepEqual(paused.result, whole.result)
    assert.ok(whole.readsMax >= 400 && paused.readsMax < 300, `${whole.readsMax}, ${paused.readsMax}`)
  })
