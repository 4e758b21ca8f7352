/** Decodes a request body by its `Content-Encoding` (RFC 9110, section 8.4). Every route reads its body through this. */
import { canDecompress, decompress } from '../shared/decompress.ts'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { errorResponse } from './failure.ts'

type Request = Pick<IncomingRequest, 'header' | 'reserve'>

const supported = 'gzip, deflate, br'

const codingOf = (request: Request) => request.header('content-encoding')?.toLowerCase() || 'identity'

/** Returns a 415 response if the request's `Content-Encoding` is not supported, and otherwise null. */
export function unsupportedEncoding(request: Request): HttpResponse | null {
  const coding = codingOf(request)
  if (coding === 'identity' || canDecompress(coding)) return null
  const message = `unsupported Content-Encoding ${JSON.stringify(coding.slice(0, 100))}: expected one of ${supported}, or no such header`
  return errorResponse(415, 'INVALID_ARGUMENT', message, { 'accept-encoding': supported })
}

/** Throws INVALID_ARGUMENT, or TOO_LARGE if the result exceeds `bytesMax`. */
export async function decodedBody(request: Request, body: Buffer, bytesMax: number): Promise<Buffer> {
  const coding = codingOf(request)
  if (coding === 'identity' || body.length === 0) return body
  const reserve = (bytes: number) => request.reserve(bytes)
  return decompress({ data: body, coding, bytesMax, what: 'body', header: 'Content-Encoding', reserve })
}
