/** The request and response types that routes use, independent of the HTTP version. */
import { jsonText } from '../../base/api/json/text.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Lifetime } from '../../base/net/http2/stream.ts'
import type { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Principal } from '../auth/principal.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import type { Query } from './query.ts'

/** A request whose caller has been authorized for its route. */
export interface HttpRequest extends IncomingRequest {
  readonly principal: Principal
}

export interface IncomingRequest {
  readonly method: string
  /**
   * The raw, percent-encoded path without the query. URL normalization would change keys such as `..`.
   */
  readonly path: string
  readonly query: Query
  readonly connection: Connection
  readonly memory: CallMemory
  /** Aborts when the request is canceled or its lifetime ends. That is `client` for GET and HEAD, and otherwise `work`. */
  readonly signal: AbortSignal
  limitLifetime(lifetime: Lifetime): void
  /** The request only waits from now on, possibly without limit. It holds up no later one, and ends with the client's input. */
  noteWaiting(): void
  /**
   * Lets the reads that are pipelined behind this one start, and returns what keeps them in order. The caller must queue its read at
   * once. Returns undefined if there is no pipeline.
   */
  overlapRead(): CallOrder | undefined
  /** Waits until the request may take this much memory besides its body (shared/request-budget.ts). */
  reserve(bytes: number): Promise<void>
  /** `name` must be in lower case. */
  header(name: string): string | undefined
  /** Reads the whole body and decodes its Content-Encoding. Throws INVALID_ARGUMENT and TOO_LARGE. */
  body(bytesMax: number): Promise<Buffer>
}

export interface HttpResponse {
  readonly status: number
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Bytes
  /** A streaming body, which writes until it returns or `out.signal` aborts. It never rejects. */
  readonly follow?: (out: ResponseSink) => Promise<void>
}

export interface ResponseSink {
  /** Aborts when the client disconnects or the node stops. */
  readonly signal: AbortSignal
  /** Resolves when more can be written. A buffer is a message that other responses share, and is written in parts. */
  write(data: string | Buffer): Promise<void>
}

export function json(
  value: unknown,
  status = 200,
  headers: Readonly<Record<string, string>> = {},
): HttpResponse {
  const body = Buffer.from(`${jsonText(value)}\n`)
  return { status, headers: { 'content-type': 'application/json', ...headers }, body }
}

export function text(lines: string, status = 200): HttpResponse {
  return { status, headers: { 'content-type': 'text/plain; charset=utf-8' }, body: Buffer.from(lines) }
}
