import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { CallQueue } from '../../../src/client/core/call-queue.ts'

interface Member {
  readonly name: number
  isWaiting: boolean
}

const member = (name: number): Member => ({ name, isWaiting: false })

describe('a queue of ordered calls', () => {
  const [a, b, c] = [member(1), member(2), member(3)]

  it('sends calls together, and one at a time after the first one is returned for a retry', () => {
    const queue = new CallQueue<Member>(7)
    for (const each of [a, b]) {
      queue.add(each)
      assert.equal(queue.mayGo(each, false), true)
    }
    queue.requeue(a)
    queue.add(c)
    assert.equal(queue.mayGo(c, false), false)
    assert.deepEqual(queue.next(), [], 'b is still under way')
    queue.requeue(b)
    assert.deepEqual(queue.next(), [a])
    assert.equal(queue.mayGo(b, false), false)
    assert.equal(queue.mayGo(a, false), true)
    queue.remove(a, true)
    assert.deepEqual(queue.next(), [b])
    assert.equal(queue.mayGo(b, false), true)
    queue.trust()
    queue.remove(b, true)
    assert.deepEqual(queue.next(), [c])
    assert.equal(queue.size, 1)
  })

  it('sends nothing behind a call that must be sent alone', () => {
    const queue = new CallQueue<Member>(7)
    const [first, second] = [member(1), member(2)]
    queue.add(first)
    queue.add(second)
    assert.equal(queue.mayGo(second, true), false)
    assert.equal(queue.mayGo(first, true), true)
    assert.equal(queue.mayGo(second, false), false)
  })

  it('never has two calls in flight out of order after a retry', () => {
    fc.assert(
      fc.property(fc.array(fc.nat(4), { maxLength: 300 }), steps => {
        const queue = new CallQueue<Member>(0)
        const away: Member[] = []
        const applied: number[] = []
        let names = 0
        const send = (each: Member) => {
          if (queue.mayGo(each, false)) away.push(each)
        }
        const proceed = () => queue.next().forEach(send)
        for (const step of steps) {
          if (step <= 1) {
            const each = member(++names)
            queue.add(each)
            send(each)
          } else if (away.length > 0) {
            // A node responds in order. When it rejects a call, it also rejects the calls behind it.
            if (step === 2) {
              for (const each of away.splice(0)) {
                queue.requeue(each)
                proceed()
              }
            } else {
              const each = away.shift()!
              applied.push(each.name)
              queue.trust()
              queue.remove(each, true)
            }
            proceed()
          }
        }
        for (let turns = 0; turns < 2 * names + 2 && queue.size > 0; turns++) {
          const each = away.shift()
          if (each !== undefined) {
            applied.push(each.name)
            queue.trust()
            queue.remove(each, true)
          }
          proceed()
        }
        assert.deepEqual(
          applied,
          Array.from({ length: names }, (_, shard) => shard + 1),
        )
      }),
    )
  })
})
