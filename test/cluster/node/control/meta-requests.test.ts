import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { outcomeUnknown, RoundhouseError } from '../../../../src/base/errors.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { MetaRequests } from '../../../../src/cluster/node/control/meta-requests.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const timeoutMsMax = 1_000
const unknown = outcomeUnknown('the leader was deposed')
const noLeader = new RoundhouseError('NO_META_LEADER', { waitedMs: 0 })

type Request = (requests: MetaRequests) => Promise<unknown>
const create: Request = requests =>
  requests.decide(null, () => ({ command: 'META.STREAM.PLACE', request: {} }))
const extend: Request = requests => requests.execute('META.STREAM.EXTEND', {})
const find: Request = requests => requests.execute('META.STREAM.FIND', {})

/** Returns the code with which the request ends if its attempts fail with `errors`, of which the last one repeats. */
async function codeAfter(request: Request, ...errors: Error[]): Promise<string> {
  const clock = new ManualClock()
  const requests = new MetaRequests({
    clock,
    random: new Prng(1),
    pauses: { count: 0 },
    timeoutMsMax,
    timeMs: () => 0,
    send: () => Promise.reject(errors.length > 1 ? errors.shift() : errors[0]),
  })
  const code = request(requests).then(
    () => 'success',
    (error: RoundhouseError) => error.code,
  )
  await clock.pass(2 * timeoutMsMax)
  return await code
}

describe('a request to the meta shard', () => {
  it('reports an unknown outcome if an earlier attempt at a write may still commit', async () => {
    const storageFailed = new RoundhouseError('STORAGE_FAILED', { what: 'the journal', why: 'EIO' })
    for (const write of [create, extend])
      for (const first of [unknown, storageFailed])
        for (const later of [noLeader, new RoundhouseError('DOUBLING', {})])
          assert.equal(await codeAfter(write, noLeader, first, later), 'OUTCOME_UNKNOWN')
  })

  it('reports a later rejection only if a session has stored it for the earlier attempt too', async () => {
    const missing = new RoundhouseError('NO_SUCH_STREAM', { stream: 'orders' })
    assert.equal(await codeAfter(create, unknown, missing), 'NO_SUCH_STREAM')
    assert.equal(await codeAfter(extend, unknown, missing), 'OUTCOME_UNKNOWN')
  })

  it('reports its last error if it cannot have changed anything', async () => {
    assert.equal(await codeAfter(create, noLeader), 'NO_META_LEADER')
    assert.equal(await codeAfter(find, unknown, noLeader), 'NO_META_LEADER')
  })
})
