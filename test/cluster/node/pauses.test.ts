import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Pauses, pauseLimits } from '../../../src/cluster/node/pauses.ts'
import { ManualClock } from '../../support/manual-clock.ts'

const { pauseMsMin, roundMs, rounds, heldMsMax } = pauseLimits

it('a node holds requests once for each pause, for longer while it accepts connections, and not without end', async () => {
  const clock = new ManualClock()
  let dueMs = 0
  let resumed = 0
  const pauses = new Pauses(clock, () => dueMs)
  await clock.pass(pauseMsMin - 1)
  assert.equal(pauses.isWaking, false)
  await clock.pass(1)
  assert.equal(pauses.isWaking, true)
  pauses.hold(() => resumed++)
  await clock.pass(rounds * roundMs - 1)
  assert.equal(resumed, 0)
  await clock.pass(1)
  assert.deepEqual([resumed, pauses.isWaking, pauses.count], [1, false, 1])

  dueMs = 1
  let heldMs = 0
  for (; pauses.isWaking; heldMs += roundMs) {
    pauses.extend()
    await clock.pass(roundMs)
  }
  assert.deepEqual([heldMs, pauses.count], [heldMsMax, 2])
})
