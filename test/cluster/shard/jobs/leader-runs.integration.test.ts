import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { BrokenInvariant } from '../../../../src/base/lib/assert.ts'
import { TurnBudget } from '../../../../src/base/lib/turn-budget.ts'
import { countdown } from '../../../../src/cluster/node/routing/located-call.ts'
import { localLongRunner } from '../../../../src/cluster/shard/jobs/local-long-runner.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import { Outlasted } from '../../../../src/core/commands/scripts/supervision.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { largeWrite, leader, op, script, slowMs } from '../leader.ts'
import type { SingleHost } from '../single-host.ts'

describe('a batch on a nearly full disk', () => {
  it('does not build on a write that it has rejected', async () => {
    const { disk, send, outcomeOf, session } = await leader()
    const push = [op('RPUSH', 'list', 'a', 'b')]
    await outcomeOf(send(push, session))
    disk.isNearlyFull = true
    const rejected = send([script("redis.call('rpush', 'list', 'rejected')")])
    const repeated = send(push, session)
    const popped = send([op('RPOP', 'list')])
    assert.equal(await outcomeOf(rejected), 'DISK_FULL')
    assert.equal(await outcomeOf(repeated), '2')
    assert.equal(await outcomeOf(popped), 'b')
  })

  it('loads a script', async () => {
    const { disk, send, outcomeOf } = await leader()
    const load = () => send([op('SCRIPT.PUT', 'k', 'return 1', 'loaded')])
    disk.isNearlyFull = true
    const loaded = load()
    await outcomeOf(loaded)
    assert.equal(loaded[0]!.ok, true)
  })

  it('ends with its turn even if it has rejected every write', async () => {
    const { host, disk, send, outcomeOf } = await leader()
    disk.isNearlyFull = true
    const all = Array.from({ length: 10 }, () => send([op('INCRBY', 'n', '1'), script('return 1')]))
    const startMs = host.world.nowMs
    assert.equal(await outcomeOf(all[0]!), 'DISK_FULL')
    assert.ok(host.world.nowMs - startMs < 2 * slowMs)
    assert.equal(await outcomeOf(all.at(-1)!), 'DISK_FULL')
  })
})

describe('a command that fails', () => {
  const failing = (error: object) =>
    leader(host => {
      const fail = (name: string): [string, Command] => [
        name,
        {
          ...commands.get(name)!,
          run() {
            throw error
          },
        },
      ]
      host.table = new Map([...commands, fail('LREM'), fail('LPOS')])
      const corruption = new RoundhouseError('CORRUPT', { where: 'a thread', what: 'a row' })
      host.longRunner = { start: (_, done) => host.incarnation.clock.after(1, () => done(corruption)) }
    })

  function sendRead(host: SingleHost): Settled[] {
    const outcomes: Settled[] = []
    const replica = host.host.replica(1)!
    replica.enqueueRead({
      command: host.table.get('LPOS')!,
      args: op('LPOS', 'k', 'a').args,
      deadline: host.world.nowMs + 5_000,
      settle: outcome => void outcomes.push(outcome),
    })
    host.host.touch(replica)
    return outcomes
  }

  for (const access of ['read', 'write']) {
    const call = async (error: object) => {
      const { host, send, outcomeOf } = await failing(error)
      const code = await outcomeOf(access === 'read' ? sendRead(host) : send([op('LREM', 'k', '0', 'a')]))
      return { code, isQuarantined: host.host.replicas.quarantined.has(1) }
    }

    it(`stops the node if a ${access} has broken an invariant`, () =>
      assert.rejects(call(new BrokenInvariant('broken')), BrokenInvariant))

    it(`fails only that ${access} after any other fault`, async () =>
      assert.deepEqual(await call(new RangeError('fault')), { code: 'SCRIPT_ERROR', isQuarantined: false }))

    it(`quarantines the replica if a long ${access} meets corruption`, async () =>
      assert.equal((await call(new Outlasted())).isQuarantined, true))
  }
})

describe("a script whose caller's deadline passes while it waits for a thread", () => {
  for (const access of ['read', 'write'])
    it(`is dropped if it is a ${access}, and the next write runs`, async () => {
      const { host, replica, send, outcomeOf } = await leader(host => {
        host.longRunner = localLongRunner(commands, run => void host.incarnation.clock.after(500, run))
      })
      const { args } = script("for i = 1, 6e6 do end redis.call('incr', 'n')")
      const outcomes: Settled[] = []
      const request = {
        deadline: host.world.nowMs + 5_000,
        startLeftMs: countdown(host.incarnation.clock, 200),
        settle: (outcome: Settled) => void outcomes.push(outcome),
      }
      const operations = [{ command: 'SCRIPT.RUN', args }]
      if (access === 'read')
        replica().enqueueRead({ ...request, command: commands.get('SCRIPT.READ')!, args })
      else replica().enqueueWrite({ ...request, operations, session: null, level: host.level })
      const next = send([op('INCR', 'n')])
      assert.deepEqual([await outcomeOf(outcomes), await outcomeOf(next)], ['NOT_READY', '1'])
    })
})

