/** `backup verify` for a directory of continuous backups. */
import { archivedClusters } from '../../../backup/archive/backup-list.ts'
import { type ClusterArchive, readArchive } from '../../../backup/archive/catalog.ts'
import { timeText } from '../../../backup/archive/moment.ts'
import { periodsOf } from '../../../backup/archive/ranges.ts'
import type { Storage } from '../../../backup/objects/storage.ts'
import { countText, printResult } from '../core/print.ts'
import { exitCodes, type Input, type Shell } from '../core/shell.ts'

/** Exits with status 1 if a file is damaged or missing, or if no time can be restored. A gap alone is not damage. */
export async function verifyArchives(storage: Storage, input: Input, shell: Shell): Promise<number> {
  const archives: ReturnType<typeof summaryOf>[] = []
  for (const clusterId of await archivedClusters(storage))
    archives.push(
      summaryOf(await readArchive(storage, clusterId, { isThorough: true, signal: shell.signal })),
    )
  const lines = archives.flatMap(({ cluster_id, backups, files, ranges, damaged }) => [
    `cluster ${cluster_id}: ${countText(backups, 'intact backup')}, ${countText(files, 'archive file')}`,
    ...damaged.map(problem => `  ${problem}`),
    ...ranges.map(({ from, through }) => `  can be restored from ${from} through ${through}`),
    ...(ranges.length === 0 ? ['  no time can be restored'] : []),
  ])
  printResult(input, shell, { archives }, lines.join('\n'))
  const isIntact = archives.every(({ damaged }) => damaged.length === 0)
  return isIntact && archives.some(({ ranges }) => ranges.length > 0) ? exitCodes.done : exitCodes.failed
}

function summaryOf({ clusterId, backups, chains, ranges, problems }: ClusterArchive) {
  return {
    cluster_id: clusterId,
    backups: backups.length,
    files: chains.reduce((sum, { files }) => sum + files.length, 0),
    ranges: periodsOf(ranges).map(({ fromMs, throughMs }) => ({
      from: timeText(fromMs),
      through: timeText(throughMs),
    })),
    damaged: problems,
  }
}
