import type { Manifest, StreamEntry } from '../format/manifest.ts'
import type { Filter } from './filter.ts'
import type { Note, Rule } from './note.ts'
import type { Report } from './report.ts'
import type { ChosenStream } from './streams/ports.ts'

/** One run of a restore, from the moment at which the cluster has accepted it. */
export interface Run {
  readonly directory: string
  readonly manifest: Manifest
  readonly filter: Filter
  readonly rule: Rule
  readonly isDryRun: boolean
  readonly skipsDamaged?: boolean
  readonly leastId: number
  readonly streams: readonly ChosenStream[]
  readonly note: Note
  readonly report: Report
  readonly signal: AbortSignal
  /** Stores the note in the cluster. */
  save(): Promise<void>
  keepsRetention(stream: StreamEntry): boolean
  onProgress(bytes: number): void
}
