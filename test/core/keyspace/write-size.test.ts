import assert from 'node:assert/strict'
import { it } from 'node:test'
import { ByteReader } from '../../../src/base/lib/byte-reader.ts'
import { ByteWriter } from '../../../src/base/lib/byte-writer.ts'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import { encodeEnvelope, sessionlessCommandOf } from '../../../src/core/commands/machine/envelope.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { PieceRunner, readPiece, writePiece } from '../../../src/core/commands/transactions/piece.ts'
import { writeMebibytesOf } from '../../../src/core/keyspace/rows/write-size.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { Shard } from '../commands/shard.ts'

const value = new Uint8Array(600 * 1024)
const leastLimits = ['commandLimits.changedBytesMax', 'largestLimits.movedBytesMax']

it('a write may take a quarter of the memory above a reserve, up to what a memtable holds', () => {
  assert.deepEqual([0, 2 ** 29, 2 ** 30, 2 ** 40].map(writeMebibytesOf), [0, 80, 208, 2_048])
})

for (const lines of [['EXPIRE a 9', 'EXPIRE b 9'], ['HEXPIRE h 9 FIELDS 2 a b'], ['SORT l ALPHA']])
  for (const where of ['an entry', 'another database', 'a piece'])
    it(`${lines[0]} in ${where} has the recorded limit from feature level 11`, t => {
      const database = where === 'another database' ? 1 : 0
      const shard = Object.assign(new Shard(), { level: 11, database })
      shard.call('MSET', 'a', value)
      shard.call('MSET', 'b', value)
      shard.call('HSET', 'h', 'a', value, 'b', value)
      shard.call('RPUSH', 'l', value)
      t.after(setLimits(new Map(leastLimits.map(name => [`core/keyspace/limits:${name}`, 1_000]))))
      const operations = lines.map(line => shard.operation(...(line.split(' ') as [string])))
      const run = (level: number, writeMebibytes: number) => {
        const write = { level, writeMebibytes, operations, isIndependent: true }
        if (where === 'a piece') {
          const writer = new ByteWriter()
          const calls = lines.map((line, position) => {
            const [command, ...args] = line.split(' ')
            return { command: command!, args: args.map(arg => Buffer.from(arg)), position }
          })
          writePiece(writer, { ...write, operations: calls, timeMs: shard.nowMs, seed: 0 })
          runToEnd(
            PieceRunner.dry(shard.rows, commands, 99, shard.nowMs).runAll(
              readPiece(new ByteReader(writer.finish())),
            ),
          )
          return
        }
        const entry = encodeEnvelope({ ...write, timestampMs: shard.nowMs, session: null, database })
        assert.equal(sessionlessCommandOf(entry), operations[0]!.command)
        const applied = shard.apply(entry)
        if (applied.kind === 'rejected') throw applied.error
      }
      assert.throws(() => run(10, 200), /(limit is 1000|at most 1000 bytes)$/)
      assert.throws(() => run(11, 0), /limit is 1000; .*--memory/)
      assert.throws(() => run(11, 1), /limit is (1048576|524288); .*--memory/)
      run(11, 200)
    })
