/** The recorded costs in figures.json, and the rule that a change must not raise them unnoticed. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export const metricNames = [
  'instructions',
  'bytes',
  'messages',
  'socketWrites',
  'syncs',
  'roundTrips',
] as const

/** The cost of one operation on all three nodes together. `bytes` are allocated on the JavaScript heap. */
export type CostMetrics = Readonly<Partial<Record<(typeof metricNames)[number], number>>>

export interface Recording {
  /** The reason for the last change of the figures. */
  readonly why: string
  /** Instructions and bytes are comparable only on the same major version of Node.js and the same kind of processor. */
  readonly platform: string
  readonly workloads: Readonly<Record<string, CostMetrics>>
}

export const riseMax = 0.03
export const platform = `Node.js ${Number.parseInt(process.versions.node, 10)} on ${process.platform} ${process.arch}`
const path = join(import.meta.dirname, 'figures.json')

export const readRecording = (): Recording => JSON.parse(readFileSync(path, 'utf8')) as Recording

export function writeRecording(recording: Recording): void {
  writeFileSync(path, `${JSON.stringify(recording, null, 2)}\n`)
}

/** Describes each figure that exceeds its record by more than `riseMax`. */
export function risesOf(
  name: string,
  metrics: CostMetrics,
  recording: Recording,
  current = platform,
): string[] {
  const recorded = recording.workloads[name]
  if (recorded === undefined) return [`${name}: no figures are recorded`]
  return metricNames.flatMap(metric => {
    const [now, before] = [metrics[metric], recorded[metric]]
    const isComparable = recording.platform === current || (metric !== 'instructions' && metric !== 'bytes')
    if (now === undefined || before === undefined || !isComparable || now <= before * (1 + riseMax)) return []
    return [`${name}: ${metric} rose from ${before} to ${now}`]
  })
}
