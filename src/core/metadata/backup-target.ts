/** Records where the cluster's scheduled backups go, and under which key (node/backup/duty.ts). */

import type { Command } from '../commands/command.ts'
import type { BackupTarget } from './metadata.ts'
import { define, id, json, loadCluster, storeCluster, text } from './rows.ts'

export const recordBackupTarget: Command = define<BackupTarget>(
  'META.BACKUP.TARGET',
  { location: text, keyId: text, revision: id },
  (keyspace, { location, keyId, revision }) => {
    const cluster = loadCluster(keyspace)
    // A late request, or one from stale metadata, must not undo a later change.
    if (revision === (cluster.backupTarget?.revision ?? 0) + 1)
      storeCluster(keyspace, { ...cluster, backupTarget: { location, keyId, revision } })
    return json({})
  },
)
