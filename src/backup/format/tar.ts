import { createReadStream } from 'node:fs'
import { open, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { RoundhouseError } from '../../errors.ts'

/**
 * A backup as one stream of bytes: its files in a tar archive (POSIX ustar), the manifest last. `tar x` makes the directory of it
 * that `backup` would have made.
 */
const blockBytes = 512
const sizeAt = 124
const sizeDigits = 11
const sumAt = 148

/** The archive's bytes for one file. */
export async function* packFile(directory: string, name: string): AsyncGenerator<Uint8Array> {
  const path = join(directory, name)
  const { size } = await stat(path)
  yield headerOf(name, size)
  for await (const chunk of createReadStream(path, { highWaterMark: 256 * 1024 })) yield chunk as Buffer
  yield Buffer.alloc(-size & (blockBytes - 1))
}

export const endOfArchive: Uint8Array = Buffer.alloc(2 * blockBytes)

function headerOf(name: string, size: number): Buffer {
  const header = Buffer.alloc(blockBytes)
  header.write(name, 0, 100)
  header.write('0000600\0' + '0000000\0'.repeat(2), 100)
  if (size < 8 ** sizeDigits) header.write(size.toString(8).padStart(sizeDigits, '0'), sizeAt)
  else {
    // As GNU tar writes what octal digits can't say.
    header[sizeAt] = 0x80
    header.writeBigUInt64BE(BigInt(size), sizeAt + 4)
  }
  header.write(
    Math.floor(Date.now() / 1_000)
      .toString(8)
      .padStart(sizeDigits, '0'),
    136,
  )
  header.write('0', 156)
  header.write('ustar\0' + '00', 257)
  header.write(`${sumOf(header).toString(8).padStart(6, '0')}\0 `, sumAt)
  return header
}

/** Over the header, as if its own field were spaces. */
function sumOf(header: Buffer): number {
  let sum = 0
  for (const [at, byte] of header.entries()) sum += at >= sumAt && at < sumAt + 8 ? 0x20 : byte
  return sum
}

/** Writes the archive's files into the directory: those that `isWanted`. Throws CORRUPT where it is damaged or cut off. */
export async function unpack(
  chunks: AsyncIterable<Uint8Array | string>,
  directory: string,
  isWanted: (name: string) => boolean,
): Promise<void> {
  const input = new Blocks(chunks)
  let last = 'its beginning'
  const corrupt = (what: string) =>
    new RoundhouseError('CORRUPT', { where: `the backup after ${last}`, what })
  for (;;) {
    const header = await input.take(blockBytes)
    if (header === null) throw corrupt('it ends there')
    if (header.every(byte => byte === 0)) {
      if ((await input.take(blockBytes)) === null) throw corrupt('it ends there')
      return
    }
    const isSound = Number.parseInt(header.toString('latin1', sumAt, sumAt + 6), 8) === sumOf(header)
    const name = header.toString('utf8', 0, 100).replace(/\0.*$/s, '').replace(/^\.\//, '')
    if (!isSound) throw corrupt('no header of an archive')
    const size =
      header[sizeAt] === 0x80
        ? Number(header.readBigUInt64BE(sizeAt + 4))
        : Number.parseInt(header.toString('latin1', sizeAt, sizeAt + sizeDigits), 8)
    if (!Number.isSafeInteger(size)) throw corrupt(`a file of no size: ${name}`)
    const file = isWanted(name) ? await open(join(directory, name), 'w', 0o600) : null
    try {
      let left = size + (-size & (blockBytes - 1))
      for (let written = 0; left > 0; ) {
        const piece = await input.some(left)
        if (piece === null) throw corrupt(`it ends within ${name}`)
        left -= piece.length
        const wanted = piece.subarray(0, size - written)
        written += wanted.length
        await file?.writeFile(wanted)
      }
    } finally {
      await file?.close()
    }
    last = name
  }
}

class Blocks {
  private readonly chunks: AsyncIterator<Uint8Array | string>
  private rest: Buffer = Buffer.alloc(0)

  constructor(chunks: AsyncIterable<Uint8Array | string>) {
    this.chunks = chunks[Symbol.asyncIterator]()
  }

  /** At most so many; null at the end. */
  async some(bytesMax: number): Promise<Buffer | null> {
    while (this.rest.length === 0) {
      const { done, value } = await this.chunks.next()
      if (done === true) return null
      this.rest = typeof value === 'string' ? Buffer.from(value, 'latin1') : Buffer.from(value)
    }
    const taken = this.rest.subarray(0, bytesMax)
    this.rest = this.rest.subarray(taken.length)
    return taken
  }

  /** Exactly so many; null where there are fewer. */
  async take(bytes: number): Promise<Buffer | null> {
    const pieces: Buffer[] = []
    for (let left = bytes; left > 0; ) {
      const piece = await this.some(left)
      if (piece === null) return null
      pieces.push(piece)
      left -= piece.length
    }
    return Buffer.concat(pieces)
  }
}
