import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { type Call, type CallResult, newBatchReport, plainCall } from '../../../../src/cluster/node/ports.ts'
import { applied, type CallOutcome, notSent } from '../../../../src/cluster/node/routing/call-outcome.ts'
import type { Coordinator, ProcedureRun } from '../../../../src/cluster/node/transactions/coordinator.ts'
import { Scheduler, type SchedulerOptions } from '../../../../src/cluster/node/transactions/scheduler.ts'
import type { Trial } from '../../../../src/cluster/node/transactions/trial/ports.ts'
import { stalledError } from '../../../../src/cluster/shard/jobs/stalls.ts'
import { nil } from '../../../../src/core/commands/shared/replies.ts'
import { fixedSharding } from '../../../support/fixed-sharding.ts'

const timeoutMs = 5_000

/** A scheduler whose commits end when the test says so. All jobs write one key. */
function scheduling() {
  const commits: { readonly run: ProcedureRun; readonly end: (outcome: CallOutcome) => void }[] = []
  const state = { nowMs: 0, resume: (_: CallOutcome) => {}, events: [] as string[] }
  const coordinator = { runProcedure: run => new Promise(end => commits.push({ run, end })) } as Coordinator
  const host = { delays: { shortestWaitMs: 0 } }
  const options = {
    clock: { now: () => state.nowMs },
    timeoutMsMax: timeoutMs,
    sharding: fixedSharding(8),
    host,
  }
  const awaitWritable = () => new Promise(resume => Object.assign(state, { resume }))
  const parts = { coordinator, steps: { awaitWritable }, resolver: { isLockedFor: () => false } }
  const scheduler = new Scheduler({ ...options, ...parts } as unknown as SchedulerOptions)
  const add = (name: string, ...shards: number[]) => {
    const batch = newBatchReport({ isStepwise: true, mayBeMerged: true })
    const call: Call = { ...plainCall('KEY.EXEC', [], timeoutMs), isSessionOwn: true, batch }
    const procedure = () => {
      state.events.push(`run ${name}`)
      return nil
    }
    scheduler.add({
      kind: 'procedure',
      call,
      locks: new Map([['key', true]]),
      shards: new Set(shards),
      commitKind: 'procedure',
      operations: 1,
      bytes: 1,
      queuedMs: state.nowMs,
      run: { deadline: state.nowMs + timeoutMs, procedure, keys: [], retried: null },
      settle: ({ status }) => state.events.push(`${name} ${status}`),
    })
  }
  /** Runs the trial of the oldest commit, and ends the commit. */
  const end = async (failure?: CallOutcome) => {
    const commit = commits.shift()!
    const result: CallResult = {
      reply: await commit.run.procedure({ takeUsedShards: () => new Set<number>() } as unknown as Trial),
      revision: 1,
      lagMs: 0,
    }
    commit.end(failure ?? applied(result))
    await setImmediate()
  }
  return { state, add, end }
}

describe('the scheduler of transactions', () => {
  it('does not count the time behind transactions that are applied', async () => {
    const { state, add, end } = scheduling()
    for (const name of ['first', 'second']) add(name, 0, 1)
    state.nowMs = timeoutMs + 1
    await end()
    await end()
    assert.equal(state.events.at(-1), 'second applied')
  })

  it('parks a queued transaction whose shard has become slow', async () => {
    const { state, add, end } = scheduling()
    for (const name of ['first', 'queued']) add(name, 0, 1)
    add('other', 0, 2)
    await end(notSent(stalledError(1)))
    await end()
    assert.deepEqual(state.events, ['run first', 'run other', 'other applied'])
  })

  it('never runs a transaction that it has reported as not applied', async () => {
    const { state, add, end } = scheduling()
    for (const name of ['first', 'late']) add(name, 0, 1)
    state.nowMs = 2_000
    add('patient', 0, 1)
    await end(notSent(new RoundhouseError('NOT_READY', { why: 'a test' })))
    state.nowMs = timeoutMs + 100
    await end(notSent(stalledError(1)))
    add('other', 0, 2)
    state.resume(applied({ reply: nil, revision: 1, lagMs: 0 }))
    await setImmediate()
    await end()
    await end()
    assert.deepEqual(
      state.events.filter(each => each.includes('late')),
      ['late notSent'],
    )
    assert.equal(state.events.at(-1), 'patient applied')
  })
})
