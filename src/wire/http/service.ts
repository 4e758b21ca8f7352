/** Dispatches a request to its route and converts the result or error to a response. */

import { viewHeader } from '../../base/api/slow-calls.ts'
import { isError } from '../../base/errors.ts'
import { extended } from '../../base/lib/extended.ts'
import { groupBy } from '../../base/lib/lists.ts'
import { isExpected } from '../../base/net/grpc/status.ts'
import { credentialsOfRequest } from '../auth/credentials.ts'
import type { Need } from '../auth/principal.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { type HostNames, rejectionOf } from './browsers.ts'
import { unsupportedEncoding } from './content-encoding.ts'
import { keepingEventSource } from './events.ts'
import type { HttpRequest, HttpResponse, IncomingRequest, ResponseSink } from './exchange.ts'
import { errorResponse, failure } from './failure.ts'
import { checkNoBody, checkQuery, hasBody } from './fields.ts'
import {
  conditionalRead,
  failedCondition,
  type Preconditions,
  preconditionFailed,
  preconditionsOf,
} from './preconditions.ts'

export interface Route {
  readonly method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE'
  /** A pattern such as `/streams/:name/records`. A trailing `*` matches the rest of the path. */
  readonly path: string
  readonly summary: string
  /** The supported query parameters and headers, each with its description. */
  readonly query?: Readonly<Record<string, string>>
  readonly headers?: Readonly<Record<string, string>>
  /** The query parameters that it reads as bytes. All others must be UTF-8. */
  readonly binary?: readonly string[]
  /** Content types of the request and response bodies. */
  readonly takes?: readonly string[]
  readonly produces?: readonly string[]
  /** True if `serve` evaluates If-Match and If-None-Match itself, atomically with its write. Otherwise `serveIf` does. */
  readonly checksPreconditions?: true
  /** Rejects if the resource that the route changes does not exist. Absent: it exists if its path has a GET route. */
  readonly locate?: (request: HttpRequest, parts: readonly string[]) => Promise<unknown>
  /** What the route requires of its caller. */
  readonly need: Need
  /** It is also served while a restore holds off clients. */
  readonly passesHold?: true
  /** `parts` are the matches of `:name` and `*`, still percent-encoded. */
  readonly serve: (request: HttpRequest, parts: readonly string[]) => Promise<HttpResponse> | HttpResponse
}

/** Stored content must not run as a page of this origin, and other origins must not embed responses. */
const always = {
  'x-content-type-options': 'nosniff',
  'content-security-policy': "sandbox; default-src 'none'; frame-ancestors 'none'",
  'cross-origin-resource-policy': 'same-origin',
  'cache-control': 'no-store',
}

/** Makes a browser prompt for a user name and password. */
const challenge = { 'www-authenticate': 'Basic realm="Roundhouse", charset="UTF-8"' }

const closedSink: ResponseSink = { signal: AbortSignal.abort(), write: async () => {} }

/** The interface that the HTTP/1.1 and HTTP/2 servers use. */
export type Responder = Pick<HttpService, 'respond'>

export class HttpService {
  /** Keyed by the first path segment. */
  private readonly routes: ReadonlyMap<string, readonly Route[]>
  private readonly names: HostNames
  private readonly options: ProtocolOptions

  constructor(routes: readonly Route[], names: HostNames, options: ProtocolOptions) {
    this.routes = groupBy(routes, ({ path }) => firstOf(path))
    this.names = names
    this.options = options
  }

  private reject(error: unknown, request: IncomingRequest): HttpResponse {
    if (!isExpected(error)) this.options.onUnexpected(error)
    const { headers, ...rest } = failure(error)
    // Every poll of the web UI would open another prompt, and hang until it is closed. The UI offers to sign in instead.
    const mayPrompt = request.connection.credentials.hasUsers && request.header(viewHeader) === undefined
    const needsPassword = mayPrompt && isError(error, 'UNAUTHENTICATED')
    return { ...rest, headers: { ...headers, ...(needsPassword ? challenge : {}) } }
  }

  /** Never rejects. */
  async respond(request: IncomingRequest): Promise<HttpResponse> {
    const { status, headers, follow, ...rest } = await this.find(request).catch((error: unknown) =>
      keepingEventSource(request, this.reject(error, request)),
    )
    const response = { status, headers: extended(always, headers ?? {}), ...rest }
    if (follow === undefined || request.method === 'HEAD') return response
    const settled = (out: ResponseSink) =>
      follow(out).catch((error: unknown) => {
        if (!out.signal.aborted && !isExpected(error)) this.options.onUnexpected(error)
      })
    return { ...response, follow: settled }
  }

