import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { RoundhouseError } from '../../../../src/base/errors.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { TurnBudget } from '../../../../src/base/lib/turn-budget.ts'
import { loadRoundsMax } from '../../../../src/cluster/shard/loop/prefetcher.ts'
import { replayMsMax } from '../../../../src/cluster/shard/loop/recovery.ts'
import { LoadingEntries } from '../../../../src/cluster/shard/writes/cold-writes.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import type { Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { sweepEnvelope } from '../../../../src/core/commands/machine/machine.ts'
import { Rehearsal } from '../../../../src/core/commands/machine/rehearsal.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { endOf, prefixes, systemRows } from '../../../../src/core/keyspace/rows/rows.ts'
import type { Entry } from '../../../../src/core/raft/types.ts'
import { Memtable } from '../../../../src/storage/state/memtable.ts'
import { textOf } from '../../../sim/client.ts'
import { SlowCache } from '../../../storage/state/slow-cache.ts'
import { leader, op, script } from '../leader.ts'

const names = Array.from({ length: 20 }, (_, i) => `k${i}`)

/** A leader whose rows are all on a disk that finishes loads only when the test says so. */
async function coldLeader(capacity = 1_000) {
  const pending: (() => void)[] = []
  const disk = { isHeld: false }
  const schedule = (run: () => void) =>
    disk.isHeld ? pending.push(run) : host.incarnation.clock.soon(0.1, run)
  const cache = new SlowCache({ random: new Prng(1), schedule, capacity })
  const { host, replica, send, outcomeOf } = await leader(each => {
    each.cache = cache
    each.raft = { ...each.raft, limits: {} }
  })
  await outcomeOf(send([op('MSET', ...names.flatMap(name => [name, name]))]))
  // The long field keeps the hash in rows.
  await outcomeOf(send([op('HSET', 'h', ...[...names, 'z'.repeat(513)].flatMap(name => [name, name]))]))
  await host.waitFor(host.host.checkpointer.checkpoint(replica()))
  const read = ({ command, args }: Operation) => {
    const outcomes: Settled[] = []
    const settle = (outcome: Settled) => void outcomes.push(outcome)
    replica().enqueueRead({
      command: commands.get(command)!,
      args,
      deadline: host.world.nowMs + 5_000,
      settle,
    })
    host.host.touch(replica())
    return outcomes
  }
  const resume = () => {
    disk.isHeld = false
    for (const run of pending.splice(0)) run()
  }
  cache.evictAll()
  await outcomeOf(read(op('GET', 'k0')))
  cache.loads.length = 0
  return { host, replica, send, read, outcomeOf, cache, disk, resume }
}

const resultsOf = (outcomes: readonly Settled[]) =>
  outcomes.map(each => (each.ok ? textOf(each.replies[0]!) : (each.error as RoundhouseError).code))

