import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { scale } from '../../support/scale.ts'
import { type Plain, plain, rejection, Shard, sessionId } from './shard.ts'

/** Runs commands given as one line. */
function open(): { shard: Shard; run: (line: string) => Plain } {
  const shard = new Shard()
  const run = (line: string) => shard.call(...(line.split(' ') as [string]))
  return { shard, run }
}

/** Appends the entries `from`-0 to `to`-0 in a few log entries. */
function fill(shard: Shard, key: string, from: number, to: number): void {
  for (let at = from; at <= to; at += 500) {
    const ids = Array.from({ length: Math.min(500, to - at + 1) }, (_, i) => at + i)
    assert.equal(
      shard.applyOperations(ids.map(id => shard.operation('XADD', key, `${id}`, 'n', `${id}`))).kind,
      'replies',
    )
  }
}

const idsOf = (entries: Plain) => (entries as string[][]).map(([id]) => id!)
const fieldsOf = (map: Plain) =>
  Object.fromEntries((map as Plain[]).flatMap((name, i, all) => (i % 2 === 0 ? [[name, all[i + 1]]] : [])))
const streamRows = (shard: Shard) => Object.keys(shard.dump()).filter(row => 'gnyz'.includes(row[0]!)).length

function sweepAll(shard: Shard): void {
  while (shard.machine.nextExpiry() === 0) shard.sweep()
}

