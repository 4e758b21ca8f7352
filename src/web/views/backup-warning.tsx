import type { Overview } from '../../api/json/cluster-view.ts'

/**
 * Warns until a scheduled backup has run; the verdict reports one that fails. This is not part of the verdict, because the
 * cluster does not learn of the backups that `roundhouse backup` completes.
 */
export function BackupWarning({ overview: { cluster } }: { readonly overview: Overview }) {
  if (cluster.backup !== null) return null
  return (
    <p class="notice" role="note">
      <b>No scheduled backup has been taken.</b> Start the nodes with <code>--backup-dir</code>, unless you
      run <code>roundhouse backup</code> yourself.
    </p>
  )
}
