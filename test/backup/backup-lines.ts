import { everything } from '../../src/backup/dump/dump.ts'
import { directoryStorage } from '../../src/backup/objects/storage.ts'
import { BackupReader } from '../../src/backup/restore/backup-reader.ts'
import { manifestIn } from './manifests.ts'

/** Returns the lines of all shards of a backup in any format. */
export async function linesIn(directory: string): Promise<string[]> {
  const { shards, streams } = await manifestIn(directory)
  const names = new Map(streams.map(({ id, name }) => [id, name]))
  const reader = new BackupReader(directoryStorage(directory), new AbortController().signal)
  const all: string[] = []
  try {
    for (const shard of shards)
      await reader.withLines(shard, names, everything, async lines => {
        for await (const line of lines) all.push(line)
      })
  } finally {
    await reader.close()
  }
  return all
}
