import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Ledger, type Once } from '../../src/bench/verify/ledger.ts'

describe('the ledger of a recorded workload', () => {
  const once = (facts: Partial<Once>): Once => ({
    ...{ key: 'k', value: 'v', written: 'ok', removed: null, expiry: null },
    ...facts,
  })
  const judged = (facts: Partial<Once>, text: string | null, nowMs = 0) => {
    const ledger = new Ledger('')
    ledger.checkOnce(once(facts), text, nowMs, nowMs, 10, 'node1')
    return Object.entries(ledger.verdicts).flatMap(([name, count]) => (count > 0 ? [name] : []))
  }
  const expiry = { earliestMs: 1_000, latestMs: 1_200 }

  it('detects lost, resurrected and never-written keys, and accepts valid outcomes', () => {
    assert.deepEqual(judged({}, 'v'), [])
    assert.deepEqual(judged({}, null), ['lost'])
    assert.deepEqual(judged({}, 'other'), ['strange'])
    assert.deepEqual(judged({ written: 'unknown' }, null), [])
    assert.deepEqual(judged({ written: 'unknown' }, 'v'), [])
    assert.deepEqual(judged({ written: 'refused' }, 'v'), ['strange'])
    assert.deepEqual(judged({ removed: 'ok' }, 'v'), ['resurrected'])
    assert.deepEqual(judged({ removed: 'unknown' }, 'v'), [])
    assert.deepEqual(judged({ removed: 'unknown' }, null), [])
    assert.deepEqual(judged({ expiry }, null, 500), ['lost'])
    assert.deepEqual(judged({ expiry }, 'v', 1_100), [])
    assert.deepEqual(judged({ expiry }, null, 1_100), [])
    assert.deepEqual(judged({ expiry }, 'v', 1_300), ['resurrected'])
  })

  it('detects missing and duplicated increments and elements', () => {
    const verdicts = (kind: 'counter' | 'list', text: string | null) => {
      const ledger = new Ledger('')
      const series = ledger.newSeries(kind)
      Object.assign(series, { acknowledged: 2, unknown: 1 })
      for (const each of ['a', 'b']) series.elements.add(each)
      for (const each of ['a', 'b', 'c']) series.sent.add(each)
      ledger.checkFinal(series, text, 'node1')
      return Object.entries(ledger.verdicts).flatMap(([name, count]) => (count > 0 ? [name] : []))
    }
    assert.deepEqual(verdicts('counter', '2'), [])
    assert.deepEqual(verdicts('counter', '3'), [])
    assert.deepEqual(verdicts('counter', '1'), ['lost'])
    assert.deepEqual(verdicts('counter', null), ['lost'])
    assert.deepEqual(verdicts('counter', '4'), ['doubled'])
    assert.deepEqual(verdicts('list', 'a,b,'), [])
    assert.deepEqual(verdicts('list', 'a,b,c,'), [])
    assert.deepEqual(verdicts('list', 'a,'), ['lost'])
    assert.deepEqual(verdicts('list', null), ['lost'])
    assert.deepEqual(verdicts('list', 'a,b,a,'), ['doubled'])
    assert.deepEqual(verdicts('list', 'a,b,z,'), ['strange'])
  })
})
