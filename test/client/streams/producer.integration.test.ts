import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Harness, startServer } from '../../wire/grpc/harness.ts'

describe('a produce that times out', () => {
  let h: Harness
  let client: Client
  before(async () => {
    h = await startServer()
    client = await connect({ addresses: [h.address], timeout: 20_000 })
    await client.streams.create('orders')
  })
  after(async () => {
    await client.destroy()
    await h.close()
  })

  /** Produces beside a call with a longer timeout, so that the attempt of their batch outlasts this call. */
  async function produceUntilTimeout(fail: () => void): Promise<void> {
    let release = () => {}
    const released = new Promise<void>(resolve => {
      release = resolve
    })
    h.service.streams.onProduce = () => {
      fail()
      return released
    }
    const patient = client.produce('orders', 'a', { partition: 0 })
    try {
      await client.with({ timeout: 1_500 }).produce('orders', 'b', { partition: 0 })
    } finally {
      release()
      await patient
    }
  }

  it('reports the error that left its outcome unknown, also if a retry is in flight', async () => {
    let attempts = 0
    const failOnce = () => {
      if (++attempts === 1) throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the leader changed' })
    }
    await assert.rejects(produceUntilTimeout(failOnce), {
      code: 'OUTCOME_UNKNOWN',
      outcome: 'unknown',
      message: /the leader changed/,
    })
  })

  it('reports DEADLINE if no node has responded', async () => {
    await assert.rejects(
      produceUntilTimeout(() => {}),
      { code: 'DEADLINE', outcome: 'unknown' },
    )
  })
})