describe('a write in chunks', () => {
  it('does not wait for memory once it is partly applied', async () => {
    const { host, replica, send, outcomeOf, ends } = await leader(host => {
      host.memtablesBytesMax = 1024 * 1024
    })
    Object.defineProperty(host.host.checkpointer, 'holdsUpApply', { get: () => replica().isPartial })
    await outcomeOf(send([largeWrite]))
    assert.deepEqual(ends(), ['1', '1'])
  })

  it('is proposed one chunk per turn while the turns are spent', async t => {
    const { host, replica, send, outcomeOf, ends } = await leader()
    t.mock.getter(TurnBudget.prototype, 'isSpent', () => true)
    const turns: number[] = []
    const { raft } = replica()
    const propose = raft.propose.bind(raft)
    t.mock.method(raft, 'propose', (data: Uint8Array) => {
      turns.push(host.host.counters.turns)
      return propose(data)
    })
    await outcomeOf(send([largeWrite]))
    assert.ok(turns.length > 2)
    assert.deepEqual([[...new Set(turns)], ends()], [turns, ['1', '1']])
  })

  it('is rejected if the disk becomes nearly full between them', async () => {
    const { host, disk, send, outcomeOf, hasChunks, ends } = await leader()
    const large = send([largeWrite])
    const deletion = send([op('UNLINK', 'other')])
    assert.ok(await host.run(1_000, hasChunks))
    disk.isNearlyFull = true
    assert.equal(await outcomeOf(large), 'DISK_FULL')
    assert.equal(await outcomeOf(deletion), '0')
    assert.equal(await outcomeOf(send([op('GETDEL', 'other')])), null)
    assert.deepEqual([ends(), hasChunks()], [[null, null], false])
  })

  it('is rejected if the log accepts none for a long time', async () => {
    const { send, outcomeOf, ends } = await leader(host => {
      host.uncommittedBytesMax = 0
    })
    assert.equal(await outcomeOf(send([largeWrite])), 'NOT_READY')
    assert.deepEqual(ends(), [null, null])
  })

  for (const moment of ['between them', 'while they are moved into place'])
    it(`is applied once if it is retried after a crash ${moment}`, async () => {
      const { host, replica, send, outcomeOf, session, hasChunks, ends } = await leader(host => {
        host.limits = { entriesBetweenCheckpointsMax: 1, activeSharesMax: 1 }
      })
      send([largeWrite], session)
      const isCheckpointed = () => hasChunks() && (replica().state.checkpointed?.index ?? 0) > 5
      const isBetween = moment === 'between them'
      assert.ok(await host.run(1_000, () => (isBetween ? isCheckpointed() : replica().isPartial)))
      await host.restart()
      await host.led(1)
      await host.run(100)
      assert.deepEqual([ends(), hasChunks()], [isBetween ? [null, null] : ['1', '1'], false])
      await outcomeOf(send([largeWrite], session))
      assert.deepEqual(ends(), ['1', '1'])
    })
})

describe('a batch of scripts', () => {
  /** The entries that 40 scripts of one millisecond take, if a commit takes this time. */
  async function entriesWith(commitMs: number): Promise<number> {
    const { host, replica, send, outcomeOf } = await leader(host => {
      const incr = commands.get('INCR')!
      const run: Command['run'] = (...args) => {
        host.world.nowMs += 1
        return incr.run(...args)
      }
      host.table = new Map([...commands, ['INCR', { ...incr, run }]])
      host.raft = { ...host.raft, limits: { maxSizePerMsg: 65_536, maxUncommittedEntriesSize: 1 << 20 } }
    })
    Object.defineProperty(host.host.delays, 'shortestWaitMs', { value: commitMs })
    const first = replica().raft.raft.log.lastIndex()
    Object.assign(host.incarnation.clock, { idleMs: () => commitMs * replica().raft.raft.log.lastIndex() })
    await outcomeOf(Array.from({ length: 40 }, () => send([op('INCR', 'n'), script('return 1')])).at(-1)!)
    return replica().raft.raft.log.lastIndex() - first
  }

  it('lasts longer behind a slow link, up to a limit', async () => {
    assert.ok((await entriesWith(1)) >= 10)
    assert.deepEqual([await entriesWith(60), await entriesWith(600)], [4, 4])
  })
})

describe('clients that pipeline slow jobs', () => {
  it('take turns, so that a quiet client waits for one job of each, and each keeps its order', async () => {
    const { host, send, outcomeOf } = await leader()
    const clients = ['a', 'b', 'c'].map(name => {
      const orderKey = {}
      return Array.from({ length: 30 }, () =>
        send([op('INCRBY', name, '1'), script('return 1')], null, orderKey),
      )
    })
    assert.equal(await outcomeOf(send([op('SET', 'quiet', '1')], null, {})), 'true')
    // Its write shares a batch with the next job.
    assert.deepEqual([host.get(1, 'a'), host.get(1, 'b'), host.get(1, 'c')], ['2', '1', '1'])
    for (const writes of clients)
      for (const [i, write] of writes.entries()) assert.equal(await outcomeOf(write), String(i + 1))
  })

  it('stay in front of a transaction that could lock their keys', async () => {
    const { send, outcomeOf } = await leader()
    const orderKey = {}
    const writes = Array.from({ length: 3 }, () =>
      send([op('INCRBY', 'a', '1'), script('return 1')], null, orderKey),
    )
    await outcomeOf(send([op('TXN.PREPARE', 'malformed')], null, {}))
    assert.ok(writes.every(outcomes => outcomes.length === 1))
  })
})
