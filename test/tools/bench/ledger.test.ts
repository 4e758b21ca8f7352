import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Ledger, type Once } from '../../../src/tools/bench/verify/ledger.ts'

describe('the ledger of a recorded workload', () => {
  const once = (facts: Partial<Once>): Once => ({
    key: 'k',
    value: 'v',
    written: 'ok',
    removed: null,
    expiry: null,
    ...facts,
  })
  const verdictOf = (facts: Partial<Once>, text: string | null, nowMs = 0) => {
    const ledger = new Ledger('')
    ledger.checkOnce(once(facts), text, nowMs, nowMs, 10, 'node1')
    return Object.entries(ledger.verdicts).flatMap(([name, count]) => (count > 0 ? [name] : []))
  }
  const expiry = { earliestMs: 1_000, latestMs: 1_200 }

  it('detects lost, resurrected and never-written keys, and accepts valid outcomes', () => {
    assert.deepEqual(verdictOf({}, 'v'), [])
    assert.deepEqual(verdictOf({}, null), ['lost'])
    assert.deepEqual(verdictOf({}, 'other'), ['unwritten'])
    assert.deepEqual(verdictOf({ written: 'unknown' }, null), [])
    assert.deepEqual(verdictOf({ written: 'unknown' }, 'v'), [])
    assert.deepEqual(verdictOf({ written: 'refused' }, 'v'), ['unwritten'])
    assert.deepEqual(verdictOf({ removed: 'ok' }, 'v'), ['resurrected'])
    assert.deepEqual(verdictOf({ removed: 'unknown' }, 'v'), [])
    assert.deepEqual(verdictOf({ removed: 'unknown' }, null), [])
    assert.deepEqual(verdictOf({ expiry }, null, 500), ['lost'])
    assert.deepEqual(verdictOf({ expiry }, 'v', 1_100), [])
    assert.deepEqual(verdictOf({ expiry }, null, 1_100), [])
    assert.deepEqual(verdictOf({ expiry }, 'v', 1_300), ['resurrected'])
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
    assert.deepEqual(verdicts('list', 'a,b,z,'), ['unwritten'])
  })
})
