import assert from 'node:assert/strict'
import { it } from 'node:test'
import { EvictionGuard } from '../../../src/backup/restore/evictions.ts'

it('a copy fails if eviction is on, or was on since any of its runs first wrote to the database', async () => {
  const counts = [5, null]
  const evictionsOf = async (database: number) => counts[database] ?? null
  const guard = new EvictionGuard(evictionsOf)
  await guard.admit(0)
  await assert.rejects(guard.admit(1), /database 1 evicts keys/)
  await guard.confirm()
  counts[0] = null
  await assert.rejects(guard.confirm(), /database 0 evicts keys/)
  counts[0] = 8
  const resumed = new EvictionGuard(evictionsOf, { ...guard.counts })
  await resumed.admit(0)
  await assert.rejects(resumed.confirm(), /database 0 has evicted 3 keys/)
})
