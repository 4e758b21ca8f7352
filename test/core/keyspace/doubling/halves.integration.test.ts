import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfDatabase } from '../../../../src/base/api/databases.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { prepareOperation } from '../../../../src/core/commands/machine/envelope.ts'
import { keysOf } from '../../../../src/core/commands/shared/scatter.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { checkPage } from '../../../../src/core/keyspace/check.ts'
import { DatabaseSize } from '../../../../src/core/keyspace/eviction/size.ts'
import { Keyspace } from '../../../../src/core/keyspace/keyspace.ts'
import { decodeHeader, encodeHeader, readCount } from '../../../../src/core/keyspace/rows/rows.ts'
import { plain, Shard, sessionId } from '../../commands/shard.ts'
import { recount } from '../recount.ts'
import { type Call, childOf, observe, only, type Pair, randomCalls, splitAtOnce } from './shards.ts'

const seeds = [1, 2, 3, 4, 5, 6, 7, 8]
const [low, high] = ['b', 'a'] as const
const many = Array.from({ length: 300 }, (_, i) => `member ${i}`)

const count = { command: 'DATABASE.COUNT', args: [fromLatin1('100000')] }

/** These commands draw from the whole shard, or change what all its keys or groups share. */
const ofWholeShard = /RAND|SAMPLE|RAISE|KAFKA\.END|GROUP\.DELETE|SCRIPT|IMAGE|PRODUCER\.(LIST|EXPIRE)/

const isRead = ({ operations }: Call) =>
  operations.length === 1 && commands.get(operations[0]!.command)!.access === 'read'

/** Returns the replies or the error. */
function run(shard: Shard, call: Call, sequence = 0): unknown {
  const { nowMs, database, operations } = call
  Object.assign(shard, { nowMs, database })
  if (isRead(call)) {
    const { command, args } = operations[0]!
    const read = shard.machine.read(commands.get(command)!, args, { wallNowMs: null, nowMs, database })
    return read.kind === 'rejected' ? read.error.message : read.kind === 'reply' && plain(read.reply)
  }
  const session = sequence === 0 ? null : { id: sessionId(nowMs, sequence % 5), sequence, ackedBelow: 1 }
  const context = { wallMs: nowMs, random: new Prng(1) }
  const prepared = operations.map(each => prepareOperation(commands.get(each.command)!, each.args, context))
  const applied = shard.applyOperations(prepared, session)
  return applied.kind === 'rejected' ? applied.error.message : applied.replies.map(plain)
}

const skip = (shard: Shard) => shard.machine.apply(shard.entries.push(new Uint8Array(0)), new Uint8Array(0))

/** All shards apply the same number of entries. */
function sweepAll(shards: readonly Shard[], nowMs: number): void {
  for (const shard of shards) shard.nowMs = nowMs
  do for (const shard of shards) shard.sweep(1_000, supportedLevel)
  while (shards.some(({ machine }) => (machine.nextExpiry() ?? Infinity) <= nowMs))
}

function damageIn({ rows }: Shard): string[] {
  const keyspace = new Keyspace(rows)
  keyspace.startRead(0, 0, null)
  const { owners } = checkPage(keyspace, { section: 0, name: '' }, Infinity)
  return owners.flatMap(({ name, damage }) => (damage === null ? [] : [`${name}: ${damage}`]))
}

/** The rows that exactly one child gets. */
const dividedRows = (...shards: Shard[]) =>
  shards
    .flatMap(shard => Object.entries(shard.dump()))
    .filter(([row]) => /^([Aabdfgklnopwxyz]|T[iox]|e.{8}[fkotw])/s.test(row) && !row.startsWith('n\x02'))
    .sort(([a], [b]) => (a < b ? -1 : 1))

function assertDivided(parent: Shard, children: Pair): void {
  sweepAll([parent, ...children], parent.nowMs)
  // An unfinished count starts again in a child.
  for (const shard of [parent, ...children]) Object.assign(shard, { database: 0 }).applyOperations([count])
  assert.deepEqual(dividedRows(...children), dividedRows(parent))
  for (const row of ['ckeys', 'cgroups', 'cevicted', 'Tc', 'qn'])
    assert.equal(
      readCount(children[0].rows, row) + readCount(children[1].rows, row),
      readCount(parent.rows, row),
    )
  for (const child of children) {
    assert.deepEqual(damageIn(child), [])
    const size = DatabaseSize.load(child.rows)
    if (size !== null) assert.equal(size.bytes, recount(child.rows, 0))
  }
}

