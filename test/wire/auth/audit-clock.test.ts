import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import type { Clock } from '../../../src/base/lib/clock.ts'
import { silentLogger } from '../../../src/base/lib/logger.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Batch } from '../../../src/cluster/node/streams/ports.ts'
import type { StreamService } from '../../../src/cluster/node/streams/streams.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { SessionTable } from '../../../src/core/keyspace/sessions.ts'
import { AuditTrail } from '../../../src/wire/auth/audit.ts'

const minute = 60_000
const clusterMs = Date.UTC(2026, 0, 1)

describe('the audit trail of a node with a wrong clock', () => {
  for (const offMinutes of [6, -56])
    for (const isKnown of [true, false])
      it(`is written if the clock is off by ${offMinutes} min and the cluster time is ${isKnown ? 'known' : 'learned later'}`, async t => {
        const clock: Clock = {
          now: () => 0,
          wall: () => clusterMs + offMinutes * minute,
          after(_, run) {
            const timer = setImmediate(run)
            return () => clearImmediate(timer)
          },
        }
        const table = new SessionTable(new MemoryRows())
        const results: string[] = []
        const produce = async ({ session }: Batch) => {
          const check = table.check(session!, clusterMs, supportedLevel)
          results.push(check.kind === 'rejected' ? check.error.message : check.kind)
          if (check.kind === 'rejected') throw check.error
        }
        const random = new Prng(1)
        const audit = new AuditTrail({ stream: 'audit', nodeId: 'n1', clock, random, log: silentLogger })
        t.after(() => audit.close())
        audit.open({ produce } as unknown as StreamService, () =>
          isKnown || results.length > 0 ? clusterMs : 0,
        )
        audit.note({ event: 'login', who: 'bob', what: 'password' })
        for (let turn = 0; turn < 10; turn++) await new Promise(setImmediate)
        assert.equal(results[isKnown ? 0 : 1], 'new')
      })
})
