import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sleep } from '../../../../src/base/lib/clock.ts'
import { drainMsMax } from '../../../../src/cluster/node/backup/rewind-pause.ts'
import { Rewinds } from '../../../../src/cluster/node/backup/rewinds.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

/** Returns the seconds after which the hold starts, if a request runs for this many. */
async function heldAfter(seconds: number): Promise<number> {
  const clock = new ManualClock()
  const startedMs = clock.now()
  const leftMs = () => Math.max(0, startedMs + seconds * 1_000 - clock.now())
  const options = {
    clock,
    metadata: () => ({ settings: { shardCount: 0 } }),
    decide: async () => ({ response: { number: 1, phase: 'holding', seenMs: 0 } }),
    others: () => [],
    pause: { drain: () => sleep(clock, Math.min(drainMsMax, leftMs())) },
  }
  const rewinds = new Rewinds(options as unknown as ConstructorParameters<typeof Rewinds>[0])
  const request = { restoreId: 'a', note: '', selection: '', resumeCommand: [] }
  const held = rewinds.hold(request, null).then(() => (clock.now() - startedMs) / 1_000)
  for (let i = 0; i < 40; i++) await clock.pass(1_000)
  return Math.round(await held)
}

describe('a rewind', () => {
  it('holds the shards only once a slow request has ended', async () => assert.equal(await heldAfter(9), 9))
  it('starts although a node never drains', async () => assert.equal(await heldAfter(1_000), 30))
})
