/** Reads JSON bodies, which are UTF-8 unless a byte order mark says otherwise. */
import { isUtf8 } from 'node:buffer'
import { JsonError, parseJson } from '../../base/api/json/parse.ts'
import { invalid } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { isUtf16, toUtf8Bytes } from '../../base/lib/saved-text.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { IncomingRequest } from './exchange.ts'
import { jsonLimits, parsingJson } from './long-json.ts'

/** Reads and parses the body. `accepted` describes a valid one. Throws INVALID_ARGUMENT and TOO_LARGE. */
export async function jsonOfBody(
  request: IncomingRequest,
  bytesMax: number,
  accepted: string,
  clock: Clock,
): Promise<unknown> {
  return parsedJson(request, await request.body(bytesMax), accepted, clock)
}

/** Like `jsonOfBody`, for a body that has been read. */
export async function parsedJson(
  request: IncomingRequest,
  body: Buffer,
  accepted: string,
  clock: Clock,
): Promise<unknown> {
  const text = await decodedJson(request, body)
  if (!isUtf8(text)) throw invalid('body (it is not UTF-8)', encodedJson)
  try {
    return await turnBudgetOf(clock).run('parsing a JSON body', parsingJson(text, { parse: parseJson }))
  } catch (error) {
    if (!(error instanceof JsonError)) throw invalid(`body (${(error as Error).message})`, accepted)
    // A long body is parsed in parts, so the position is not that in the body.
    const isWhole = text.length <= jsonLimits.windowBytes
    throw invalid(
      `body (${isWhole ? `line ${error.line}, ${error.message}` : `invalid JSON: ${error.reason}`})`,
      accepted,
    )
  }
}

const encodedJson =
  'JSON in UTF-8, with Content-Encoding if it is compressed; other bytes are {"base64": "…"}'

/** Converts JSON or JSON lines to UTF-8 without a byte order mark. The result may still be invalid. */
export async function decodedJson(request: IncomingRequest, body: Buffer): Promise<Buffer> {
  if (isUtf16(body)) await request.reserve(2 * body.length)
  try {
    return toUtf8Bytes(body)
  } catch (error) {
    throw invalid(`body (${(error as Error).message})`, encodedJson)
  }
}
