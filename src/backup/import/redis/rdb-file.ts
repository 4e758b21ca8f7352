/** Recognizes an RDB file by its content, even if it is compressed with gzip, as some managed services export it. */
import { pipeline, Readable } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { foreignFormatOf, formatHeadBytes } from '../../../base/lib/file-formats.ts'
import { type Source, UnreadableText } from '../../../base/lib/saved-text.ts'
import { ChunkReader } from '../../objects/chunk-reader.ts'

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
  const stored = new ChunkReader(buffersOf(source))
  const isCompressed = (await headOf(stored, rdbMagicBytes)).startsWith(gzipMagic)
  const plain = isCompressed ? new ChunkReader(gunzipped(stored.rest())) : stored
  const content = plain.rest()
  // The first lines of a pipe must not wait for more.
  if (/^\s*[[{]/.test(await headOf(plain, rdbMagicBytes))) return { isRdb: false, isCompressed, content }
  const head = await headOf(plain, Math.max(rdbHeadBytes, formatHeadBytes))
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

async function* buffersOf(source: Source): AsyncGenerator<Buffer> {
  for await (const chunk of source) yield Buffer.isBuffer(chunk) ? chunk : Buffer.from(chunk)
}

const headOf = async (reader: ChunkReader, bytes: number) => (await reader.peek(bytes)).toString('latin1')

async function* gunzipped(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  try {
    yield* pipeline(Readable.from(source), createGunzip(), () => {})
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException
    throw String(code).startsWith('Z_') ? new UnreadableText(`its gzip data is damaged: ${message}`) : error
  }
}
