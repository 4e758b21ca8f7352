import { randomBytes } from 'node:crypto'
import { sha256Hex } from '../../base/lib/digest.ts'
import type { Manifest } from '../format/manifest.ts'
import type { Choice } from './filter.ts'
import type { Report } from './report.ts'

/** What happens to data that exists. With `reject`, a restore does not start if there is any, and keeps what comes later. */
export type Rule = 'reject' | 'keep' | 'overwrite'

/**
 * The progress that the cluster stores during a restore. With it, an interrupted restore can resume from any machine, and
 * the data it wrote is not mistaken for users' data.
 */
export interface Note {
  readonly backup: string
  readonly choice: string
  /** Stored by a release that restored with commands: it has created the streams, so those with these names belong to this restore. */
  readonly hasStreams?: boolean
  /** Tells this restore from an earlier one of the same backup. */
  readonly nonce: string
  /** With `--extend-ttl`, the time from which every run counts the time that items had left. */
  readonly extendedToMs?: number
  /** See `EvictionGuard.counts`. */
  evictions?: Record<number, number>
  /** The databases that the finished shards lack, because they evict. */
  skippedDatabases?: readonly number[]
  /** Present once the first stage has started. */
  images?: ImageProgress
}

export interface ImageProgress {
  /** The progress holds only for this rule. */
  readonly rule: Rule
  /** The shards of the cluster whose keys are restored and checked, as a bitmap, and their counts. */
  shards: string
  counts: Partial<Report>
  areStreamsPublished: boolean
}

export const digestOf = (value: unknown) => sha256Hex(JSON.stringify(value), 16)

interface NoteChoice extends Choice {
  readonly isRewind?: boolean
  readonly extendsTtl?: boolean
}

/** Whether the note is that of an earlier run of this restore. */
export function isOf(note: Partial<Note> | null, manifest: Manifest, choice: NoteChoice): boolean {
  const fresh = newNote(manifest, choice, choice.extendsTtl === true ? 0 : null)
  return note?.backup === fresh.backup && note.choice === fresh.choice
}

export function newNote(
  manifest: Manifest,
  { prefixes, streams, as, database, intoDatabase, hasKeys, isRewind }: NoteChoice,
  extendedToMs: number | null,
): Note {
  const rest: unknown[] = [
    ...(database === undefined ? [] : [database]),
    ...(intoDatabase === undefined ? [] : [`into ${intoDatabase}`]),
    ...(hasKeys === true ? ['keys'] : []),
    ...(extendedToMs === null ? [] : ['extended']),
    ...(isRewind === true ? ['rewind'] : []),
  ]
  // What a run has restored without some damaged shards must not pass for complete in a run that has them.
  if (manifest.shards.length < manifest.shard_count) rest.push(manifest.shards.map(({ shard }) => shard))
  return {
    backup: `${manifest.cluster_id} ${manifest.started}`,
    choice: digestOf([prefixes, streams, as, ...rest]),
    nonce: randomBytes(8).toString('hex'),
    ...(extendedToMs === null ? {} : { extendedToMs }),
  }
}

export function parseNote(text: string): Partial<Note> | null {
  if (text === '') return null
  try {
    return { ...JSON.parse(text) }
  } catch {
    return {}
  }
}

/** One hexadecimal digit per four shards. */
export function bitmapOf(shards: ReadonlySet<number>): string {
  const digits = new Array<number>(Math.ceil((1 + Math.max(-1, ...shards)) / 4)).fill(0)
  for (const shard of shards) digits[Math.floor(shard / 4)]! |= 1 << (shard % 4)
  return digits.map(digit => digit.toString(16)).join('')
}

export function shardsIn(bitmap: string): Set<number> {
  const fours = Array.from(bitmap, digit => Number.parseInt(digit, 16))
  return new Set(
    fours.flatMap((four, i) => [0, 1, 2, 3].filter(bit => four & (1 << bit)).map(bit => 4 * i + bit)),
  )
}
