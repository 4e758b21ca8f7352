/**
 * A backup as one byte stream: its files in a tar archive, with the manifest last. `tar x` turns it into the directory that
 * `backup` would have written.
 */
import { createReadStream } from 'node:fs'
import { stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { RoundhouseError } from '../../base/errors.ts'

/** Loaded on demand, because most commands and all nodes never need it. */
const loadTar = async () => (await import('tar-stream')).default

const blockBytes = 512

export interface ArchiveWriter {
  /** Resolves once the file is no longer needed. Calls must not overlap. */
  add(directory: string, name: string): Promise<void>
  /** Writes the end marker, without which the archive counts as truncated. */
  finish(): Promise<void>
}

export async function openArchive(write: (bytes: Uint8Array) => Promise<void>): Promise<ArchiveWriter> {
  const pack = (await loadTar()).pack()
  const written = (async () => {
    for await (const bytes of pack) await write(bytes as Uint8Array)
  })()
  // A failure destroys the pack, so `add` or `finish` reports it.
  written.catch(() => {})
  return {
    async add(directory, name) {
      const path = join(directory, name)
      const entry = pack.entry({ name, size: (await stat(path)).size, mode: 0o600 })
      await pipeline(createReadStream(path, { highWaterMark: 256 * 1024 }), entry)
    },
    async finish() {
      pack.finalize()
      await written
    },
  }
}

/** Writes the wanted files of an archive into the directory. Throws CORRUPT if the archive is damaged or truncated. */
export async function unpack(
  chunks: AsyncIterable<Uint8Array>,
  directory: string,
  isWanted: (name: string) => boolean,
): Promise<void> {
  const extract = (await loadTar()).extract()
  let last = 'its start'
  let readBytes = 0
  let entriesBytes = 0
  const corrupt = (what: string) =>
    new RoundhouseError('CORRUPT', { where: `the backup after ${last}`, what })
  async function* counted(): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) {
      readBytes += chunk.length
      yield chunk
    }
  }
  // A failure destroys the extractor, so the loop below reports it.
  pipeline(counted, extract).catch(() => {})
  try {
    for await (const entry of extract) {
      const {
        name: path,
        size = 0,
        byteOffset,
      } = entry.header as typeof entry.header & { byteOffset: number }
      const name = path.replace(/^\.\//, '')
      if (isWanted(name))
        await writeFile(join(directory, name), entry as AsyncIterable<Uint8Array>, { mode: 0o600 })
      else for await (const _ of entry);
      last = name
      entriesBytes = byteOffset + Math.ceil(size / blockBytes) * blockBytes
    }
  } catch (error) {
    // A system error, such as a full disk, is not the archive's fault.
    throw 'errno' in (error as Error) ? error : corrupt('the archive is truncated or damaged')
  }
  // tar-stream does not require the end marker of two empty blocks.
  if (readBytes < entriesBytes + 2 * blockBytes) throw corrupt('the archive is truncated')
}
