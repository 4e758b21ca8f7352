/** The report of an endurance run, and its verdict. */
import { formatDuration } from '../../src/base/lib/units.ts'
import { growthOf, type Point, type Tolerance } from './growth.ts'
import type { Reading } from './measures.ts'
import type { Traffic } from './traffic.ts'

export interface Findings {
  readonly samples: { readonly atMs: number; readonly readings: readonly Reading[] }[]
  readonly faults: string[]
  /** The checks of the data, in full sentences. */
  readonly passed: string[]
  readonly failures: string[]
  /** The end of each node's log. */
  readonly logs: string[]
  traffic: Pick<Traffic, 'steps' | 'plannedPerSecond' | 'errors' | 'elapsedMs'> | null
}

type Counts = ReadonlyMap<string, number>

/** In a shorter run, the journal, the streams and the caches are still filling in the second half. */
export const judgedMsMin = 3_600_000

export function reportOf(findings: Findings, durationMs: number): { text: string; hasPassed: boolean } {
  const isJudged = durationMs >= judgedMsMin
  const failures = [...findings.failures]
  const rows = [row('Median of each quarter', ['1st', '2nd', '3rd', '4th', 'rise', 'allowed'])]
  for (const [name, { points, tolerance }] of seriesOf(findings)) {
    const growth = growthOf(points, durationMs, tolerance)
    const cells = growth.verdict === 'too few samples' ? [] : [...growth.medians, growth.rise, growth.riseMax]
    const texts = cells.map(value => value?.toFixed(1) ?? '-')
    rows.push(`${row(`  ${name}`, texts)}  ${growth.verdict}`)
    // A run that has failed for another reason has ended early, and so lacks samples.
    if (isJudged && growth.verdict !== 'steady' && findings.failures.length === 0)
      failures.push(`${name}: ${growth.verdict}`)
  }
  const { steps = new Map(), plannedPerSecond, errors = new Map() } = findings.traffic ?? {}
  const withShares = [...steps].map(([name, count]) => {
    const planned = (plannedPerSecond!.get(name)! * findings.traffic!.elapsedMs) / 1_000
    return [`${name} (${Math.round((100 * count) / planned)}%)`, count] as const
  })
  const warnings = findings.logs.flatMap(log =>
    [...log.matchAll(/"level":"(warn|error)".*"msg":"((?:[^"\\]|\\.)*)"/g)].map(
      ([, level, text]) => `${level}: ${text}`,
    ),
  )
  const verdict = isJudged
    ? 'PASSED'
    : `PASSED, but growth fails only a run of at least ${formatDuration(judgedMsMin)}`
  const sections = [
    countsText('Steps, and their share of the planned rate', new Map(withShares)),
    countsText('Faults', tally(findings.faults.map(text => text.replace(/ node\d+$/, ' a node')))),
    countsText('Errors that clients have retried', errors),
    countsText(
      'Warnings in the last MB of each log',
      tally(warnings.map(text => text.replaceAll(/\d+/g, 'N'))),
    ),
    rows.join('\n'),
    [
      ...findings.passed,
      ...(failures.length === 0 ? [verdict] : failures.map(each => `FAILED: ${each}`)),
    ].join('\n'),
  ]
  return { text: sections.join('\n\n'), hasPassed: failures.length === 0 }
}

function seriesOf({ samples }: Findings): Map<string, { points: Point[]; tolerance: Tolerance }> {
  const series = new Map<string, { points: Point[]; tolerance: Tolerance }>()
  for (const { atMs, readings } of samples)
    for (const { name, value, tolerance } of readings) {
      if (!series.has(name)) series.set(name, { points: [], tolerance })
      series.get(name)!.points.push({ atMs, value })
    }
  return series
}

const row = (name: string, cells: readonly string[]) =>
  `${name.padEnd(34)}${cells.map(cell => cell.padStart(9)).join('')}`

function tally(texts: readonly string[]): Counts {
  const counts = new Map<string, number>()
  for (const text of texts) counts.set(text, (counts.get(text) ?? 0) + 1)
  return counts
}

function countsText(title: string, counts: Counts): string {
  const lines = [...counts].map(([name, count]) => `${count.toLocaleString('en').padStart(11)}  ${name}`)
  return lines.length === 0 ? `${title}: none` : [title, ...lines].join('\n')
}
