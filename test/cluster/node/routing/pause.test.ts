import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { oneShard } from '../../../../src/base/api/slot.ts'
import { CallGate } from '../../../../src/cluster/node/routing/call-gate.ts'
import { drain, Pause } from '../../../../src/cluster/node/routing/pause.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

describe('a pause', () => {
  it('resumes the work in order when its last cause ends, however often each has started', () => {
    const pause = new Pause(new ManualClock())
    const resumed: number[] = []
    for (const cause of ['rewind', 'doubling', 'doubling'] as const) pause.start(cause)
    for (const each of [1, 2]) pause.wait(() => resumed.push(each))
    pause.end('doubling')
    pause.end('backup')
    assert.deepEqual([pause.isOn, resumed], [true, []])
    pause.end('rewind')
    assert.deepEqual([pause.isOn, resumed], [false, [1, 2]])
  })

  it('starts a caller that keeps the count before the calls that have entered the node later', async () => {
    const gate = new CallGate(new ManualClock(), () => oneShard)
    const started: string[] = []
    gate.hold('doubling')
    gate.close()
    const script = gate.keepCount(async () => started.push('script'))
    gate.requests.wait(() => started.push('request'))
    gate.calls.wait(() => started.push('call'))
    gate.open('doubling')
    await script
    assert.deepEqual(started, ['script', 'call', 'request'])
  })

  it('ends at the time limit of its latest start', async () => {
    const clock = new ManualClock()
    const pause = new Pause(clock)
    for (const _ of [1, 2]) {
      pause.start('backup', 100)
      await clock.pass(90)
    }
    assert.ok(pause.isOn)
    await clock.pass(20)
    assert.deepEqual([pause.isOn, clock.pending], [false, 0])
  })

  it('is not drained by a moment between two calls', async () => {
    const clock = new ManualClock()
    let polls = 0
    const drained = drain(clock, () => polls++ % 3 > 0, 100, 10)
    await clock.pass(200)
    assert.equal(await drained, false)
  })
})
