import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { SlicedList } from '../../../../src/core/commands/shared/sliced-list.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { PieceRunner } from '../../../../src/core/commands/transactions/piece.ts'
import { Keyspace } from '../../../../src/core/keyspace/keyspace.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { Overlay, type RowMeter } from '../../../../src/core/keyspace/rows/overlay.ts'
import { plain, Shard } from '../../commands/shard.ts'

const level = featureLevels.packedCollections
/** They nearly fill a packed row. */
const elements = Array.from({ length: 32 }, (_, i) => `${100 + i}`.padEnd(100, 'x'))

/** Runs commands as a transaction across shards does, and counts the bytes that they are charged for writing. */
function newPiece() {
  const rows = new Overlay(new MemoryRows())
  const keyspace = new Keyspace(rows)
  keyspace.startEntry(1, 0, 0, level)
  const runner = new PieceRunner(keyspace, rows, commands, null)
  const piece = { timeMs: 0, seed: 1, level, isIndependent: true, isTried: false }
  const chargeOf = (command: string, ...args: string[]) => {
    let written = 0
    const meter: RowMeter = {
      read() {},
      scan() {},
      write(bytes) {
        written += bytes
      },
    }
    runner.run(piece, { position: 0, command, args: args.map(arg => fromLatin1(arg)) }, meter)
    return written
  }
  return { rows, chargeOf }
}

describe('a transaction across shards', () => {
  it('pays for the bytes of a packed collection once, and then for its growth', () => {
    const { chargeOf } = newPiece()
    assert.ok(chargeOf('HSET', 'k', ...elements.flatMap((value, i) => [`f${i}`, value])) > 3_200)
    assert.ok(chargeOf('HINCRBY', 'k', 'n', '1') < 200)
    assert.ok(chargeOf('HSET', 'k', 'more', 'x'.repeat(400)) > 400)
  })

  it('pays for all bytes of any other row each time', () => {
    const { chargeOf } = newPiece()
    for (let i = 0; i < 2; i++) assert.ok(chargeOf('SET', 'k', 'x'.repeat(3_000)) > 3_000)
  })

  it('holds no earlier version of a row, also after a command has failed', () => {
    const { rows, chargeOf } = newPiece()
    chargeOf('RPUSH', 'k', ...elements)
    for (const command of ['LPOP', 'INCR', 'LPOP']) chargeOf(command, 'k')
    const { overwrites, outer } = rows.savepoint()
    assert.deepEqual([overwrites, outer], [0, null])
  })
})

describe('a short reply', () => {
  it('does not keep the row of a packed collection in memory', () => {
    const shard = Object.assign(new Shard(), { level })
    shard.call('RPUSH', 'list', ...elements)
    shard.call('ZADD', 'zset', ...elements.flatMap(member => ['7', member]))
    for (const [name, args, expected] of [
      ['LRANGE', ['list', '1', '2'], elements.slice(1, 3)],
      ['ZRANGE', ['zset', '0', '0', 'WITHSCORES'], [[elements[0], '7']]],
    ] as const) {
      const result = shard.read(name, [...args], shard.nowMs)
      assert.ok('reply' in result && result.reply instanceof SlicedList)
      const { slices } = result.reply
      assert.deepEqual(plain(result.reply), expected)
      for (const view of slices) assert.equal(view.buffer.byteLength, slices.bytes)
    }
  })
})
