import type { Manifest, StreamEntry } from '../../format/manifest.ts'

export interface Retention {
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
}

const dayMs = 86_400_000

/**
 * The retention of a restored stream. As it is in the backup, it deletes only what the original cluster would have deleted by now.
 * If that is every record, or if the caller `extendsAges`, the age limit grows by the age of the backup, in whole days.
 */
export function restoredRetention(
  {
    retention_ms: ms,
    retention_bytes: retentionBytes,
  }: Pick<StreamEntry, 'retention_ms' | 'retention_bytes'>,
  { started }: Pick<Manifest, 'started'>,
  extendsAges: boolean,
  nowMs: number,
): Retention {
  const ageMs = nowMs - Date.parse(started)
  if (ms === null || (!extendsAges && ageMs < ms)) return { retentionMs: ms, retentionBytes }
  const extendedMs = ms + Math.max(1, Math.ceil(ageMs / dayMs)) * dayMs
  return { retentionMs: Math.min(extendedMs, Number.MAX_SAFE_INTEGER), retentionBytes }
}
