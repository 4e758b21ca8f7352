import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Gathering } from '../../../../src/cluster/node/transactions/gathering.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

describe('a gathering', () => {
  it('gives the clients its whole time after the first reply, and no more after later ones', async () => {
    const clock = new ManualClock()
    const gathering = new Gathering({ clock, onEnd: () => {} })
    gathering.start(2, 10)
    for (let reply = 0; reply < 2; reply++) {
      await clock.pass(8)
      assert.equal(gathering.isWaiting, true)
      gathering.noteReply()
    }
    await clock.pass(2)
    assert.equal(gathering.isWaiting, false)
  })
})
