import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Command } from '../../src/commands/command.ts'
import { effectsLevel } from '../../src/commands/effects/job.ts'
import type { Operation } from '../../src/commands/machine/envelope.ts'
import { requestArgs } from '../../src/commands/scripts/request.ts'
import { commands } from '../../src/commands/table.ts'
import type { RoundhouseError } from '../../src/errors.ts'
import { systemRows } from '../../src/keyspace/rows/rows.ts'
import type { SessionUse } from '../../src/keyspace/sessions.ts'
import { fromUtf8 } from '../../src/lib/bytes.ts'
import type { Settled } from '../../src/shard/proposal.ts'
import { sessionId } from '../commands/shard.ts'
import { textOf } from '../sim/client.ts'
import { SingleHost } from './single-host.ts'

const slowMs = 20
const keyCount = 200

const op = (command: string, ...args: string[]): Operation => ({ command, args: args.map(fromUtf8) })

function script(body: string): Operation {
  const args = requestArgs({
    routingKey: fromUtf8('k'),
    script: fromUtf8(body),
    form: 'body',
    keys: [],
    args: [],
    isReadOnly: false,
    isAllOrNothing: false,
    shardCount: 1,
    caller: 1,
    grants: null,
  })
  return { command: 'SCRIPT.RUN', args }
}

const largeWrite = script(`for i = 1, ${keyCount} do redis.call('incr', 'k' .. i) end`)

/** A host that leads replica 1. Its chunks hold a few rows each, and INCRBY takes `slowMs`. */
async function leader(prepare: (host: SingleHost) => void = () => {}) {
  const host = new SingleHost()
  const disk = { isNearlyFull: false }
  const incrby = commands.get('INCRBY')!
  const run: Command['run'] = (...args) => {
    host.world.nowMs += slowMs
    return incrby.run(...args)
  }
  host.table = new Map([...commands, ['INCRBY', { ...incrby, run }]])
  host.raft = { ...host.raft, limits: { maxSizePerMsg: 128, maxUncommittedEntriesSize: 512 } }
  host.freeSpace = { isFull: () => false, isNearlyFull: () => disk.isNearlyFull, isOfUsers: () => true }
  prepare(host)
  host.start()
  await host.found(1, 1)
  const replica = () => host.host.replica(1)!
  const send = (operations: readonly Operation[], session: SessionUse | null = null) => {
    const outcomes: Settled[] = []
    const deadline = host.world.nowMs + 5_000
    const settle = (outcome: Settled) => void outcomes.push(outcome)
    replica().enqueueWrite({ operations, session, level: effectsLevel, deadline, settle })
    host.host.touch(replica())
    return outcomes
  }
  /** Waits for the only outcome of a write, and returns its first reply or its error code. */
  const outcomeOf = async (outcomes: readonly Settled[]) => {
    await host.run(60_000, () => outcomes.length > 0)
    assert.equal(outcomes.length, 1)
    const outcome = outcomes[0]!
    if (outcome.ok) return textOf(outcome.replies[0]!)
    assert.ok(outcome.isDefinite)
    return (outcome.error as RoundhouseError).code
  }
  const session: SessionUse = { id: sessionId(Math.floor(host.world.wallMs)), sequence: 1, ackedBelow: 1 }
  const hasChunks = () => replica().state.get(systemRows.chunks) !== undefined
  const ends = () => [host.get(1, 'k1'), host.get(1, `k${keyCount}`)]
  return { host, disk, replica, send, outcomeOf, session, hasChunks, ends }
}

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

describe('a write in chunks', () => {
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
        host.limits = { entriesBetweenCheckpointsMax: 1, busySharesMax: 1 }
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
