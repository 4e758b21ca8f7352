import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Lag } from '../../../../src/tools/cli/backup/import-status.ts'

/** The phases during the last 3 of 10 seconds. */
function phasesOf(behindMs: (nowMs: number) => number | null): string[] {
  const lag = new Lag()
  const phases = Array.from({ length: 40 }, (_, i) => lag.phaseAt(i * 250, behindMs(i * 250)))
  return [...new Set(phases.slice(-12))]
}

describe('the phase of an import', () => {
  it('is following only while its lag is small and does not grow', () => {
    assert.deepEqual(
      phasesOf(() => null),
      ['copying'],
    )
    assert.deepEqual(
      phasesOf(() => 300),
      ['following'],
    )
    assert.deepEqual(
      phasesOf(nowMs => 1_500 + (nowMs % 2_000)),
      ['following'],
    )
    assert.deepEqual(
      phasesOf(nowMs => 0.45 * nowMs),
      ['lagging'],
    )
    assert.deepEqual(
      phasesOf(() => 8_000),
      ['lagging'],
    )
  })
})
