import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../src/base/lib/prng.ts'
import { check } from '../../src/tools/bench/linearizability/check.ts'
import { kvModel } from '../../src/tools/bench/linearizability/kv-model.ts'
import type { Operation, Value } from '../../src/tools/bench/linearizability/operation.ts'
import { checkOrder } from './connection-order.ts'

const model = kvModel(null)
const never = Number.POSITIVE_INFINITY

function operation(
  words: string,
  result: Value | undefined,
  calledAt: number,
  returnedAt: number,
): Operation {
  const [process, f, key, ...args] = words.split(' ') as [string, string, string]
  return { process, f, key, args, result, calledAt, returnedAt, calledMs: null, returnedMs: null }
}

describe('the check of the order of connections', () => {
  const writes = (returnedAt: number, second = 'p') => [
    operation('p set a 1', undefined, 1, returnedAt),
    operation(`${second} set b 1`, undefined, 2, returnedAt),
  ]
  const reads = (b: Value, a: Value) => [operation('q get b', b, 3, 4), operation('q get a', a, 5, 6)]

  for (const [when, returnedAt] of [
    ['while they run', 10],
    ['after a crash', never],
  ] as const)
    it(`accepts only a prefix of a connection's writes ${when}`, () => {
      for (const seen of [reads(null, null), reads(null, '1'), reads('1', '1')])
        assert.equal(checkOrder([...writes(returnedAt), ...seen], model), 'ordered')
      const overtaken = [...writes(returnedAt), ...reads('1', null)]
      assert.equal(checkOrder(overtaken, model), 'not-ordered')
      assert.equal(check(overtaken, model).kind, 'linearizable')
      assert.equal(checkOrder([...writes(returnedAt, 'r'), ...reads('1', null)], model), 'ordered')
    })

  it('rejects a read that sees a later write of its connection', () => {
    const history = [operation('p get a', '1', 1, 3), operation('p incr a', '1', 2, 4)]
    assert.equal(checkOrder(history, model), 'not-ordered')
  })

  it('has no verdict beyond its budget', () => {
    assert.equal(checkOrder([...writes(10), ...reads('1', '1')], model, 1), 'unknown')
  })

  it('agrees with the check of single keys if each operation has its own process', () => {
    const random = new Prng(1)
    const verdicts = new Set<string>()
    for (let run = 0; run < 500; run++) {
      const history = Array.from({ length: 5 }, (_, i) => {
        const [calledAt, key] = [random.below(10), 'ab'[random.below(2)]]
        const returnedAt = random.next() < 0.2 ? never : calledAt + random.below(5)
        return random.next() < 0.6
          ? operation(`${i} set ${key} ${random.below(2)}`, undefined, calledAt, returnedAt)
          : operation(`${i} get ${key}`, [null, '0', '1'][random.below(3)], calledAt, calledAt + 2)
      })
      const verdict = checkOrder(history, model)
      assert.equal(
        verdict === 'ordered',
        check(history, model).kind === 'linearizable',
        JSON.stringify(history),
      )
      verdicts.add(verdict)
    }
    assert.equal(verdicts.size, 2)
  })
})
