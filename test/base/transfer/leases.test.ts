import assert from 'node:assert/strict'
import { it } from 'node:test'
import { idleMsDefault, Leases } from '../../../src/base/transfer/leases.ts'

it('a lease expires once, unless it was renewed or is in use', () => {
  let nowMs = 0
  const freed: string[] = []
  const leases = new Leases<string>({
    clock: { now: () => nowMs },
    isInUse: value => value === 'busy',
    free: value => freed.push(value),
  })
  for (const id of ['idle', 'renewed', 'busy']) leases.set(id, id)
  nowMs = idleMsDefault
  leases.expire()
  leases.use('renewed')
  assert.equal(leases.get('idle'), 'idle')
  nowMs++
  leases.expire()
  leases.release('idle')
  assert.deepEqual([freed, leases.size], [['idle'], 2])
  assert.throws(() => leases.use('idle'), { code: 'NO_SUCH_TRANSFER' })
})
