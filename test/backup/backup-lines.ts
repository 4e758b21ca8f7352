import { everything } from '../../src/backup/dump/dump.ts'
import { readLines } from '../../src/backup/format/shard-file.ts'
import { directoryStorage } from '../../src/backup/objects/storage.ts'
import { BackupReader } from '../../src/backup/restore/backup-reader.ts'
import { manifestIn } from './manifests.ts'

/** Returns the lines of all shards of a backup in any format. */
export async function linesIn(directory: string): Promise<string[]> {
  const { shards, streams } = await manifestIn(directory)
  const names = new Map(streams.map(({ id, name }) => [id, name]))
  const storage = directoryStorage(directory)
  const reader = new BackupReader(storage, new AbortController().signal)
  const all: string[] = []
  const add = async (lines: Iterable<string> | AsyncIterable<string>) => {
    for await (const line of lines) all.push(line)
  }
  try {
    for (const shard of shards)
      if (shard.snapshot === undefined) await add(readLines(storage, shard.file))
      else await reader.withLines(shard, names, everything, add)
  } finally {
    await reader.close()
  }
  return all
}