describe('a stream key', () => {
  it('takes IDs from the log clock and never goes back', () => {
    const { shard, run } = open()
    const { nowMs } = shard
    assert.deepEqual([run('XADD s * a 1'), run('XADD s * a 2')], [`${nowMs}-0`, `${nowMs}-1`])
    shard.nowMs -= 1_000
    assert.equal(run('XADD s * a 3'), `${nowMs}-2`)
    run('XADD s 9999999999999-18446744073709551615 a 4')
    assert.equal(run('XADD s * a 5'), '10000000000000-0')
    assert.throws(() => run('XADD s 5-* a 6'), /equal or smaller/)
  })

  it('agrees with an array through random additions, deletions, trims and sweeps', () => {
    const { shard, run } = open()
    const random = new Prng(39)
    let ids: number[] = []
    let last = 0
    for (let step = 0; step < scale(30, 120); step++) {
      const choice = random.below(6)
      if (choice < 2) {
        const added = Array.from({ length: random.below(2) === 0 ? 1_100 : 3 }, () => ++last)
        if (ids.length < 2_500) fill(shard, 's', added[0]!, last)
        if (ids.length < 2_500) ids.push(...added)
      } else if (choice === 2) {
        const retained = random.below(3) === 0 ? random.below(3) : random.below(ids.length + 1)
        assert.equal(run(`XTRIM s MAXLEN ${retained}`), Math.max(0, ids.length - retained))
        ids = ids.slice(Math.max(0, ids.length - retained))
      } else if (choice === 3) {
        const id = last - random.below(2) * random.below(1_500)
        assert.equal(run(`XDEL s ${Math.max(0, id)}`), ids.includes(id) ? 1 : 0)
        ids = ids.filter(each => each !== id)
      } else if (choice === 4) shard.sweep()
      const from = Math.max(0, last - random.below(2_000))
      const within = ids.filter(id => id >= from && id <= from + 300).map(id => `${id}-0`)
      assert.equal(run('XLEN s'), ids.length)
      assert.deepEqual(idsOf(run(`XRANGE s ${from} ${from + 300}`)), within)
      assert.deepEqual(
        idsOf(run(`XREVRANGE s ${from + 300} ${from} COUNT 280`)),
        within.reverse().slice(0, 280),
      )
    }
    run('DEL s')
    sweepAll(shard)
    assert.equal(streamRows(shard), 0)
  })

  it('leaves a large trim to the sweep, also after a rename', () => {
    const { shard, run } = open()
    fill(shard, '{a}s', 1, 2_500)
    const before = streamRows(shard)
    assert.equal(run('XTRIM {a}s MINID 2500'), 2_499)
    assert.equal(streamRows(shard), before + 1)
    run('RENAME {a}s {a}t')
    const revision = run('KEY.REVISION {a}t')
    sweepAll(shard)
    assert.equal(streamRows(shard), 2)
    assert.equal(run('KEY.REVISION {a}t'), revision)
    assert.deepEqual(run('XRANGE {a}t - +'), [['2500-0', ['n', '2500']]])
  })

  it('reuses the IDs of trimmed entries that have not been swept, below feature level 5', () => {
    const { shard, run } = open()
    shard.level = 4
    fill(shard, 's', 1, 1_200)
    run('XTRIM s MAXLEN 1')
    run('XDEL s 1200')
    run('XSETID s 0')
    run('XADD s 7 new 1')
    sweepAll(shard)
    assert.deepEqual(run('XRANGE s - +'), [['7-0', ['new', '1']]])
    assert.equal(streamRows(shard), 2)
  })

  it('trims whole blocks with ~', () => {
    const { shard, run } = open()
    fill(shard, 's', 1, 555)
    const trims = ['~ 500', '~ 400', '= 430', '~ 0 LIMIT 50', '~ 0 LIMIT 80', '~ 0']
    assert.deepEqual(
      trims.map(trim => run(`XTRIM s MAXLEN ${trim}`)),
      [0, 100, 25, 0, 75, 355],
    )
    assert.equal(run('TYPE s'), 'stream')
  })

  it('limits entries and replies, and lets reads continue where a full reply ended', () => {
    const { shard, run } = open()
    const value = new Uint8Array(3 * 1024 * 1024)
    assert.throws(() => shard.call('XADD', 's', '*', value, value, 'f', value), rejection('TOO_LARGE'))
    for (const id of ['1', '2', '3']) shard.call('XADD', 's', id, 'f', value)
    for (let id = 1; id <= 22; id++) shard.call('XADD', 'wide', `${id}`, 'f', value)
    assert.throws(() => run('XRANGE wide - +'), rejection('REPLY_TOO_LARGE'))
    run('XGROUP CREATE s g 0')
    const read = () => idsOf((run('XREADGROUP GROUP g c STREAMS s >') as Plain[])[1]!)
    assert.deepEqual([read(), read(), read()], [['1-0'], ['2-0'], ['3-0']])
    assert.equal((run('XAUTOCLAIM s g d 0 0') as Plain[])[0], '2-0')
    const name = 'g'.repeat(limits.streamNameBytesMax + 1)
    assert.throws(() => run(`XGROUP CREATE s ${name} 0`), rejection('TOO_LARGE'))
  })

  it('returns as many entries as COUNT asks for, or fails without delivering any', () => {
    const { shard, run } = open()
    const value = new Uint8Array(3 * 1024 * 1024)
    for (let id = 1; id <= 22; id++) shard.call('XADD', 's', `${id}`, 'f', value)
    run('XGROUP CREATE s g 0')
    const read = (line: string) => idsOf((run(line) as Plain[])[1]!)
    assert.deepEqual(read('XREAD COUNT 3 STREAMS s 0'), ['1-0', '2-0', '3-0'])
    assert.throws(() => run('XREAD COUNT 22 STREAMS s 0'), rejection('REPLY_TOO_LARGE'))
    assert.throws(() => run('XREADGROUP GROUP g c COUNT 3 STREAMS s >'), rejection('REPLY_TOO_LARGE'))
    run('XGROUP CREATE small g 0 MKSTREAM')
    run('XADD small 1 f v')
    assert.throws(
      () => run('XREADGROUP GROUP g c COUNT 3 NOACK STREAMS small s > >'),
      rejection('REPLY_TOO_LARGE'),
    )
    assert.deepEqual(read('XREADGROUP GROUP g c COUNT 3 STREAMS small >'), ['1-0'])
    assert.deepEqual(read('XREADGROUP GROUP g c COUNT 2 STREAMS s >'), ['1-0', '2-0'])
    assert.deepEqual(read('XREADGROUP GROUP g c COUNT 2 STREAMS s >'), ['3-0', '4-0'])
    assert.deepEqual(read('XREADGROUP GROUP g c COUNT 2 STREAMS s 0'), ['1-0', '2-0'])
    assert.throws(() => run('XREADGROUP GROUP g c COUNT 3 STREAMS s 0'), rejection('REPLY_TOO_LARGE'))
  })

  it('works with the commands for any key', () => {
    const { shard, run } = open()
    fill(shard, '{a}s', 1, 3)
    for (const line of [
      'XGROUP CREATE {a}s g 0',
      'XREADGROUP GROUP g c COUNT 2 STREAMS {a}s >',
      'XDEL {a}s 1',
    ])
      run(line)
    assert.equal(run('COPY {a}s {a}t'), 1)
    assert.deepEqual(run('XINFO STREAM {a}t FULL'), run('XINFO STREAM {a}s FULL'))
    run('XACK {a}t g 2')
    assert.equal((run('XPENDING {a}s g') as Plain[])[0], 2)
    assert.equal(run('OBJECT ENCODING {a}s'), 'stream')
    assert.equal(run('MEMORY USAGE {a}s'), 4 + 2 * 18)
    assert.throws(() => run('LPUSH {a}s x'), rejection('WRONG_TYPE'))
    run('SET {a}t x')
    run('PEXPIRE {a}s 10')
    shard.nowMs += 10
    assert.equal(run('XLEN {a}s'), 0)
    shard.sweep()
    sweepAll(shard)
    assert.equal(streamRows(shard), 0)
  })
})