describe('the halves of a shard', () => {
  it('are the same whatever the order of steps and writes was', () => {
    for (const seed of seeds) {
      const random = new Prng(seed)
      const parent = new Shard()
      const calls = randomCalls(seed, 40).filter(call => !isRead(call))
      // Each copy starts at another point, and has its own pace.
      const copies: { readonly copy: ReturnType<typeof observe>; readonly pace: number }[] = []
      for (const [i, call] of calls.entries()) {
        if (i % 100 === 0) copies.push({ copy: observe(parent), pace: [2, 10, 60][random.below(3)]! })
        run(parent, call, random.below(3) === 0 ? i + 1 : 0)
        if (random.below(10) === 0) parent.sweep(1 + random.below(60), supportedLevel)
        for (const { copy, pace } of copies)
          if (random.below(3) === 0) copy.halves.step(1 + random.below(pace))
        if (copies.length < 4 || i % 100 !== 99) continue
        const children = copies.shift()!.copy.finish(1 + random.below(50))
        const wanted = splitAtOnce(parent)
        for (const side of [0, 1])
          assert.deepEqual(children[side]!.dump(), wanted[side]!.dump(), `seed ${seed}`)
      }
    }
  })

  it('respond to all further calls as the parent does', () => {
    for (const seed of seeds) {
      const parent = new Shard()
      const calls = randomCalls(seed, 30)
      const first = Math.floor((calls.length * (3 + (seed % 5))) / 10)
      for (const call of calls.slice(0, first)) run(parent, call)
      const children = splitAtOnce(parent)
      let compared = 0
      // The earlier reads are repeated, before the writes change what they find.
      for (const call of [...calls.slice(0, first).filter(isRead), ...calls.slice(first)]) {
        const sides = new Set(
          call.operations.flatMap(({ command, args }) => {
            const definition = commands.get(command)!
            if (ofWholeShard.test(command)) return [0, 1]
            if (call.database !== 0) return [shardOfDatabase(call.database, { shardCount: 2, shardEpoch: 1 })]
            const keys = keysOf(definition, args)
            return keys.length === 0 ? [0, 1] : keys.map(childOf)
          }),
        )
        if (sides.size !== 1) continue
        const [side] = sides
        const now = { ...call, nowMs: Math.max(call.nowMs, parent.nowMs) }
        const text = call.operations.map(
          ({ command, args }) => `${command} ${args.slice(0, 4).map(toLatin1)}`,
        )
        // Both would append to the same log.
        if (!isRead(call) && text.some(each => each.startsWith('STREAM.'))) continue
        assert.deepEqual(run(children[side!]!, now), run(parent, now), `seed ${seed}: ${text}`)
        if (!isRead(call)) skip(children[1 - side!]!)
        compared++
      }
      assert.ok(compared > 500)
      assertDivided(parent, children)
    }
  })

  it('move the elements of a collection that is renamed, and drop those of a deleted one', () => {
    assert.deepEqual([low, high].map(childOf), [0, 1])
    const parent = new Shard()
    parent.call('SADD', low, ...many)
    parent.call('SADD', 'gone', ...many)
    const { halves, finish } = observe(parent)
    assert.equal(halves.step(10_000), true)
    parent.applyOperations([{ command: 'RENAME', args: [low, high].map(fromLatin1) }])
    parent.call('DEL', 'gone')
    assert.equal(halves.step(50), false)
    assert.ok(halves.pendingRows > 0)
    const children = finish()
    assert.deepEqual(
      children.map(({ rows }) => [...rows.range('f', 'g')].length),
      [0, many.length],
    )
    assertDivided(parent, children)
  })

  it('count neither flushed keys nor their bytes, and finish the flush', () => {
    const parent = new Shard()
    const limit = { command: 'DATABASE.LIMIT', args: ['1', '1', '1000', '0'].map(fromLatin1) }
    parent.applyOperations([limit])
    for (const name of many) parent.call('SET', name, 'old')
    const { halves, finish } = observe(parent)
    halves.step(100)
    parent.call('FLUSHDB')
    parent.applyOperations([count])
    parent.call('SADD', low, ...many)
    const children = finish()
    assert.deepEqual(
      children.map(child => [child.call('DBSIZE'), DatabaseSize.load(child.rows)!.bytes]),
      [
        [1, recount(parent.rows, 0)],
        [0, 0],
      ],
    )
    assertDivided(parent, children)
  })

  it('give each other database to one child, also with the marks of an earlier doubling', () => {
    const parent = new Shard()
    for (parent.database = 0; parent.database < 16; parent.database++) parent.call('SADD', low, ...many)
    const grandchildren = splitAtOnce(parent).flatMap((child, shard) =>
      splitAtOnce(child, { ...only, shard, shardCount: 2, shardEpoch: 1 }),
    )
    for (let database = 1; database < 16; database++)
      assert.deepEqual(
        grandchildren.map(shard => Object.assign(shard, { database }).call('SCARD', low)),
        [0, 1, 2, 3].map(shard =>
          shard === shardOfDatabase(database, { shardCount: 4, shardEpoch: 2 }) ? many.length : 0,
        ),
      )
    sweepAll(grandchildren, parent.nowMs)
    assert.deepEqual(dividedRows(...grandchildren), dividedRows(parent))
  })

  it('both return the stored reply to a retry', () => {
    const parent = new Shard()
    const uses = [1, 2].map(sequence => ({ id: sessionId(parent.nowMs, sequence), sequence, ackedBelow: 1 }))
    for (const use of uses) parent.applyOperations([parent.operation('INCR', low)], use)
    for (const child of splitAtOnce(parent))
      for (const use of uses)
        assert.ok(child.applyOperations([child.operation('INCR', low)], use).isDuplicate)
  })

  it('keep damaged keys as they are', () => {
    const parent = new Shard()
    parent.call('RPUSH', low, ...many)
    parent.call('LTRIM', low, '100', '-1')
    parent.rows.put(`k${high}`, encodeHeader(decodeHeader(parent.rows.get(`k${low}`)!)))
    parent.rows.put('kundecodable', new Uint8Array(11).fill(9, 0, 1))
    const children = splitAtOnce(parent)
    sweepAll(children, parent.nowMs)
    assert.deepEqual(children[0].call('LRANGE', low, '0', '-1'), many.slice(100))
    assert.deepEqual(children[1].call('LRANGE', high, '0', '-1'), many.slice(100))
    assert.deepEqual(children.flatMap(damageIn), damageIn(parent))
  })
})
