import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Arena } from '../../../../src/base/lib/arena.ts'
import { emptyBytes } from '../../../../src/base/lib/bytes.ts'
import { runToEnd } from '../../../../src/base/lib/pausable.ts'
import { EntryWriter } from '../../../../src/cluster/shard/writes/entry-writer.ts'
import type { Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { PieceRunner } from '../../../../src/core/commands/transactions/piece.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { rejection, Shard } from '../../../core/commands/shard.ts'
import { setLimits } from '../../../support/limits/shrink.ts'
import { leader, op, script } from '../leader.ts'

const kibibyte = 1024
const withIncrement = (bytes: number) =>
  setLimits(new Map([['core/commands/machine/split-batch:splitLimits.incrementBytesMax', bytes]]))

const bitmaps = (count: number, bytes: number) =>
  Array.from({ length: count }, (_, i) => op('SETBIT', `k${i}`, String(8 * bytes - 1), '1'))

describe('a batch that is split', () => {
  const operations = [op('INCR', 'a'), op('KEY.RAISE', '50'), op('INCR', 'a'), op('HSET', 'h', 'f', 'v')]
  const batchOf = (level: number) => {
    const writer = new EntryWriter<Operation>(new Arena())
    for (const each of operations)
      writer.add({ timestampMs: 9, session: null, operations: [each], level }, each)
    return writer.finish()[0]!.data
  }

  it('has the same results and rows, even with a restart after each write', t => {
    const [whole, split] = [new Shard(), new Shard()]
    const expected = whole.machine.applyEntry(7, batchOf(10), 1)
    whole.machine.flush()
    t.after(withIncrement(0))
    for (const result of expected) {
      const machine = new StateMachine(split.rows, commands)
      assert.deepEqual(machine.applyEntry(7, batchOf(10), 1), [result])
      assert.ok(machine.revision >= result.revision)
      machine.flush()
    }
    assert.deepEqual(split.dump(), whole.dump())
  })

  it('is forgotten if another entry takes its place', t => {
    t.after(withIncrement(0))
    for (const [entry, term, count] of [
      [emptyBytes, 1, '1'],
      [batchOf(10), 2, '3'],
    ] as const) {
      const shard = new Shard()
      shard.machine.applyEntry(7, batchOf(10), 1)
      shard.machine.apply(7, entry, term)
      assert.deepEqual([shard.machine.isSplit, shard.call('GET', 'a')], [false, count])
    }
  })

  it('does not pass for the checkpoint of the barrier in front of it', async t => {
    t.after(withIncrement(1))
    const { host, replica, send } = await leader(each =>
      Object.assign(each, { memtablesBytesMax: 64 * kibibyte }),
    )
    const index = replica().proposeVerify()!
    await host.run(1_000, () => replica().marks.verified !== null)
    assert.ok(replica().marks.isAt(index))
    const outcomes = bitmaps(8, 64 * kibibyte).map(each => send([each]))
    await host.run(1_000, () => outcomes[1]!.length > 0)
    assert.deepEqual([replica().state.checkpointed?.index, replica().marks.isAt(index)], [index, false])
  })
})

it('the memtables of many shards stay near their limit while small writes create large values', async t => {
  const [valueBytes, memtablesBytesMax, shards] = [32 * kibibyte, 128 * kibibyte, 20]
  t.after(withIncrement(valueBytes))
  const { host } = await leader(each => Object.assign(each, { memtablesBytesMax }))
  for (let id = 2; id <= shards; id++) await host.found(id, id)
  const replicas = [...host.host.all()]
  const outcomes: boolean[] = []
  const settle = ({ ok }: { ok: boolean }) => void outcomes.push(ok)
  for (const replica of replicas) {
    for (const each of bitmaps(5, valueBytes))
      replica.enqueueWrite({
        operations: [each],
        session: null,
        level: 10,
        deadline: host.world.nowMs + 5_000,
        settle,
      })
    host.host.touch(replica)
  }
  await host.run(5_000, () => {
    assert.ok(replicas.reduce((sum, each) => sum + each.unwrittenBytes, 0) < 2 * memtablesBytesMax)
    return outcomes.length === 5 * shards
  })
  assert.deepEqual(outcomes, Array(5 * shards).fill(true))
})

describe('a write that would change more than 65 MiB', () => {
  const operations = bitmaps(9, 8 * 1024 * kibibyte)

  it('is rejected as a whole from feature level 10, and a value counts once however often it changes', () => {
    const outcomeOf = (level: number, given: readonly Operation[]) => {
      const shard = Object.assign(new Shard(), { level })
      const applied = shard.applyOperations(given)
      return [applied.kind === 'rejected' ? applied.error.code : 'applied', shard.call('DBSIZE')]
    }
    assert.deepEqual(outcomeOf(10, operations), ['TOO_LARGE', 0])
    assert.deepEqual(outcomeOf(9, operations), ['applied', 9])
    const appends = operations
      .slice(1)
      .map(({ args }) => ({ command: 'SETBIT', args: [args[0]!, args[2]!, args[2]!] }))
    assert.deepEqual(outcomeOf(10, [...operations.slice(1), ...appends]), ['applied', 8])
  })

  it('fails its piece, unless that is committed', () => {
    const positioned = operations.map((each, position) => ({ ...each, position }))
    const piece = {
      timeMs: 1,
      seed: 0,
      level: 10,
      isIndependent: true,
      isTried: true,
      operations: positioned,
    }
    const run = (isCommitted: boolean) =>
      runToEnd(
        Object.assign(PieceRunner.dry(new MemoryRows(), commands, 1, 1), { isCommitted }).runAll(piece),
      )
    assert.throws(() => run(false), rejection('TOO_LARGE'))
    assert.doesNotThrow(() => run(true))
  })

  it('fails its script', async () => {
    const { host, send } = await leader()
    send(bitmaps(9, 16 * kibibyte))
    const outcomes = send([script(`for i = 1, 9 do redis.call('setbit', 'k' .. i - 1, 67108863, 1) end`)])
    await host.run(5_000, () => outcomes.length > 0)
    const outcome = outcomes[0]!
    assert.match(
      outcome.ok ? JSON.stringify(outcome.replies).slice(0, 500) : outcome.error.message,
      /too large/,
    )
    assert.equal(host.get(1, 'k1')?.length, 16 * kibibyte)
  })
})

describe('a batch of level 9 in the journal', () => {
  const [valueBytes, memtablesBytesMax, count] = [32 * kibibyte, 128 * kibibyte, 40]

  /** Restarts before any checkpoint has the batch. Returns the most memory, and whether a checkpoint was within the batch. */
  async function replay() {
    const { host, replica } = await leader(each =>
      Object.assign(each, { level: 9, raft: { ...each.raft, limits: {} } }),
    )
    const append = op('APPEND', 'log', 'a')
    const outcomes = [append, ...bitmaps(count, valueBytes)].map(each => {
      const outcome: boolean[] = []
      const settle = ({ ok }: { ok: boolean }) => void outcome.push(ok)
      replica().enqueueWrite({
        operations: [each],
        session: null,
        level: 9,
        deadline: Number.POSITIVE_INFINITY,
        settle,
      })
      return outcome
    })
    host.host.touch(replica())
    await host.run(1_000, () => outcomes.at(-1)!.length > 0)
    const { appliedIndex } = replica()
    host.kill()
    host.memtablesBytesMax = memtablesBytesMax
    host.start()
    const { state } = replica()
    const { checkpoint } = state
    let wasSplit = false
    let bytes = 0
    state.checkpoint = meta => {
      wasSplit ||= replica().isSplit
      bytes = Math.max(bytes, replica().unwrittenBytes)
      return checkpoint.call(state, meta)
    }
    await host.run(60_000, () => {
      bytes = Math.max(bytes, replica().unwrittenBytes)
      return replica().appliedIndex >= appliedIndex
    })
    assert.deepEqual([host.get(1, 'log'), host.get(1, `k${count - 1}`)?.length], ['a', valueBytes])
    return { isBounded: bytes < 2 * memtablesBytesMax, wasSplit }
  }

  it('is split like any other', async t => {
    t.after(withIncrement(valueBytes))
    assert.deepEqual(await replay(), { isBounded: true, wasSplit: true })
  })
})