describe('a replica whose rows are not in memory', () => {
  it('serves other reads while a read or a write waits for the disk', async () => {
    const { host, send, read, outcomeOf, disk, resume } = await coldLeader()
    disk.isHeld = true
    const [cold, write] = [read(op('GET', 'k1')), send([op('APPEND', 'k2', '!')])]
    await host.run(100)
    assert.equal(await outcomeOf(read(op('GET', 'k0'))), 'k0')
    assert.deepEqual([cold, write], [[], []])
    resume()
    assert.deepEqual([await outcomeOf(cold), await outcomeOf(write)], ['k1', '3'])
  })

  it('repeats no rehearsal in a turn that has no time left', async t => {
    const { host, read, outcomeOf, disk, resume } = await coldLeader()
    disk.isHeld = true
    const reads = names.slice(1).map(name => read(op('GET', name)))
    await host.run(100)
    const rehearsals = t.mock.method(Rehearsal.prototype, 'read').mock
    const isSpent = t.mock.getter(TurnBudget.prototype, 'isSpent', () => true).mock
    resume()
    isSpent.restore()
    assert.equal(rehearsals.callCount(), 0)
    for (const [i, each] of reads.entries()) assert.equal(await outcomeOf(each), names[i + 1])
  })

  it('keeps a write on cached rows behind an earlier one that waits', async () => {
    const { host, send, outcomeOf, disk, resume } = await coldLeader()
    disk.isHeld = true
    send([op('APPEND', 'k1', '!'), op('APPEND', 'k0', 'a')])
    const second = send([op('APPEND', 'k0', 'b')])
    await host.run(100)
    resume()
    await outcomeOf(second)
    assert.equal(host.get(1, 'k0'), 'k0ab')
  })

  it('loads independent rows together, and dependent ones in turn', async () => {
    const { read, outcomeOf, cache } = await coldLeader()
    await outcomeOf(read(op('MGET', ...names)))
    assert.deepEqual(cache.loads.splice(0), [names.length - 1])
    await outcomeOf(read(op('HMGET', 'h', ...names)))
    assert.ok(
      cache.loads.length <= 3 && cache.loads[0] === 1 && cache.loads[1]! >= names.length,
      `${cache.loads}`,
    )
  })

  it('loads the rows of a script, whose writes take effect once', async () => {
    const { host, send, outcomeOf, cache } = await coldLeader()
    const body = `return redis.call('append', redis.call('hget', 'h', 'k7') or 'other', '!')`
    await outcomeOf(send([script(body)]))
    assert.deepEqual([host.get(1, 'k7'), host.get(1, 'other')], ['k7!', null])
    assert.ok(cache.hasRow(1, 'kk7'))
  })

  it('keeps its system rows cached while calls wait for the disk', async () => {
    const { host, read, outcomeOf, cache } = await coldLeader()
    await host.run(2_000)
    cache.evictAll()
    await outcomeOf(read(op('GET', 'k1')))
    await host.run(2_000)
    assert.ok(cache.hasRow(1, systemRows.databases))
  })

  it('runs a call whose pages never fit in the cache together', async () => {
    const { read, outcomeOf, cache } = await coldLeader(1)
    assert.equal(await outcomeOf(read(op('HGET', 'h', 'k3'))), 'k3')
    assert.equal(cache.loads.length, loadRoundsMax)
  })

  it('rejects waiting calls once, at their deadline or when it closes', async () => {
    const { host, replica, send, read, disk, resume } = await coldLeader()
    disk.isHeld = true
    const late = [read(op('GET', 'k1')), send([op('APPEND', 'k2', '!')])]
    await host.run(6_000)
    const closed = [read(op('GET', 'k3')), send([op('APPEND', 'k4', '!')])]
    await host.run(10)
    replica().close(replica().notLeader())
    resume()
    await host.run(100)
    assert.deepEqual(late.map(resultsOf), [['NOT_READY'], ['NOT_READY']])
    assert.deepEqual(closed.map(resultsOf), [['NOT_LEADER'], ['NOT_LEADER']])
    assert.deepEqual([host.get(1, 'k2'), host.get(1, 'k4')], ['k2', 'k4'])
  })

  it('loads the rows of all entries that it replays at once, before it applies them', async () => {
    const { host, replica, send, outcomeOf, cache, disk, resume } = await coldLeader()
    for (const name of names) await outcomeOf(send([op('APPEND', name, '!')]))
    cache.evictAll()
    cache.loads.length = 0
    disk.isHeld = true
    await host.restart()
    assert.ok(replica().isLoadingEntries && cache.loads.length >= names.length)
    assert.equal(host.get(1, 'k0'), 'k0')
    resume()
    await host.run(100)
    assert.deepEqual(
      names.map(name => host.get(1, name)),
      names.map(name => `${name}!`),
    )
  })

  it('rehearses slow entries a few at a time', async t => {
    const { host, send, outcomeOf, cache, disk } = await coldLeader()
    for (const name of names) await outcomeOf(send([op('INCRBY', `${name}:count`, '1')]))
    const rehearsals = t.mock.method(Rehearsal.prototype, 'write').mock
    const { holds } = LoadingEntries.prototype
    const counts: number[] = []
    t.mock.method(LoadingEntries.prototype, 'holds', function (this: LoadingEntries, entry: Entry) {
      const before = rehearsals.callCount()
      const isHeld = holds.call(this, entry)
      counts.push(rehearsals.callCount() - before)
      return isHeld
    })
    cache.evictAll()
    disk.isHeld = true
    await host.restart()
    assert.equal(Math.max(...counts), 1)
  })

  it('rehearses each sweep of a series on the rows that the previous one has left', async t => {
    const { host, replica } = await coldLeader()
    const rehearsals = t.mock.method(Rehearsal.prototype, 'write').mock
    const indexes = [1, 2, 3].map(
      rows => replica().writes.proposeOwn(sweepEnvelope(replica().stampMs()!, rows, host.level))!,
    )
    host.host.touch(replica())
    await host.run(1_000, () => replica().appliedIndex === indexes.at(-1))
    const revisions = new Set(rehearsals.calls.map(({ arguments: [stage] }) => stage.revision + 1))
    assert.deepEqual([...revisions], indexes)
  })

  it('does not pass over the tombstones of earlier sweeps in a rehearsal', async t => {
    const { host, replica, send, outcomeOf } = await coldLeader()
    const keys = Array.from({ length: 400 }, (_, i) => `expiring:${i}`)
    await outcomeOf(send(keys.map(key => op('SET', key, '', 'PX', '60000'))))
    await host.waitFor(host.host.checkpointer.checkpoint(replica()))
    const dueRows = () => [...replica().state.range(prefixes.due, endOf(prefixes.due))].length
    const { range } = Memtable.prototype
    let passed = 0
    t.mock.method(Memtable.prototype, 'range', function (this: Memtable, from: string, to: string) {
      return range.call(this, from, to).filter(() => ++passed > 0)
    })
    host.world.nowMs += 60_000
    for (let i = 0; i < keys.length / 4; i++)
      replica().writes.proposeOwn(sweepEnvelope(replica().stampMs()!, 4, host.level))
    host.host.touch(replica())
    await host.run(5_000, () => replica().appliedIndex === replica().raft.lastIndex)
    assert.ok(passed < 10 * keys.length, `${passed}`)
    assert.equal(dueRows(), 0)
  })

  it('reports a replay until it is applied, but only for a limited time', async () => {
    const { host, send, outcomeOf, cache, disk, resume } = await coldLeader()
    for (const name of names) await outcomeOf(send([op('APPEND', name, '!')]))
    for (const finish of [resume, () => host.run(replayMsMax)]) {
      cache.evictAll()
      disk.isHeld = true
      await host.restart()
      await host.run(100)
      assert.equal(host.host.recovery.isReplaying, true)
      await finish()
      await host.run(100)
      assert.equal(host.host.recovery.isReplaying, false)
    }
  })
})
