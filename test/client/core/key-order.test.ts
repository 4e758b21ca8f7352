import assert from 'node:assert/strict'
import { it } from 'node:test'
import fc from 'fast-check'
import { KeyOrder } from '../../../src/client/core/key-order.ts'

it('calls start in their order on each key, and one across shards runs alone on its keys', () => {
  const call = fc.record({
    names: fc.array(fc.constantFrom('a', 'b', 'c', 'd'), { minLength: 1, maxLength: 3 }),
    isAcross: fc.boolean(),
  })
  fc.assert(
    fc.property(fc.array(fc.oneof(call, fc.nat()), { size: 'medium' }), steps => {
      type Member = { names: string[]; isAcross: boolean; keys: Buffer[]; hasStarted: boolean }
      const order = new KeyOrder<Member>()
      const pending: Member[] = []
      const start = (member: Member) => {
        for (const earlier of pending.slice(0, pending.indexOf(member)))
          if (earlier.names.some(name => member.names.includes(name)))
            assert.ok(earlier.hasStarted && !earlier.isAcross && !member.isAcross)
        assert.equal(member.hasStarted, false)
        member.hasStarted = true
      }
      const leave = (at: number) => {
        for (const member of order.leave(pending.splice(at, 1)[0]!)) start(member)
      }
      for (const step of steps) {
        if (typeof step !== 'number') {
          const keys = step.names.map((name, i) => Buffer.from(i === 0 ? name : `{${name}}${i}`))
          const member = { ...step, keys, hasStarted: false }
          pending.push(member)
          if (order.enter(member, step.isAcross)) start(member)
        } else if (pending.length > 0) leave(step % pending.length)
        assert.notEqual(pending[0]?.hasStarted, false)
      }
      while (pending.length > 0) leave(0)
      assert.equal(order.isContended, false)
    }),
    { numRuns: 1_000 },
  )
})

it('a write across shards delays no call on other keys', () => {
  const order = new KeyOrder()
  const on = (...keys: string[]) => ({ keys: keys.map(key => Buffer.from(key)) })
  const mayStart = [on('a', 'b'), on('c', 'd'), on('e'), on('e'), on('a')].map(call =>
    order.enter(call, call.keys.length > 1),
  )
  assert.deepEqual(mayStart, [true, true, true, true, false])
})
