import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { prepare } from '../../../src/core/commands/transactions/commands.ts'
import { encodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { emptyPiece } from '../../../src/core/commands/transactions/piece.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { ChangeRing } from '../../../src/core/keyspace/watch/changes.ts'
import { plain, rejection, Shard, sessionId, toBytes } from './shard.ts'

/** Each `#` becomes the number of an element. The numbers repeat, so that slices share members. */
const many = (element: string, from = 0) =>
  Array.from({ length: 700 }, (_, i) => element.replaceAll('#', String(from + (i % 600)))).join(' ')

function call(shard: Shard, line: string) {
  const [name, ...args] = line.split(' ')
  try {
    return shard.call(name!, ...args)
  } catch (error) {
    return (error as Error).message
  }
}

function entryOf(shard: Shard, line: string): Bytes {
  const [name, ...args] = line.split(' ')
  const operations = [shard.operation(name!, ...args)]
  return encodeEnvelope({ timestampMs: shard.nowMs, session: null, operations, level: shard.level })
}

/** Returns the replies, and what a watch sees of the writes. A second passes before each line. */
function runAt(level: number, database: number, lines: readonly string[]) {
  const shard = Object.assign(new Shard(), { level, database })
  const replies = lines.map(line => {
    shard.nowMs += 1_000
    return call(shard, line)
  })
  const ring = new ChangeRing()
  const machine = new StateMachine(new MemoryRows(), commands, ring)
  for (const [i, entry] of shard.entries.entries()) machine.apply(i + 1, entry)
  const { changes } = ring.read(0, 0, { kind: 'prefix', prefix: '', database }, Number.POSITIVE_INFINITY)
  assert.ok(changes.length > 0)
  return { replies, changes }
}

const cases: Record<string, string[]> = {
  sets: [`SADD k ${many('#')}`, `SREM k ${many('#', 300)}`, 'SMEMBERS k', `SREM k ${many('#')}`, 'EXISTS k'],
  hashes: [`HSET k ${many('# a')}`, `HMSET k ${many('# b', 300)}`, `HDEL k ${many('#', 500)}`, 'HGETALL k'],
  'sorted sets': [
    `ZADD k ${many('1# #')}`,
    `ZADD k GT CH ${many('2# #', 300)}`,
    `ZADD k NX ${many('3 #')}`,
    `ZREM k ${many('#', 500)}`,
    'ZRANGE k 0 -1 WITHSCORES',
  ],
  lists: [...['LPUSHX', 'LPUSH', 'RPUSH', 'RPUSHX'].map(name => `${name} k ${many('#')}`), 'LRANGE k 0 -1'],
  'a key of another type': ['SET k v', `SADD k ${many('#')}`, 'GET k'],
  'a key that has expired': ['SET k v PX 500', `SADD k ${many('#')}`, 'SCARD k', 'PTTL k', 'DBSIZE'],
  'a key with an expiry': ['SADD k a', 'EXPIRE k 100', `SADD k ${many('#')}`, 'PTTL k'],
}

describe('a write of many elements in an entry of its own', () => {
  for (const [name, lines] of Object.entries(cases))
    it(`has the replies and notifications of one call: ${name}`, () => {
      for (const database of [0, 3])
        assert.deepEqual(
          runAt(featureLevels.elementSlices, database, lines),
          runAt(featureLevels.elementSlices - 1, database, lines),
        )
    })

  it('pauses after every 256 elements, and the shard can be read as it was before', () => {
    const shard = new Shard()
    const { machine } = shard
    call(shard, 'SADD k a')
    const [before, entry] = [shard.dump(), entryOf(shard, `SADD k ${many('#')}`)]
    for (let pause = 0; pause < 3; pause++) {
      assert.deepEqual(
        [machine.applyEntry(2, entry, 0), machine.isPaused, machine.isPartial],
        [[], true, false],
      )
      assert.deepEqual([shard.dump(), call(shard, 'SCARD k'), machine.revision], [before, 1, 1])
    }
    const [applied] = machine.applyEntry(2, entry, 0)
    assert(applied?.kind === 'replies')
    assert.deepEqual(
      [plain(applied.replies[0]!), call(shard, 'SCARD k'), machine.isPaused],
      [600, 601, false],
    )
  })

  it('does not pause before level 12', () => {
    const shard = Object.assign(new Shard(), { level: featureLevels.elementSlices - 1 })
    assert.equal(shard.machine.applyEntry(1, entryOf(shard, `SADD k ${many('#')}`), 0).length, 1)
  })

  it('changes nothing if its last slice fails', () => {
    const shard = new Shard()
    const args = `k ${many('# #')} nan x`.split(' ').map(toBytes)
    assert.equal(shard.applyOperations([{ command: 'ZADD', args }]).kind, 'rejected')
    assert.equal(call(shard, 'DBSIZE'), 0)
  })

  it('is applied once in a session', () => {
    const shard = new Shard()
    const session = { id: sessionId(shard.nowMs, 1), sequence: 1, ackedBelow: 0 }
    const push = () =>
      shard.applyOperations([shard.operation('RPUSH', 'k', ...many('#').split(' '))], session)
    assert.deepEqual([push().isDuplicate, push().isDuplicate, call(shard, 'LLEN k')], [false, true, 700])
  })

  it('respects the lock of a transaction', () => {
    const shard = new Shard()
    const piece = { ...emptyPiece, operations: [{ command: 'SCARD', args: [toBytes('k')], position: 0 }] }
    const flags = { mayWait: false, isDry: false, frees: false, takes: false }
    const id = Buffer.from(sessionId(shard.nowMs + 30_000, 1)).toString('latin1')
    const args = encodePrepare({ ...flags, id, piece, primaryShard: 1, step: 1, locks: new Map() })
    shard.applyOperations([{ command: prepare.name, args }])
    assert.throws(() => shard.call('SADD', 'k', ...many('#').split(' ')), rejection('LOCKED'))
    assert.equal(call(shard, 'SCARD k'), 0)
  })

  it('leaves nothing behind if a snapshot replaces the rows during a pause', () => {
    const shard = new Shard()
    shard.machine.applyEntry(1, entryOf(shard, `SADD k ${many('#')}`), 0)
    shard.machine.reload()
    assert.deepEqual([call(shard, 'SADD other a'), call(shard, 'DBSIZE')], [1, 1])
  })
})
