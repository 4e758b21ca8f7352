import { createHash } from 'node:crypto'
import { open, readFile, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { RoundhouseError } from '../../errors.ts'

/**
 * What a backup's directory has, and how each file is checked:
 *
 * ```
 *  manifest.json     written last: a directory without one is no backup yet
 *  unfinished.json   the same form, of the shards that are done; a backup that was interrupted goes on from it
 *  shard-0017.jsonl.gz   lines (lines.ts)
 *  records-3-0-500.jsonl.gz   of stream 3, partition 0, from offset 500 on (record-ranges.ts); since format 2
 * ```
 * Manifests begin with the checksum of what follows in them.
 */
export interface Manifest {
  readonly format: 1 | 2
  /** Of the program that wrote it; since format 2. */
  readonly version?: string
  readonly cluster_id: string
  readonly shard_count: number
  /** ISO 8601, by the clock of who made it. */
  readonly started: string
  readonly finished: string | null
  /** All shards are as of one moment, for which writes were held so long; null: each is as of its own. */
  readonly held_ms: number | null
  readonly streams: readonly StreamEntry[]
  readonly shards: readonly ShardEntry[]
}

export interface StreamEntry {
  readonly name: string
  readonly id: number
  readonly partitions: number
  readonly retention_ms: number | null
  readonly retention_bytes: number | null
  readonly compact_after_ms: number | null
}

export interface FileEntry {
  readonly file: string
  readonly bytes: number
  readonly sha256: string
}

export interface RangeEntry extends FileEntry {
  readonly stream_id: number
  readonly partition: number
  readonly from: number
  readonly to: number
  /** A digest of its last line. */
  readonly last: string
}

export interface ShardEntry extends FileEntry {
  readonly shard: number
  /** The files that lines of its own one refer to. */
  readonly ranges?: readonly RangeEntry[]
  /** The committed entry as of which it is, its revision, and its time. */
  readonly index: number
  readonly revision: number
  readonly time: string
  readonly keys: number
  readonly places: number
  readonly records: number
  readonly groups: number
}

export const filesOf = (shard: ShardEntry): readonly FileEntry[] => [...(shard.ranges ?? []), shard]

export const bytesOf = (shards: readonly ShardEntry[]) =>
  shards.flatMap(filesOf).reduce((sum, { bytes }) => sum + bytes, 0)

export const manifestName = 'manifest.json'
export const unfinishedName = 'unfinished.json'

/** The last one is there after a crash: all of it. An unfinished one may be lost, and then its backup begins anew. */
export async function writeManifest(directory: string, name: string, manifest: Manifest): Promise<void> {
  const path = join(directory, name)
  const file = await open(`${path}.new`, 'w', 0o600)
  try {
    const sha256 = sumOf(JSON.stringify(manifest))
    await file.writeFile(`${JSON.stringify({ sha256, backup: manifest }, null, 1)}\n`)
    if (manifest.finished !== null) await file.sync()
  } finally {
    await file.close()
  }
  await rename(`${path}.new`, path)
  if (manifest.finished !== null) await syncDirectory(directory)
}

async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r')
  try {
    await directory.sync()
  } finally {
    await directory.close()
  }
}

/** null: there is none. Throws CORRUPT. */
export async function readManifest(directory: string, name: string): Promise<Manifest | null> {
  const path = join(directory, name)
  const text = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return null
    throw new RoundhouseError('BACKUP', { directory, why: error.message })
  })
  if (text === null) return null
  const corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: path, what })
  let given: { readonly sha256?: unknown; readonly backup?: Manifest } | null
  try {
    given = JSON.parse(text) as typeof given
  } catch {
    throw corrupt('it is no whole JSON')
  }
  const backup = given?.backup
  if (typeof backup !== 'object' || backup === null || given?.sha256 !== sumOf(JSON.stringify(backup)))
    throw corrupt('its checksum')
  if (backup.format !== 1 && backup.format !== 2)
    throw new RoundhouseError('BACKUP', {
      directory,
      why: `it has format ${String(backup.format)}, and this release reads 1 and 2: take a newer one`,
    })
  return backup
}

/** Of a whole backup. Throws BACKUP where it was never finished, or is none. */
export async function finishedManifest(directory: string): Promise<Manifest> {
  const manifest = await readManifest(directory, manifestName)
  if (manifest !== null) return manifest
  const unfinished = await readManifest(directory, unfinishedName)
  throw new RoundhouseError('BACKUP', {
    directory,
    why:
      unfinished === null
        ? `it has no ${manifestName}`
        : `it was interrupted with ${unfinished.shards.length} of ${unfinished.shard_count} shards done; "roundhouse backup" into the same directory goes on`,
  })
}

function sumOf(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
