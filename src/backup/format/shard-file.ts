import { constants } from 'node:buffer'
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { copyFile, type FileHandle, link, open, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createGzip } from 'node:zlib'
import { RoundhouseError } from '../../errors.ts'
import { disposable, dispose } from '../../lib/disposable.ts'
import { textLinesOf } from '../../lib/saved-text.ts'
import type { Pace } from '../dump/pace.ts'
import { type FileEntry, filesOf, type ShardEntry, syncPath } from './manifest.ts'
import { writeNewFile } from './new-file.ts'

/** A shard's lines in a compressed file. The checksum covers the bytes on disk. */

const blockChars = 64 * 1024

/** Resolves with the file's size and checksum once it is durable. */
export async function writeLines(
  directory: string,
  file: string,
  lines: Iterable<string>,
  signal: AbortSignal,
  pace: Pace,
): Promise<FileEntry> {
  const gzip = createGzip({ level: 1, chunkSize: blockChars })
  return await writeNewFile(directory, file, out => {
    const write = async (chunks: AsyncIterable<Buffer>) => {
      for await (const chunk of chunks) await out.write(chunk)
    }
    return pipeline(Readable.from(blocks(lines, pace)), gzip, write, { signal })
  })
}

/** Groups lines into blocks, because a stream chunk per line would cost more than the line itself. */
async function* blocks(lines: Iterable<string>, pace: Pace): AsyncGenerator<string> {
  let block = ''
  let startedMs = performance.now()
  for (const line of lines) {
    block += `${line}\n`
    if (block.length < blockChars) continue
    const tookMs = performance.now() - startedMs
    yield block
    block = ''
    await pace(tookMs)
    startedMs = performance.now()
  }
  if (block !== '') yield block
}

/** Hard-links a file of an earlier backup, so that either backup can be deleted. Returns false if the file is damaged. */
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
    // Hard links cannot cross file systems.
    await link(old, path).catch(() => copyFile(old, path).then(() => syncPath(path)))
    return true
  } catch {
    signal.throwIfAborted()
    return false
  }
}

/** Throws CORRUPT, with the file name, if one of the shard's files differs from what was written. */
export async function checkFiles(
  directory: string,
  shard: ShardEntry,
  signal: AbortSignal,
  onRead?: (bytes: number) => void,
): Promise<void> {
  for (const file of filesOf(shard)) await checkFile(directory, file, signal, onRead)
}

async function checkFile(
  directory: string,
  entry: FileEntry,
  signal: AbortSignal,
  onRead?: (bytes: number) => void,
): Promise<void> {
  const path = join(directory, entry.file)
  const corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: path, what })
  const sum = createHash('sha256')
  let bytes = 0
  let file: FileHandle | undefined
  try {
    file = await open(path, 'r')
    // One buffer is hashed while the other is being read.
    const buffers = [0, 1].map(() => Buffer.allocUnsafeSlow(Math.min(entry.bytes + 1, 1024 * 1024)))
    for (let read = await file.read(buffers[0]!); read.bytesRead > 0; ) {
      signal.throwIfAborted()
      const next = file.read(buffers.reverse()[0]!)
      sum.update(read.buffer.subarray(0, read.bytesRead))
      bytes += read.bytesRead
      onRead?.(read.bytesRead)
      read = await next
    }
    for (const buffer of buffers) dispose(disposable(buffer))
  } catch (error) {
    if (signal.aborted) throw error
    throw corrupt((error as NodeJS.ErrnoException).code === 'ENOENT' ? 'it is missing' : String(error))
  } finally {
    await file?.close()
  }
  if (bytes !== entry.bytes) throw corrupt(`it has ${bytes} bytes, but ${entry.bytes} were written`)
  if (sum.digest('hex') !== entry.sha256) throw corrupt('checksum mismatch')
}

/** A line that stands for the contents of a record file. */
const referenceLine = /^\{"records_in":"(records(?:-\d+){3}\.jsonl\.gz)"\}$/

/** Yields a shard's lines, including those in its record files. The caller has verified the files. */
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
    yield* textLinesOf(packed.pipe(unpacked), constants.MAX_STRING_LENGTH)
  } finally {
    packed.destroy()
    unpacked.destroy()
  }
}
