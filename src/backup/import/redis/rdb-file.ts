/** Recognizes an RDB file by its content, even if it is compressed with gzip, as some managed services export it. */
import { pipeline, Readable } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { foreignFormatOf, formatHeadBytes } from '../../../base/lib/file-formats.ts'
import { type Source, UnreadableText } from '../../../base/lib/saved-text.ts'

export interface RecognizedFile {
  readonly isRdb: boolean
  readonly isCompressed: boolean
  /** All of the content, decompressed. */
  readonly content: AsyncIterable<Buffer>
}

const gzipMagic = '\x1f\x8b'
const rdbMagic = /^(REDIS\d{4}|VALKEY\d{3})/
const rdbMagicBytes = 9
/** This many bytes cover the file's auxiliary fields, which precede all keys. */
const rdbHeadBytes = 512
/** These fields, with the integer 1, mark the snapshot at the start of an append-only file. */
const appendOnlyFields = ['\xfa\x08aof-base\xc0\x01', '\xfa\x0caof-preamble\xc0\x01']

/** Throws UnreadableText for an append-only file, for other formats that it knows, and for damaged gzip data, possibly while `content` is read. */
export async function recognize(source: Source): Promise<RecognizedFile> {
  const stored = await peek(source, rdbMagicBytes)
  const isCompressed = stored.head.startsWith(gzipMagic)
  const plain = isCompressed ? await peek(gunzipped(stored.content), rdbMagicBytes) : stored
  // The first lines of a pipe must not wait for more.
  if (/^\s*[[{]/.test(plain.head)) return { isRdb: false, isCompressed, content: plain.content }
  const { head, content } = await peek(plain.content, Math.max(rdbHeadBytes, formatHeadBytes))
  if (!rdbMagic.test(head)) {
    const foreign = foreignFormatOf(head, 'JSON lines, JSON arrays and RDB files')
    if (foreign !== null) throw new UnreadableText(foreign)
    return { isRdb: false, isCompressed, content }
  }
  if (appendOnlyFields.some(field => head.includes(field)))
    throw new UnreadableText(
      'it is the start of an append-only file and may lack later writes; start Redis on its data directory and import redis://HOST:PORT',
    )
  return { isRdb: true, isCompressed, content }
}

/** Returns the first bytes as Latin-1 text, and the source from its beginning. */
async function peek(
  source: Source,
  bytes: number,
): Promise<{ head: string; content: AsyncIterable<Buffer> }> {
  const chunks = source[Symbol.asyncIterator]()
  const read = async () => {
    const { done, value } = await chunks.next()
    return done === true ? null : Buffer.isBuffer(value) ? value : Buffer.from(value)
  }
  let first = Buffer.alloc(0)
  while (first.length < bytes) {
    const chunk = await read()
    if (chunk === null) break
    first = Buffer.concat([first, chunk])
  }
  async function* content(): AsyncGenerator<Buffer> {
    try {
      for (let chunk: Buffer | null = first; chunk !== null; chunk = await read()) yield chunk
    } finally {
      await chunks.return?.()
    }
  }
  return { head: first.toString('latin1', 0, bytes), content: content() }
}

async function* gunzipped(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  try {
    yield* pipeline(Readable.from(source), createGunzip(), () => {})
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException
    throw String(code).startsWith('Z_') ? new UnreadableText(`its gzip data is damaged: ${message}`) : error
  }
}