  private async find(request: IncomingRequest): Promise<HttpResponse> {
    const { path, connection } = request
    // HEAD runs as GET, and its body is not sent.
    const method = request.method === 'HEAD' ? 'GET' : request.method
    const matching = (this.routes.get(firstOf(path)) ?? []).flatMap(route => {
      const parts = partsOf(route.path, path)
      return parts === null ? [] : [{ route, parts }]
    })
    const found = matching.find(({ route }) => route.method === method)
    if (found?.route.need !== 'anyone') {
      const rejection = rejectionOf(request, this.names)
      if (rejection !== null) {
        connection.reportDenied(`${method} ${path}`, `HTTP ${rejection.status}`)
        return rejection
      }
    }
    const credentials = credentialsOfRequest(
      connection.credentials,
      name => request.header(name) !== undefined,
    )
    const need = needOf(found?.route, request)
    const principal = await credentials.ofRequest(
      need === 'anyone' ? undefined : request.header('authorization'),
    )
    const passesHold = found === undefined || found.route.passesHold
    const { clientHold } = connection
    if (clientHold !== null && need === 'client' && !passesHold) await clientHold.released(request.signal)
    connection.admit(principal, need, `${method} ${found?.route.path ?? path}`, passesHold)
    if (matching.length === 0)
      return errorResponse(404, 'NO_SUCH_PATH', `unknown path ${path}; GET / lists the routes`)
    if (found === undefined) {
      const allow = matching.map(({ route }) => route.method).join(', ')
      return errorResponse(405, 'METHOD_NOT_ALLOWED', `${path} supports only ${allow}`, { allow })
    }
    // The node may have closed the connection while the password was checked.
    if (connection.socket.destroyed) return errorResponse(400, 'CLOSED', 'the connection is closed')
    // Storing a part as if it were the whole would destroy the value (RFC 9110, section 14.5).
    if (method === 'PUT' && request.header('content-range') !== undefined)
      return errorResponse(
        400,
        'INVALID_ARGUMENT',
        'PUT does not support Content-Range: send the whole value',
      )
    const unsupported = unsupportedEncoding(request)
    if (unsupported !== null) return unsupported
    checkQuery(request, found)
    if (method !== 'GET' && found.route.takes === undefined && hasBody(request))
      await checkNoBody(request, found)
    const authorized = Object.assign(request, { principal })
    const conditions = found.route.checksPreconditions ? null : preconditionsOf(request)
    if (conditions === null) return found.route.serve(authorized, found.parts)
    const exists = matching.some(({ route }) => route.method === 'GET')
    return serveIf(conditions, found.route, authorized, found.parts, exists)
  }
}

/**
 * A resource that is changed here has no ETag, so only its existence decides. A write that passes this check cannot race with
 * a deletion, because it fails by itself on a missing resource.
 */
async function serveIf(
  conditions: Preconditions,
  route: Route,
  request: HttpRequest,
  parts: readonly string[],
  exists: boolean,
): Promise<HttpResponse> {
  if (route.method === 'GET') {
    const unconditional = await route.serve(request, parts)
    const response = conditionalRead(conditions, unconditional)
    // A streaming body releases its watch or subscription when it ends, so one that is not sent must still end.
    if (response !== unconditional) await unconditional.follow?.(closedSink)
    return response
  }
  if (failedCondition(conditions, { exists }) === null) return route.serve(request, parts)
  // A 404 takes precedence over a 412.
  await route.locate?.(request, parts)
  return preconditionFailed()
}

function needOf(route: Route | undefined, request: IncomingRequest): Need {
  if (route === undefined) return 'client'
  const showsDetails =
    route.need === 'anyone' && request.connection.credentials.hasUsers && request.query.has('verbose')
  return showsDetails ? 'monitor' : route.need
}

function firstOf(path: string): string {
  const end = path.indexOf('/', 1)
  return end < 0 ? path : path.slice(0, end)
}

/** Returns the matches of a pattern's placeholders, or null if the path does not match. */
function partsOf(pattern: string, path: string): string[] | null {
  if (pattern.endsWith('*')) {
    const before = pattern.slice(0, -1)
    return path.startsWith(before) && path.length > before.length ? [path.slice(before.length)] : null
  }
  const wanted = pattern.split('/')
  const given = path.split('/')
  if (wanted.length !== given.length) return null
  const parts: string[] = []
  for (const [i, each] of wanted.entries()) {
    if (each.startsWith(':') && given[i] !== '') parts.push(given[i]!)
    else if (each !== given[i]) return null
  }
  return parts
}
