import { copiesOf } from '../format/manifest.ts'
import type { ListedBackup } from './backup-list.ts'
import type { Base } from './ranges.ts'

export type BackupBase = Base & ListedBackup

/** The backups that were taken while an archive was running. */
export function basesAmong(backups: readonly ListedBackup[]): BackupBase[] {
  return backups.flatMap(backup => {
    const { manifest } = backup
    if (manifest.archive === undefined) return []
    const copies = copiesOf(manifest)
    const positions = copies.map(({ index, snapshot }) => ({ index, term: snapshot!.term }))
    const latestMs = Math.max(...copies.map(({ time }) => Date.parse(time)))
    return [{ ...backup, run: manifest.archive.run, positions, latestMs }]
  })
}
