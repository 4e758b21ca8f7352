import { constants } from 'node:buffer'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createGzip } from 'node:zlib'
import { textLinesOf } from '../../base/lib/saved-text.ts'
import type { Pace } from '../dump/pace.ts'
import type { Storage } from '../objects/storage.ts'
import { type FileEntry, writeNewFile } from './new-file.ts'

/** A shard's lines in a compressed file. The checksum covers the bytes on disk. */

const blockChars = 64 * 1024

/** Resolves with the file's size and checksum once it is durable. */
export async function writeLines(
  storage: Storage,
  file: string,
  lines: Iterable<string>,
  signal: AbortSignal,
  pace: Pace,
): Promise<FileEntry> {
  const gzip = createGzip({ level: 1, chunkSize: blockChars })
  return await writeNewFile(storage, file, out => {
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

/** A line that stands for the contents of a record file. */
const referenceLine = /^\{"records_in":"(records(?:-\d+){3}\.jsonl\.gz)"\}$/

/** Yields a shard's lines, including those in its record files. The caller has verified the files. */
export async function* readLines(storage: Storage, file: string): AsyncGenerator<string> {
  for await (const line of linesOfFile(storage, file)) {
    const records = referenceLine.exec(line)?.[1]
    if (records === undefined) yield line
    else yield* linesOfFile(storage, records)
  }
}

async function* linesOfFile(storage: Storage, file: string): AsyncGenerator<string> {
  const packed = Readable.from(storage.read(file), { objectMode: false })
  const unpacked = createGunzip({ chunkSize: 256 * 1024 })
  packed.on('error', error => unpacked.destroy(error))
  try {
    yield* textLinesOf(packed.pipe(unpacked), constants.MAX_STRING_LENGTH)
  } finally {
    packed.destroy()
    unpacked.destroy()
  }
}
