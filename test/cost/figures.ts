/** The recorded costs in figures.json, and the rule that a change must not raise them unnoticed. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export const figureNames = ['instructions', 'bytes', 'messages', 'socketWrites', 'syncs'] as const

/** The cost of one operation on all three nodes together. `bytes` are allocated on the JavaScript heap. */
export type FuzzStats = Readonly<Partial<Record<(typeof figureNames)[number], number>>>

export interface Recording {
  /** The reason for the last change of the figures. */
  readonly why: string
  /** Instructions and bytes are comparable only on the same major version of Node.js and the same kind of processor. */
  readonly platform: string
  readonly workloads: Readonly<Record<string, FuzzStats>>
}

export const riseMax = 0.03
export const platform = `Node.js ${Number.parseInt(process.versions.node, 10)} on ${process.platform} ${process.arch}`
const path = join(import.meta.dirname, 'figures.json')

export const readRecording = (): Recording => JSON.parse(readFileSync(path, 'utf8')) as Recording

export function writeRecording(recording: Recording): void {
  writeFileSync(path, `${JSON.stringify(recording, null, 2)}\n`)
}

/** Describes each figure that exceeds its record by more than `riseMax`. */
export function risesOf(name: string, stats: FuzzStats, recording: Recording, current = platform): string[] {
  const recorded = recording.workloads[name]
  if (recorded === undefined) return [`${name}: no figures are recorded`]
  return figureNames.flatMap(formatNumber => {
    const [now, before] = [stats[formatNumber], recorded[formatNumber]]
    const isComparable =
      recording.platform === current || (formatNumber !== 'instructions' && formatNumber !== 'bytes')
    if (now === undefined || before === undefined || !isComparable || now <= before * (1 + riseMax)) return []
    return [`${name}: ${formatNumber} rose from ${before} to ${now}`]
  })
}
