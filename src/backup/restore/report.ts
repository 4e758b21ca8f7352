/** Something of the backup that a restore has left out or changed. */
export interface Skipped {
  readonly what: string
  readonly why: string
  /** It is a key that cannot be restored intact, which makes the restore incomplete. */
  readonly isKey?: true
}

/** What a restore has done, or would do. `places` are geo objects. */
export const emptyReport = () => ({
  keys: 0,
  places: 0,
  streams: 0,
  records: 0,
  groups: 0,
  /** Keys and geo objects that had expired, that existed and were kept, and that existed and were replaced. */
  expired: 0,
  kept: 0,
  replaced: 0,
  /** Keys and geo objects that a rewind has deleted. */
  deleted: 0,
  /** The shards that have taken their keys as a whole, and in batches. */
  loaded: 0,
  merged: 0,
  skipped: [] as Skipped[],
  /** The streams of the backup that existed. */
  replacedStreams: [] as string[],
  keptStreams: [] as string[],
})

export type Report = ReturnType<typeof emptyReport>

export function addToReport(
  report: Report,
  { skipped = [], replacedStreams: _, keptStreams: __, ...counts }: Partial<Report>,
): void {
  for (const each of skipped) report.skipped.push(each)
  for (const [name, count] of Object.entries(counts)) report[name as keyof typeof counts] += count
}
