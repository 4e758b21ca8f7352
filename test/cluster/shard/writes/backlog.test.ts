import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import type { RaftLimits } from '../../../../src/cluster/shard/replica/replica-options.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { encodePrepare } from '../../../../src/core/commands/transactions/messages.ts'
import { noLocks, transactionIdBytes } from '../../../../src/core/keyspace/transactions/rows.ts'
import { SingleHost } from '../single-host.ts'

const slowMs = 20

/** A host that leads replicas 1 to 3, on which INCR and STRLEN take `slowMs`. */
async function slowHost(memtablesBytesMax = Number.POSITIVE_INFINITY, limits: RaftLimits = {}) {
  const host = Object.assign(new SingleHost(), { writeLevel: 1 })
  host.raft = { ...host.raft, limits: { ...host.raft.limits, ...limits } }
  host.memtablesBytesMax = memtablesBytesMax
  const slowed = (name: string): [string, Command] => {
    const command = commands.get(name)!
    const run: Command['run'] = (...args) => {
      host.world.nowMs += slowMs
      return command.run(...args)
    }
    return [name, { ...command, run }]
  }
  host.table = new Map([...commands, slowed('INCR'), slowed('STRLEN')])
  host.start()
  for (const id of [1, 2, 3]) await host.found(id, id)
  const increment = (replica: number, count: number) =>
    Array.from({ length: count }, () => host.propose(replica, 'INCR', 'n'))
  const timePut = async (replica: number) => {
    const startMs = host.world.nowMs
    assert.equal((await host.put(replica, 'k', 'v')).ok, true)
    return host.world.nowMs - startMs
  }
  return { host, increment, timePut }
}

describe('a shard with a backlog', () => {
  it('lets no write time out, and hardly delays another shard', async () => {
    const { host, increment, timePut } = await slowHost()
    const outcomes = increment(1, 15_000 / slowMs)
    await host.run(1_000)
    assert.ok((await timePut(3)) <= 5 * slowMs)
    await host.run(20_000, () => outcomes.at(-1)!.length > 0)
    assert.ok(outcomes.every(([outcome]) => outcome?.ok))
  })

  it('lets a write wait for a checkpoint that frees memory, but not for ever, and not a shard that needs little', async () => {
    const { host } = await slowHost(8 * 1024 * 1024)
    Object.defineProperty(host.host.checkpointer, 'holdsUpApply', { value: true })
    const outcomes = host.propose(1, 'SET', 'k', 'v'.repeat(8 * 1024))
    assert.equal((await host.put(2, 'small', 'v')).ok, true)
    await host.run(50_000)
    assert.equal(outcomes.length, 0)
    await host.run(15_000)
    assert.equal(outcomes[0]?.ok, false)
  })

  it('keeps the write of a quiet shard that waits behind it from timing out, unless later writes pass that one', async () => {
    const { host, increment } = await slowHost(undefined, { maxSizePerMsg: 128 })
    increment(1, 12_000 / slowMs)
    // As if the entry were still on its way to the followers.
    Object.defineProperty(host.host.replica(2)!, 'hasCommitted', { value: false })
    const outcomes = host.propose(2, 'SET', 'k', 'v')
    await host.run(13_000)
    assert.deepEqual([outcomes, host.host.replica(2)!.isBusyLeader], [[], true])
    for (let i = 0; i < 5; i++) {
      increment(1, 800 / slowMs)
      await host.run(1_000)
    }
    assert.equal(outcomes[0]?.ok, false)
  })

  it('takes turns with the others that have one', async () => {
    const { host, increment } = await slowHost()
    for (const replica of [1, 2, 3]) increment(replica, 100)
    await host.run(90 * slowMs)
    for (const replica of [1, 2, 3]) assert.ok(Math.abs(Number(host.get(replica, 'n')) - 30) <= 3)
  })

  it('can be read and checkpointed between entries that take several turns each', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(1, 1)
    const replica = host.host.replica(1)!
    const outcomes: Settled[] = []
    for (const name of 'abc') {
      // Each operation is an increment of its own.
      const args = new Array<Buffer>(512).fill(Buffer.from(name.repeat(3)))
      const operations = Array.from({ length: 40 }, (_, position) => ({ command: 'EXISTS', args, position }))
      const request = encodePrepare({
        id: name.repeat(transactionIdBytes),
        mayWait: false,
        isDry: true,
        frees: false,
        takes: false,
        piece: { timeMs: 0, seed: 1, level: 5, isIndependent: false, operations },
        primaryShard: 2,
        step: 0,
        locks: noLocks,
      })
      replica.enqueueWrite({
        operations: [{ command: 'TXN.PREPARE', args: request }],
        session: null,
        deadline: host.world.nowMs + 5_000,
        settle: outcome => void outcomes.push(outcome),
      })
    }
    host.host.touch(replica)
    assert.ok(await host.run(1_000, () => replica.isPartial))
    assert.ok(await host.run(1_000, () => !replica.isPartial))
    assert.equal(outcomes.length, 1)
    assert.ok(await host.run(1_000, () => outcomes.length === 3))
    assert.ok(outcomes.every(({ ok }) => ok))
  })

  it('serves slow reads over many turns, in order and without a timeout', async () => {
    const { host, timePut } = await slowHost()
    const replica = host.host.replica(1)!
    const count = 8_000 / slowMs
    const served: (number | Settled)[] = []
    for (let i = 0; i < count; i++)
      replica.enqueueRead({
        command: host.table.get('STRLEN')!,
        args: [fromUtf8('k')],
        deadline: host.world.nowMs + 5_000,
        settle: outcome => void served.push(outcome.ok ? i : outcome),
      })
    host.host.touch(replica)
    assert.ok((await timePut(3)) < 1_000)
    await host.run(20_000, () => served.length === count)
    assert.deepEqual(served, [...Array(count).keys()])
  })
})
