/** The status line of an import that follows its source. */
import { databaseOf, nameOf } from '../../../backup/import/follow/backlog.ts'
import type { Follower } from '../../../backup/import/follow/follower.ts'
import type { RecordCounts } from '../../../backup/import/source.ts'
import { quoted } from '../core/print.ts'

/** A lag up to `idle` is always small. Up to `max`, it is small unless it has grown by more than `idle`. */
const lagMs = { idle: 1_000, max: 5_000 }
/** The lag rises between two copies of a large key, so the peaks of two periods of this length are compared. */
const periodMs = 3_000
const namedKeys = 3

export class Lag {
  private samples: { readonly atMs: number; readonly behindMs: number }[] = []

  /** Takes a sample. `behindMs` is null during the first copy. */
  phaseAt(nowMs: number, behindMs: number | null): 'copying' | 'lagging' | 'following' {
    this.samples = this.samples.filter(({ atMs }) => atMs > nowMs - 2 * periodMs)
    this.samples.push({ atMs: nowMs, behindMs: behindMs ?? Number.POSITIVE_INFINITY })
    if (behindMs === null) return 'copying'
    const peak = (isRecent: boolean) =>
      Math.max(
        0,
        ...this.samples.filter(({ atMs }) => atMs > nowMs - periodMs === isRecent).map(each => each.behindMs),
      )
    const isSteady = peak(true) <= Math.min(lagMs.max, peak(false) + lagMs.idle)
    return behindMs <= lagMs.idle || isSteady ? 'following' : 'lagging'
  }
}

export function statusText(phase: string, { progress, backlog }: Follower, records?: RecordCounts): string {
  const { behindMs, written, deleted, waiting } = progress
  const behind = behindMs === null || phase === 'copying' ? '' : `${(behindMs / 1_000).toFixed(1)} s behind, `
  if (records !== undefined)
    return `${phase}: ${behind}${records.waiting} records waiting, ${records.written} written`
  const text = `${phase}: ${behind}${waiting} keys waiting, ${written} written, ${deleted} deleted`
  const slowest = (phase === 'lagging' ? backlog.oldest(namedKeys) : []).map(
    id => quoted(nameOf(id).subarray(0, 60)) + (databaseOf(id) === 0 ? '' : ` in database ${databaseOf(id)}`),
  )
  return slowest.length === 0 ? text : `${text}; held back by ${slowest.join(', ')}`
}
