import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RemoteError } from '../../../src/base/errors.ts'
import type { Call } from '../../../src/cluster/node/ports.ts'
import { costInReport } from '../../../src/cluster/node/slow-log/timeline.ts'
import { Trace } from '../../../src/cluster/node/slow-log/trace.ts'
import { reportIn } from '../../../src/core/commands/machine/call-codec.ts'
import { CallCosts, costLimits } from '../../../src/wire/shared/call-costs.ts'
import { idleSlowLog } from '../../cluster/node/idle-slow-log.ts'
import { ManualClock } from '../../support/manual-clock.ts'

describe('the expected cost of a call', () => {
  it('rises to the cost of the first slow call of its kind, and of no other kind', () => {
    const costs = new CallCosts()
    costs.note(3_000, 'EVALSHA')
    assert.deepEqual([costs.expectedMs(0.1, 'EVALSHA'), costs.expectedMs(0.1, 'GET')], [3, 0.1])
  })

  it('is never below the estimate', () => {
    const costs = new CallCosts()
    costs.note(3_000)
    assert.equal(costs.expectedMs(5), 5)
  })

  it('returns to the estimate after cheap calls, however long one call has taken', () => {
    const costs = new CallCosts()
    costs.note(60_000_000)
    assert.equal(costs.expectedMs(0.1), costLimits.callMsMax)
    for (let i = 0; i < 15; i++) costs.note(30)
    assert.equal(costs.expectedMs(0.1), 0.1)
  })

  it('includes what a leader has done for a forwarded call, unless that is little', () => {
    const slowLog = idleSlowLog(new ManualClock())
    const end = (hops: number, trace: Trace, us: number) => {
      trace.charge(us)
      return slowLog.end({ hops, trace } as Call, new RemoteError('SCRIPT_ERROR', 'any outcome'), 0, 1)
    }
    const expectedMs = (leaderUs: number) => {
      const costs = new CallCosts()
      const report = reportIn(end(1, new Trace(), leaderUs))
      end(0, new Trace('grpc', 'shop', null, '', costs), costInReport(report))
      return costs.expectedMs(0)
    }
    assert.deepEqual([expectedMs(400), expectedMs(3_000)], [0, 3])
  })

  it('leaves out a read that has run in a thread', () => {
    const trace = new Trace()
    trace.charge(200)
    trace.charge(50_000, true)
    assert.deepEqual([trace.delayingUs, trace.takeCostUs(), trace.delayingUs], [200, 50_200, 0])
  })
})
