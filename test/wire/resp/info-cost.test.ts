import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { Clock } from '../../../src/base/lib/clock.ts'
import type { Principal } from '../../../src/wire/auth/principal.ts'
import { ClientTotals } from '../../../src/wire/resp/client-totals.ts'
import { ExpiryCounts } from '../../../src/wire/resp/expiry-counts.ts'
import type { Connection } from '../../../src/wire/shared/connections.ts'
import { targetOf } from '../../support/call-target.ts'

it('the totals of connections visit only those that have been active', () => {
  let visits = 0
  const totals = new ClientTotals()
  const clients = Array.from({ length: 100 }, () => ({
    get connection() {
      visits++
      return { socket: { bytesRead: 10, bytesWritten: 20 }, bytes: 5 } as Connection
    },
    pipeline: { reads: 1, writes: 1, inputBytes: 0, bufferedBytes: 0 },
    isBlocked: true,
    isEnding: false,
    hasTimeout: false,
    tracking: null,
    subscriptions: { isEmpty: true },
    watched: { size: 0 },
    tally: { isActive: false, counted: null },
  }))
  const brief = () => {
    visits = 0
    const { blocked, inputBytes, memoryBytes, outputBytesMax } = totals.read()
    return { blocked, inputBytes, memoryBytes, outputBytesMax, visits }
  }
  for (const client of clients) totals.noteActive(client)
  assert.deepEqual(brief(), {
    blocked: 100,
    inputBytes: 1_000,
    memoryBytes: 500,
    outputBytesMax: 0,
    visits: 100,
  })
  const [closed, slow] = [clients[0]!, clients[1]!]
  totals.noteClosed(closed)
  totals.noteActive(closed)
  slow.isBlocked = false
  slow.pipeline.bufferedBytes = 7
  totals.noteActive(slow)
  assert.deepEqual(brief(), {
    blocked: 98,
    inputBytes: 1_000,
    memoryBytes: 495,
    outputBytesMax: 7,
    visits: 1,
  })
  slow.pipeline.bufferedBytes = 0
  totals.reset()
  assert.deepEqual(brief(), { blocked: 98, inputBytes: 0, memoryBytes: 495, outputBytesMax: 0, visits: 0 })
})

it('a large count of expiring keys is shared and reused for a while, and a small one is not', async () => {
  let [nowMs, calls, count] = [0, 0, 5_000]
  const execute = async () => {
    calls++
    return { reply: { kind: 'count' as const, count }, revision: 0, lagMs: 0 }
  }
  const counts = new ExpiryCounts({ now: () => nowMs } as Clock)
  const of = (keys: number, key = 'ada') =>
    counts.of({ key, service: targetOf(execute) } as unknown as Principal, { database: 0, keys }, 200)
  assert.deepEqual(await Promise.all([of(6_000), of(6_000)]), [5_000, 5_000])
  count = 3
  nowMs = 4_999
  assert.deepEqual([await of(6_000), await of(4_000), calls], [5_000, 4_000, 1])
  assert.deepEqual([await of(6_000, 'bob'), await of(10)], [3, 3])
  nowMs = 5_000
  assert.equal(await of(6_000), 3)
  count = 4
  assert.equal(await of(6_000), 4)
})
