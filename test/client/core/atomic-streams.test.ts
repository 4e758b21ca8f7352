import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { AtomicRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { toUtf8 } from '../../../src/base/lib/bytes.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { NodeLink } from '../../../src/client/core/node-link.ts'
import { securityWith } from '../../../src/client/core/tls.ts'
import type { CallResult } from '../../../src/cluster/node/ports.ts'
import { atomicReply } from '../../../src/core/commands/server/atomic.ts'
import { type Harness, startServer, until } from '../../wire/grpc/harness.ts'

const options = { security: securityWith(() => null), userAgent: 'test', retry: { attemptMs: 5_000 } }
const resultAt = (revision: number): CallResult => ({
  reply: atomicReply([{ kind: 'count', count: 1 }]),
  revision,
  lagMs: 0,
})

function increment(link: NodeLink, key: string, timeoutMs = 4_000, signal = new AbortController().signal) {
  const operation = { $case: 'command', value: { command: 'INCR', key } } as const
  return link.sendAtomic(AtomicRequest.create({ operations: [{ operation }] }), timeoutMs, signal)
}

describe('transactions on streaming calls', () => {
  let h: Harness
  let link: NodeLink
  let blocked = deferred<CallResult>()
  before(async () => {
    h = await startServer()
    h.service.onExecute = async ({ args }) => {
      const key = toUtf8(args[0]!)
      if (key === 'locked') return blocked.promise
      if (key === 'wrong') throw new RoundhouseError('WRONG_TYPE', { actual: 'list', wanted: 'string' })
      return resultAt(Number(key))
    }
    link = new NodeLink(h.address, options)
  })
  after(async () => {
    link.close()
    await h.close()
  })

  const revisionOf = async (sent: ReturnType<typeof increment>) => {
    const attempt = await sent
    assert.ok(attempt.ok)
    return Number(attempt.response.revision)
  }

  it('reports an error in band, and passes the timeout on', async () => {
    const attempt = await increment(link, 'wrong', 1_234)
    assert.equal(!attempt.ok && attempt.failure.code, 'WRONG_TYPE')
    assert.equal(h.service.calls.at(-1)!.timeoutMs, 1_234)
    assert.equal(await revisionOf(increment(link, '7')), 7)
  })

  it('lets none wait behind another, also beyond the number of lanes', async () => {
    const waiting = Array.from({ length: 70 }, () => revisionOf(increment(link, 'locked')))
    assert.equal(await revisionOf(increment(link, '8')), 8)
    blocked.resolve(resultAt(9))
    assert.deepEqual(new Set(await Promise.all(waiting)), new Set([9]))
  })

  it('does not give the late response of an abandoned one to the next', async () => {
    blocked = deferred()
    const abort = new AbortController()
    const from = h.service.calls.length
    const abandoned = [increment(link, 'locked', 50), increment(link, 'locked', 4_000, abort.signal)]
    await until('both have arrived', () => h.service.calls.length === from + 2)
    abort.abort()
    for (const attempt of await Promise.all(abandoned))
      assert.equal(!attempt.ok && attempt.failure.outcome, 'unknown')
    const next = [revisionOf(increment(link, '1')), revisionOf(increment(link, '2'))]
    blocked.resolve(resultAt(9))
    assert.deepEqual(await Promise.all(next), [1, 2])
  })
})
