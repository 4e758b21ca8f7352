import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels, supportedLevel } from '../../../src/base/feature-levels.ts'
import { emptyBytes, fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { Rehearsal } from '../../../src/core/commands/machine/rehearsal.ts'
import { Outlasted } from '../../../src/core/commands/scripts/supervision.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { commit } from '../../../src/core/commands/transactions/commands.ts'
import { isLargeRequest } from '../../../src/core/commands/transactions/large-requests.ts'
import { encodeCommit } from '../../../src/core/commands/transactions/messages.ts'
import {
  emptyPiece,
  encodeReplies,
  type PieceOperation,
  PieceRunner,
} from '../../../src/core/commands/transactions/piece.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { Overlay } from '../../../src/core/keyspace/rows/overlay.ts'
import { Locks } from '../../../src/core/keyspace/transactions/locks.ts'

/** Each `#` becomes the number of an element. The numbers repeat, so that slices share members. */
const many = (element: string, count = 650, from = 0) =>
  Array.from({ length: count }, (_, i) => element.replaceAll('#', String(from + (i % 550)))).join(' ')

/** Runs the lines as one piece. Returns their replies, and the pauses within each. */
function runAt(level: number, lines: readonly string[]) {
  const runner = PieceRunner.dry(new MemoryRows(), commands, 1, 1)
  const piece = { timeMs: 1, seed: 1, level, isIndependent: true }
  const pauses: number[] = []
  const replies = lines.map((line, position) => {
    const [command, ...words] = line.split(' ')
    const work = runner.increments(piece, { command: command!, args: words.map(fromLatin1), position })
    for (let count = 0; ; count++) {
      const next = work.next()
      if (next.done !== true) continue
      pauses.push(count)
      return Buffer.from(encodeReplies([next.value])).toString('latin1')
    }
  })
  return { replies, pauses }
}

const commitOf = (operation: PieceOperation, level: number) =>
  encodeCommit({
    id: '\x01'.repeat(16),
    participants: new Map(),
    piece: { ...emptyPiece, level, operations: [operation] },
    mayWait: false,
    isDry: false,
    frees: false,
    takes: false,
    expected: emptyBytes,
    note: emptyBytes,
  })

/** The last line reads what the others have written. */
const cases: Record<string, string[]> = {
  sets: [`SADD k ${many('#')}`, `SREM k ${many('#', 650, 250)}`, 'SMEMBERS k'],
  'a set that becomes empty': [`SADD k ${many('#')}`, `SREM k ${many('#')}`, 'EXISTS k'],
  hashes: [
    `HSET k ${many('# a')}`,
    `HMSET k ${many('# b', 650, 150)}`,
    `HDEL k ${many('#', 650, 350)}`,
    'HGETALL k',
  ],
  'sorted sets': [
    `ZADD k ${many('1# #')}`,
    `ZADD k GT CH ${many('2# #', 650, 150)}`,
    `ZREM k ${many('#', 650, 350)}`,
    'ZRANGE k 0 -1 WITHSCORES',
  ],
  'stored sets': [
    `SADD a ${many('#')}`,
    `SADD b ${many('#', 650, 10)}`,
    'SUNIONSTORE a a b',
    'SINTERSTORE b a b',
    'SDIFFSTORE k b none',
    'SMEMBERS k',
  ],
  'stored sorted sets': [
    `ZADD a ${many('# m#')}`,
    'ZUNIONSTORE b 2 a a WEIGHTS 1 -3',
    'ZINTERSTORE a 2 a b',
    'ZDIFFSTORE b 2 a none',
    'ZRANGESTORE k b 3 -3',
    'ZRANGE k 0 -1 WITHSCORES',
  ],
  'a range of ranks': [`ZADD k ${many('# #')}`, 'ZREMRANGEBYRANK k 5 -5', 'ZRANGE k 0 -1'],
  'a range of scores': [`ZADD k ${many('# #')}`, 'ZREMRANGEBYSCORE k (9 +inf', 'ZRANGE k 0 -1'],
  'a range of names': [`ZADD k ${many('0 #')}`, 'ZREMRANGEBYLEX k - (99', 'ZRANGE k 0 -1'],
  lists: [...['LPUSHX', 'LPUSH', 'RPUSH', 'RPUSHX'].map(name => `${name} k ${many('#')}`), 'LRANGE k 0 -1'],
  'a write whose last slice fails': [`ZADD k ${many('# #', 649)} nan x`, 'EXISTS k'],
}

describe('a write of many elements in a piece', () => {
  for (const [name, lines] of Object.entries(cases))
    it(`pauses after every 256 elements, and has the result of one call: ${name}`, () => {
      const sliced = runAt(featureLevels.elementSlices, lines)
      const whole = runAt(featureLevels.elementSlices - 1, lines)
      assert.deepEqual(sliced.replies, whole.replies)
      assert.deepEqual(sliced.pauses, [...lines.slice(1).map(() => 2), 0])
      assert.ok(whole.pauses.every(count => count === 0))
    })

  it('is applied in increments if it finds its elements in the data, however small its request is', () => {
    const isLarge = (command: string, level: number) => {
      const args = commitOf({ command, args: [], position: 0 }, level)
      return isLargeRequest({ command: commit.name, args }, new Locks())
    }
    for (const { name, slices } of commands.values()) {
      assert.equal(isLarge(name, featureLevels.elementSlices), typeof slices === 'function', name)
      assert.equal(isLarge(name, featureLevels.elementSlices - 1), false, name)
    }
  })

  it('ends a rehearsal of its COMMIT, which cannot pause', () => {
    const args = ['k', ...Array.from({ length: 5_000 }, (_, i) => String(i))].map(fromLatin1)
    const request = commitOf({ command: 'SADD', args, position: 0 }, supportedLevel)
    const rows = new MemoryRows()
    const stage = { rows, revision: 1, nowMs: 1, gaps: new Overlay(rows) }
    const operations = [{ command: commit.name, args: request }]
    const entry = { timestampMs: 1, session: null, operations, level: supportedLevel }
    assert.throws(
      () => new Rehearsal(commands).write(stage, entry),
      error => error instanceof Outlasted,
    )
  })
})