describe('a consumer group of a stream key', () => {
  it('returns the same entries to a retry, however long the reply is', () => {
    const { shard, run } = open()
    fill(shard, 's', 1, 1_000)
    run('XGROUP CREATE s g 0')
    const operations = [shard.operation('XREADGROUP', ...'GROUP g c COUNT 600 STREAMS s >'.split(' '))]
    const session = { id: sessionId(shard.nowMs, 1), sequence: 1, ackedBelow: 0 }
    const [first, second] = [1, 2].map(() => {
      const applied = shard.apply(encodeEnvelope({ timestampMs: shard.nowMs, session, operations, level: 4 }))
      assert.ok(applied.kind === 'replies')
      return plain(applied.replies[0]!)
    })
    assert.deepEqual(second, first)
    assert.deepEqual(run('XPENDING s g'), [600, '1-0', '600-0', [['c', '600']]])
  })

  it('finds the highest pending ID wherever it is', () => {
    const { shard, run } = open()
    fill(shard, 's', 1, 9)
    run('XGROUP CREATE s g 0')
    run('XREADGROUP GROUP g c STREAMS s >')
    run('XGROUP SETID s g 4')
    for (let top = 9; top > 0; top--) {
      assert.deepEqual((run('XPENDING s g') as Plain[]).slice(1, 3), ['1-0', `${top}-0`])
      run(`XACK s g ${top}`)
    }
  })

  it('measures idle times by the log clock', () => {
    const { shard, run } = open()
    fill(shard, 's', 1, 2)
    run('XGROUP CREATE s g 0')
    run('XREADGROUP GROUP g c STREAMS s >')
    shard.nowMs += 50
    assert.deepEqual(run('XCLAIM s g d 51 1 JUSTID'), [])
    assert.deepEqual(run('XCLAIM s g d 50 1'), [['1-0', ['n', '1']]])
    assert.equal(run('XREADGROUP GROUP g c STREAMS s >'), null)
    shard.nowMs += 5
    assert.deepEqual(run('XPENDING s g - + 9'), [
      ['1-0', 'd', 5, 2],
      ['2-0', 'c', 55, 1],
    ])
    assert.deepEqual((run('XINFO CONSUMERS s g') as Plain[]).map(fieldsOf), [
      { name: 'c', pending: 1, idle: 5, inactive: 55 },
      { name: 'd', pending: 1, idle: 5, inactive: 5 },
    ])
  })

  it('leaves a destroyed group to the sweep, and starts a new one of that name empty', () => {
    const { shard, run } = open()
    fill(shard, 's', 1, 50)
    const before = streamRows(shard)
    run('XGROUP CREATE s g 0')
    run('XREADGROUP GROUP g c STREAMS s >')
    run('XGROUP DESTROY s g')
    run('XGROUP CREATE s g 0')
    assert.deepEqual(run('XPENDING s g - + 9'), [])
    sweepAll(shard)
    assert.equal(streamRows(shard), before + 1)
    assert.equal(run('XLEN s'), 50)
  })
})
