import { randomUUID } from 'node:crypto'
import { hostname } from 'node:os'
import { bytesOf, type Manifest } from '../../../backup/format/manifest.ts'
import type { RecordBackupRequest } from '../../../base/gen/roundhouse/v1/admin.ts'
import { Nodes } from '../core/connection.ts'
import type { Input, Shell } from '../core/shell.ts'
import { locationText } from './storage.ts'

const timeout = '3s'

/**
 * Reports the outcome of a backup to the cluster's event log. The backup does not depend on it, so a cluster that is
 * unreachable delays it only briefly, and never fails it.
 */
export async function recordBackup(input: Input, shell: Shell, outcome: Manifest | Error): Promise<void> {
  const [path] = input.positionals as [string]
  const shards = outcome instanceof Error ? [] : outcome.shards
  const sum = (field: 'keys' | 'records') => BigInt(shards.reduce((all, each) => all + each[field], 0))
  const request: RecordBackupRequest = {
    backupId: randomUUID(),
    directory: path === '-' ? `a pipe on ${hostname()}` : locationText(path),
    keys: sum('keys'),
    records: sum('records'),
    bytes: BigInt(bytesOf(shards)),
    error: outcome instanceof Error ? outcome.message || outcome.name : '',
  }
  const nodes = Nodes.from({ ...input, options: { ...input.options, timeout } }, shell)
  await nodes.admin('recordBackup', request).catch(() => {})
  nodes.close()
}
