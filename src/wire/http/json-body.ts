/** Reads JSON bodies as programs and editors write them: compressed or not, and with or without a byte order mark. */
import { isUtf8 } from 'node:buffer'
import { promisify } from 'node:util'
import { gunzip } from 'node:zlib'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { IncomingRequest } from './exchange.ts'
import { parseKeepingDigits } from './json-numbers.ts'
import { parsingJson } from './long-json.ts'

const inflate = promisify(gunzip)
/** A gzip member ends with its uncompressed size (RFC 1952, section 2.3.1). */
const gzipSizeBytes = 4

/** Reads and parses the body. `accepted` describes a valid one. Throws INVALID_ARGUMENT and TOO_LARGE. */
export async function jsonOfBody(
  request: IncomingRequest,
  bytesMax: number,
  accepted: string,
  clock: Clock,
): Promise<unknown> {
  return parsedJson(request, await request.body(bytesMax), bytesMax, accepted, clock)
}

/** Like `jsonOfBody`, for a body that has been read. */
export async function parsedJson(
  request: IncomingRequest,
  body: Buffer,
  bytesMax: number,
  accepted: string,
  clock: Clock,
): Promise<unknown> {
  const text = await decodedJson(request, body, bytesMax)
  if (!isUtf8(text)) throw invalid('body (it is not UTF-8)', 'JSON in UTF-8; other bytes are {"base64": "…"}')
  try {
    return await turnBudgetOf(clock).run(
      'parsing a JSON body',
      parsingJson(text, { parse: parseKeepingDigits }),
    )
  } catch (error) {
    throw invalid(`body (${(error as Error).message})`, accepted)
  }
}

/** Decompresses JSON or JSON lines, and converts UTF-16 to UTF-8. The result has no byte order mark and may still be invalid. */
export async function decodedJson(request: IncomingRequest, body: Buffer, bytesMax: number): Promise<Buffer> {
  const coding = request.header('content-encoding')?.toLowerCase() ?? 'identity'
  const saysGzip = coding === 'gzip' || coding === 'x-gzip'
  // The bytes decide, because some clients name a coding or a character set here and send plain JSON.
  const isGzip = body[0] === 0x1f && body[1] === 0x8b
  if (isGzip && !saysGzip)
    throw invalid('body (it is compressed with gzip)', 'the header Content-Encoding: gzip')
  if (/\b(deflate|br|zstd|compress)\b/.test(coding) && !isUtf8(body))
    throw invalid(`Content-Encoding ${JSON.stringify(coding.slice(0, 100))}`, 'gzip or none')
  const text = isGzip ? await inflated(request, body, bytesMax) : body
  if (text[0] === 0xef && text[1] === 0xbb && text[2] === 0xbf) return text.subarray(3)
  if (text[0] === 0xff && text[1] === 0xfe) return fromUtf16(request, text, 'utf-16le')
  if (text[0] === 0xfe && text[1] === 0xff) return fromUtf16(request, text, 'utf-16be')
  return text
}

async function inflated(request: IncomingRequest, body: Buffer, bytesMax: number): Promise<Buffer> {
  const announced = body.length < gzipSizeBytes ? 0 : body.readUInt32LE(body.length - gzipSizeBytes)
  let reserved = 0
  // The announced size is too small if the body has several members.
  for (const maxOutputLength of new Set([Math.min(Math.max(1, announced), bytesMax), bytesMax])) {
    await request.reserve(maxOutputLength - reserved)
    reserved = maxOutputLength
    try {
      return await inflate(body, { maxOutputLength })
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException
      if (code !== 'ERR_BUFFER_TOO_LARGE') throw invalid(`body (gzip: ${message})`, 'complete gzip data')
    }
  }
  const bytes = Math.max(announced, bytesMax + 1)
  throw new RoundhouseError('TOO_LARGE', { what: 'decompressed body', bytes, max: bytesMax })
}

async function fromUtf16(request: IncomingRequest, text: Buffer, encoding: string): Promise<Buffer> {
  await request.reserve(2 * text.length)
  try {
    return Buffer.from(new TextDecoder(encoding, { fatal: true }).decode(text))
  } catch {
    throw invalid('body (it starts as UTF-16 but is not valid UTF-16)', 'JSON in UTF-8')
  }
}
