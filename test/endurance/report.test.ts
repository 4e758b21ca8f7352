import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { differences } from './contents.ts'
import { type Findings, judgedMsMin, reportOf } from './report.ts'

function findingsOf(durationMs: number, valueAt: (sample: number) => number, count = 40): Findings {
  const samples = Array.from({ length: count }, (_, i) => ({
    atMs: (i * durationMs) / 40,
    readings: [{ name: 'timers', value: valueAt(i), tolerance: { absolute: 5, relative: 0 } }],
  }))
  return { samples, faults: [], passed: [], failures: [], logs: [], traffic: null }
}

const verdictOf = (findings: Findings, durationMs: number) => {
  const { text, hasPassed } = reportOf(findings, durationMs)
  return [hasPassed, text.split('\n').at(-1)]
}

describe('the verdict of the endurance run', () => {
  const [steady, leaking] = [() => 7, (sample: number) => sample]

  it('fails a measure that grows or lacks samples', () => {
    const verdicts = [
      findingsOf(judgedMsMin, steady),
      findingsOf(judgedMsMin, leaking),
      findingsOf(judgedMsMin, steady, 30),
    ]
    assert.deepEqual(
      verdicts.map(findings => verdictOf(findings, judgedMsMin)),
      [
        [true, 'PASSED'],
        [false, 'FAILED: timers: grows'],
        [false, 'FAILED: timers: too few samples'],
      ],
    )
  })

  it('says that a short run is not judged by its growth, and still fails its other checks', () => {
    const findings = findingsOf(60_000, leaking)
    assert.deepEqual(verdictOf(findings, 60_000), [
      true,
      'PASSED, but growth fails only a run of at least 1h',
    ])
    findings.failures.push('a write is lost')
    assert.deepEqual(verdictOf(findings, 60_000), [false, 'FAILED: a write is lost'])
  })

  it('shows how much of the planned load has run', () => {
    const traffic = {
      elapsedMs: 60_000,
      steps: new Map([['SET', 300]]),
      plannedPerSecond: new Map([['SET', 20]]),
      errors: new Map(),
    }
    assert.match(reportOf({ ...findingsOf(60_000, steady), traffic }, 7_200_000).text, /300 {2}SET \(25%\)/)
  })

  it('names each difference of a restored cluster', () => {
    const contents = (digests: Record<string, string>) => new Map(Object.entries(digests))
    assert.deepEqual(
      differences(contents({ a: '1', b: '2', c: '3' }), contents({ b: '2', c: '4', d: '5' })),
      ['a is missing', 'c differs', 'd is extra'],
    )
  })
})
