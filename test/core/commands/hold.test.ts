import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { runJob } from '../../../src/core/commands/effects/runner.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { decodeResult } from '../../../src/core/commands/shared/entry-result.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { rejection, Shard, sessionId, toBytes } from './shard.ts'

function heldShard(): Shard {
  const shard = new Shard()
  shard.call('SET', 'a', '1')
  shard.call('SHARD.HOLD', '2')
  return shard
}

describe('a held shard', () => {
  it('rejects writes, linearizable and stale reads, and jobs of the leader, also after a restart', () => {
    const shard = heldShard()
    assert.throws(() => shard.call('SET', 'a', '2'), rejection('RESTORING'))
    assert.throws(() => shard.call('GET', 'a'), rejection('RESTORING'))
    const restarted = new StateMachine(shard.rows, commands)
    const stale = restarted.read(commands.get('GET')!, [toBytes('a')], {
      wallNowMs: null,
      nowMs: shard.nowMs,
    })
    assert.equal(stale.kind === 'rejected' && stale.error.code, 'RESTORING')
    const job = {
      operations: [shard.operation('SET', 'a', '2')],
      isIndependent: true,
      database: 0,
      level: shard.level,
      revision: 9,
      term: 1,
      nowMs: shard.nowMs,
      logClockMs: shard.nowMs,
      isOutOfSpace: false,
    }
    const { changes, result, isFinal } = runJob(shard.rows, commands, job, { check() {}, reserve() {} })
    assert.deepEqual([changes.length, decodeResult(result).kind, isFinal], [0, 'rejected', false])
    shard.call('SHARD.RELEASE', '2')
    assert.equal(shard.call('GET', 'a'), '1')
  })

  it('admits no Redis command, and none that prepares, commits or reads for a transaction or a script', () => {
    const shard = heldShard()
    const names = ['TXN.PREPARE', 'TXN.COMMIT', 'TXN.READ', 'TXN.DRAW', 'SCRIPT.RUN', 'SCRIPT.READ']
    for (const { name, redis } of commands.values()) {
      if (redis === undefined && !names.includes(name)) continue
      const applied = shard.applyOperations([{ command: name, args: [] }])
      assert.equal(applied.kind === 'rejected' && applied.error.code, 'RESTORING', name)
    }
  })

  it('runs a rejected write when its session sends it again after the release', () => {
    const shard = heldShard()
    const session = { id: sessionId(shard.nowMs), sequence: 1, ackedBelow: 1 }
    const increment = () => shard.applyOperations([shard.operation('INCR', 'a')], session).kind
    assert.equal(increment(), 'rejected')
    shard.call('SHARD.RELEASE', '2')
    assert.deepEqual([increment(), shard.call('GET', 'a')], ['replies', '2'])
  })

  it('ignores the late requests of a rewind that has ended or was replaced', () => {
    const shard = heldShard()
    const image = String(shard.call('IMAGE.OPEN', 'a', '2'))
    assert.throws(() => shard.call('SHARD.HOLD', '1'), rejection('RESTORE_ENDED'))
    shard.call('SHARD.RELEASE', '1')
    for (const args of [[], ['1']])
      assert.throws(() => shard.call('IMAGE.OPEN', 'a', ...args), rejection('RESTORE_ENDED'))
    shard.call('SHARD.RELEASE', '2')
    assert.throws(() => shard.call('SHARD.HOLD', '2'), rejection('RESTORE_ENDED'))
    assert.throws(() => shard.call('IMAGE.OPEN', 'a', '2'), rejection('RESTORE_ENDED'))
    assert.throws(() => shard.call('IMAGE.PRUNE', 'a', image, '0', '', ''), rejection('NO_SUCH_TRANSFER'))
    const ordinary = String(shard.call('IMAGE.OPEN', 'a'))
    assert.throws(() => shard.call('IMAGE.PRUNE', 'a', ordinary, '0', '', ''), rejection('INVALID_ARGUMENT'))
    assert.equal(shard.call('GET', 'a'), '1')
  })

  it('prunes one prefix of one database in steps', () => {
    const shard = new Shard()
    const keys = Array.from({ length: 2_500 }, (_, i) => `job:${i}`)
    for (const database of [0, 3]) {
      shard.database = database
      for (const key of [...keys, 'job', 'job;']) shard.call('SET', key, 'x')
    }
    shard.database = 0
    shard.call('SHARD.HOLD', '1')
    const image = String(shard.call('IMAGE.OPEN', 'a', '1'))
    const steps: string[] = []
    for (let from: string | undefined = ''; from !== undefined; ) {
      const [deleted, next] = shard.call('IMAGE.PRUNE', 'a', image, '3', 'job:', from) as string[]
      steps.push(deleted!)
      from = next
    }
    shard.call('SHARD.RELEASE', '1')
    assert.deepEqual([steps, shard.call('DBSIZE')], [['1000', '1000', '500'], 2_502])
    shard.database = 3
    assert.equal(shard.call('DBSIZE'), 2)
  })
})
