/** A request of HTTP and its answer, whichever version brings them: routes know nothing else. */
import type { Principal } from '../../auth/principal.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Connection } from '../shared/connections.ts'

/** A request whose caller has been authorized for its route. */
export interface HttpRequest extends IncomingRequest {
  readonly principal: Principal
}

export interface IncomingRequest {
  readonly method: string
  /** As it came, percent-encoded, without the query. */
  readonly path: string
  readonly query: URLSearchParams
  readonly connection: Connection
  /** Aborts when the client is gone. */
  readonly signal: AbortSignal
  /** Lower-case name. */
  header(name: string): string | undefined
  /** All of the body. Throws TOO_LARGE. */
  body(bytesMax: number): Promise<Buffer>
}

export interface HttpAnswer {
  readonly status: number
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Bytes
  /** In place of a body: writes as things happen, until it returns or the signal of `out` aborts. Never rejects. */
  readonly follow?: (out: Outlet) => Promise<void>
}

export interface Outlet {
  /** Aborts when the client is gone or the node stops. */
  readonly signal: AbortSignal
  /** Resolves when there is room for more. */
  write(text: string): Promise<void>
}

export function json(
  value: unknown,
  status = 200,
  headers: Readonly<Record<string, string>> = {},
): HttpAnswer {
  const body = Buffer.from(`${JSON.stringify(value)}\n`)
  return { status, headers: { 'content-type': 'application/json', ...headers }, body }
}

export function text(lines: string, status = 200): HttpAnswer {
  return { status, headers: { 'content-type': 'text/plain; charset=utf-8' }, body: Buffer.from(lines) }
}
