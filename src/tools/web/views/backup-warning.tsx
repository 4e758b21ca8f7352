import type { Overview } from '../../../base/api/json/cluster-view.ts'

/** Warns until a backup has succeeded. The verdict reports a scheduled one that fails, and an archive shows its own state. */
export function BackupWarning({ overview: { cluster } }: { readonly overview: Overview }) {
  if (cluster.backupMs !== null || cluster.archives.length > 0) return null
  return (
    <p class="notice" role="note">
      <b>No backup has been taken.</b> Run <code>roundhouse backup</code>, or start the nodes with{' '}
      <code>--backup-dir</code>.
    </p>
  )
}
