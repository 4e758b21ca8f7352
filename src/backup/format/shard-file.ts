import { createHash } from 'node:crypto'
import { createReadStream, createWriteStream } from 'node:fs'
import { copyFile, link, open, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable, Transform } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createGzip } from 'node:zlib'
import { RoundhouseError } from '../../errors.ts'
import type { Pace } from '../dump/pace.ts'
import { type FileEntry, filesOf, type ShardEntry } from './manifest.ts'

/** A shard's lines in a file: compressed, with a checksum over what lies on the disk. */

const blockChars = 64 * 1024

/** Durable when it resolves, with its length and checksum. */
export async function writeLines(
  directory: string,
  file: string,
  lines: Iterable<string>,
  signal: AbortSignal,
  pace: Pace,
): Promise<Pick<FileEntry, 'bytes' | 'sha256'>> {
  const path = join(directory, file)
  const sum = createHash('sha256')
  let bytes = 0
  const summed = new Transform({
    transform(chunk: Buffer, _, done) {
      sum.update(chunk)
      bytes += chunk.length
      done(null, chunk)
    },
  })
  const out = createWriteStream(`${path}.new`, { mode: 0o600 })
  await pipeline(
    Readable.from(blocks(lines, pace)),
    createGzip({ level: 1, chunkSize: blockChars }),
    summed,
    out,
    { signal },
  )
  await syncFile(`${path}.new`)
  await rename(`${path}.new`, path)
  return { bytes, sha256: sum.digest('hex') }
}

async function syncFile(path: string): Promise<void> {
  const file = await open(path, 'r+')
  try {
    await file.sync()
  } finally {
    await file.close()
  }
}

/** Lines by the hundred: one a chunk would cost more than what is in it. */
async function* blocks(lines: Iterable<string>, pace: Pace): AsyncGenerator<string> {
  let block = ''
  let beganMs = performance.now()
  for (const line of lines) {
    block += `${line}\n`
    if (block.length < blockChars) continue
    const tookMs = performance.now() - beganMs
    yield block
    block = ''
    await pace(tookMs)
    beganMs = performance.now()
  }
  if (block !== '') yield block
}

/** The same file under a second name: either backup may be deleted. False: it is damaged, and has to be written anew. */
export async function takeOver(
  from: string,
  entry: FileEntry,
  directory: string,
  signal: AbortSignal,
): Promise<boolean> {
  const [old, path] = [join(from, entry.file), join(directory, entry.file)]
  try {
    await checkFile(from, entry, signal)
    await rm(path, { force: true })
    // Another file system takes no links.
    await link(old, path).catch(() => copyFile(old, path).then(() => syncFile(path)))
    return true
  } catch {
    signal.throwIfAborted()
    return false
  }
}

/** Throws CORRUPT, with the file's name, where one of a shard's is not what was written. */
export async function checkFiles(directory: string, shard: ShardEntry, signal: AbortSignal): Promise<void> {
  for (const file of filesOf(shard)) await checkFile(directory, file, signal)
}

async function checkFile(directory: string, entry: FileEntry, signal: AbortSignal): Promise<void> {
  const path = join(directory, entry.file)
  const corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: path, what })
  const sum = createHash('sha256')
  let bytes = 0
  try {
    for await (const chunk of createReadStream(path, { signal, highWaterMark: 1024 * 1024 })) {
      sum.update(chunk as Buffer)
      bytes += (chunk as Buffer).length
    }
  } catch (error) {
    if (signal.aborted) throw error
    throw corrupt((error as NodeJS.ErrnoException).code === 'ENOENT' ? 'it is missing' : String(error))
  }
  if (bytes !== entry.bytes) throw corrupt(`it has ${bytes} bytes, ${entry.bytes} were written`)
  if (sum.digest('hex') !== entry.sha256) throw corrupt('its checksum')
}

/** Stands for the lines of a file of records. */
const referenceLine = /^\{"records_in":"(records(?:-\d+){3}\.jsonl\.gz)"\}$/

/** The lines of a shard whose files were checked, with all its records. */
export async function* readLines(directory: string, file: string): AsyncGenerator<string> {
  for await (const line of linesOfFile(directory, file)) {
    const records = referenceLine.exec(line)?.[1]
    if (records === undefined) yield line
    else yield* linesOfFile(directory, records)
  }
}

async function* linesOfFile(directory: string, file: string): AsyncGenerator<string> {
  const packed = createReadStream(join(directory, file), { highWaterMark: 256 * 1024 })
  const unpacked = createGunzip({ chunkSize: 256 * 1024 })
  packed.on('error', error => unpacked.destroy(error))
  try {
    yield* linesIn(packed.pipe(unpacked))
  } finally {
    packed.destroy()
    unpacked.destroy()
  }
}

/** Not readline's: it ends lines at U+2028 too, which JSON has as it is. */
async function* linesIn(chunks: AsyncIterable<Uint8Array | string>): AsyncGenerator<string> {
  const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
  let pieces: string[] = []
  for await (const chunk of chunks) {
    const found = (typeof chunk === 'string' ? chunk : text.decode(chunk, { stream: true })).split('\n')
    pieces.push(found[0]!)
    if (found.length === 1) continue
    yield pieces.join('')
    yield* found.slice(1, -1)
    pieces = [found.at(-1)!]
  }
  const last = pieces.join('')
  if (last !== '') yield last
}
