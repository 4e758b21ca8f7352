import type { Filter } from './filter.ts'
import type { KeptKeys } from './kept-keys.ts'
import type { KeyOptions } from './keys/restore-keys.ts'
import type { Note, Rule } from './note.ts'
import type { Report } from './report.ts'
import type { StreamsOptions, StreamsSource } from './streams/ports.ts'

/** One run of a restore, from the moment at which the cluster has accepted it. */
export interface Run extends StreamsSource, StreamsOptions, Pick<KeyOptions, 'hold' | 'onKeys' | 'onRows'> {
  readonly filter: Filter
  readonly rule: Rule
  readonly skipsDamaged?: boolean
  readonly note: Note
  readonly report: Report
  readonly keptKeys: KeptKeys
  readonly recordsByStream: Map<string, number>
  /** Stores the note in the cluster. */
  save(): Promise<void>
}
