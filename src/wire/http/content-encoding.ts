/** Decodes a request body by its `Content-Encoding` (RFC 9110, section 8.4). Every route reads its body through this. */
import { promisify } from 'node:util'
import { brotliDecompress, gunzip, inflate, type Zlib } from 'node:zlib'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { errorResponse } from './failure.ts'

type Request = Pick<IncomingRequest, 'header' | 'reserve'>
/** Node.js's types do not describe `info`. */
type Decode = (body: Buffer, options: { maxOutputLength: number; info: true }) => Promise<unknown>

/** `windowBytes` is the memory that a decoder needs besides its output, if that is worth reserving. */
const decoders = new Map<string, { readonly decode: Decode; readonly windowBytes: number }>([
  ['gzip', { decode: promisify(gunzip), windowBytes: 0 }],
  ['x-gzip', { decode: promisify(gunzip), windowBytes: 0 }],
  ['deflate', { decode: promisify(inflate), windowBytes: 0 }],
  ['br', { decode: promisify(brotliDecompress), windowBytes: 2 ** 24 }],
])
const supported = 'gzip, deflate, br'
/** Only a body that expands further waits for as much memory as its route's limit. */
const usualRatioMax = 16

const codingOf = (request: Request) => request.header('content-encoding')?.toLowerCase() || 'identity'

/** Returns the response to a request whose body could not be decoded, and null for any other. */
export function unsupportedEncoding(request: Request): HttpResponse | null {
  const coding = codingOf(request)
  if (coding === 'identity' || decoders.has(coding)) return null
  const message = `unsupported Content-Encoding ${JSON.stringify(coding.slice(0, 100))}: expected one of ${supported}, or no such header`
  return errorResponse(415, 'INVALID_ARGUMENT', message, { 'accept-encoding': supported })
}

/** Throws INVALID_ARGUMENT, or TOO_LARGE if the result exceeds `bytesMax`. */
export async function decodedBody(request: Request, body: Buffer, bytesMax: number): Promise<Buffer> {
  const coding = codingOf(request)
  if (coding === 'identity' || body.length === 0) return body
  const { decode, windowBytes } = decoders.get(coding)!
  const damaged = (why: string) =>
    invalid(`body (${coding}: ${why})`, `${coding} data, as Content-Encoding says`)
  let reservedBytes = 0
  for (const maxOutputLength of new Set([Math.min(usualRatioMax * body.length, bytesMax), bytesMax])) {
    await request.reserve(windowBytes + maxOutputLength - reservedBytes)
    reservedBytes = windowBytes + maxOutputLength
    const decoded = (await decode(body, { maxOutputLength, info: true }).catch(({ code, message }) => {
      if (code !== 'ERR_BUFFER_TOO_LARGE') throw damaged(message)
    })) as { readonly buffer: Buffer; readonly engine: Zlib } | undefined
    if (decoded === undefined) continue
    // The decoders ignore what follows the end of their data.
    if (decoded.engine.bytesWritten < body.length) throw damaged('other bytes follow its end')
    return decoded.buffer
  }
  const hint = 'the rest was not decompressed'
  throw new RoundhouseError('TOO_LARGE', {
    what: 'decompressed body',
    bytes: bytesMax + 1,
    max: bytesMax,
    hint,
  })
}
