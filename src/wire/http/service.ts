/** From a request to its route, and from whatever happens there to an answer. */
import type { Caller } from '../../auth/caller.ts'
import { requireAdmin } from '../../auth/caller.ts'
import { isExpected } from '../../net/grpc/status.ts'
import type { Refusals } from '../../net/refusals.ts'
import type { ServerOptions } from '../shared/options.ts'
import { type HostNames, refusalOf } from './browsers.ts'
import type { HttpAnswer, HttpRequest, Outlet } from './exchange.ts'
import { failure, refusal } from './failure.ts'

export interface Route {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE'
  /** `/streams/:name/records`; `*` at the end takes the rest as it is. */
  readonly path: string
  readonly summary: string
  /** What it knows of a request's query and headers: name and meaning. */
  readonly query?: Readonly<Record<string, string>>
  readonly headers?: Readonly<Record<string, string>>
  /** Types of the body that it takes, and of what it answers. */
  readonly takes?: readonly string[]
  readonly gives?: readonly string[]
  /** Who may call where callers are checked; `anyone` needs no certificate. */
  readonly need: 'anyone' | 'client' | 'admin'
  /** `parts` are what stands for `:name` and `*`, percent-encoded as they came. */
  readonly serve: (request: HttpRequest, parts: readonly string[]) => Promise<HttpAnswer> | HttpAnswer
}

/** Nothing that is stored may act as a page of this origin, and no other origin may embed what is answered. */
const always = {
  'x-content-type-options': 'nosniff',
  'content-security-policy': "sandbox; default-src 'none'; frame-ancestors 'none'",
  'cross-origin-resource-policy': 'same-origin',
  'cache-control': 'no-store',
}

/** What a version of HTTP needs of it. */
export type Answering = Pick<HttpService, 'answer'>

export class HttpService {
  /** By the first part of their path. */
  private readonly routes = new Map<string, Route[]>()
  private readonly names: HostNames
  private readonly options: ServerOptions
  private readonly refusals: Refusals

  constructor(routes: readonly Route[], names: HostNames, options: ServerOptions, refusals: Refusals) {
    for (const route of routes) {
      const first = firstOf(route.path)
      this.routes.set(first, [...(this.routes.get(first) ?? []), route])
    }
    this.names = names
    this.options = options
    this.refusals = refusals
  }

  /** Of the routes of a path; a path that is none is a client's mistake. */
  needOf(path: string): Route['need'] {
    const found = this.routes.get(firstOf(path))?.find(route => partsOf(route.path, path) !== null)
    return found?.need ?? 'client'
  }

  refuse(error: unknown, more: Readonly<Record<string, string>> = {}): HttpAnswer {
    if (!isExpected(error)) this.options.onUnexpected(error)
    const { headers, ...rest } = failure(error)
    return { ...rest, headers: { ...always, ...headers, ...more } }
  }

  /** Never rejects. */
  async answer(request: HttpRequest): Promise<HttpAnswer> {
    const { status, headers, follow, ...rest } = await this.find(request).catch((error: unknown) =>
      this.refuse(error),
    )
    const answer = { ...rest, status, headers: { ...always, ...headers } }
    if (follow === undefined || request.method === 'HEAD') return answer
    const settled = (out: Outlet) =>
      follow(out).catch((error: unknown) => {
        if (!out.signal.aborted && !isExpected(error)) this.options.onUnexpected(error)
      })
    return { ...answer, follow: settled }
  }

  private async find(request: HttpRequest): Promise<HttpAnswer> {
    const { path } = request
    // HEAD is a GET whose body stays here.
    const method = request.method === 'HEAD' ? 'GET' : request.method
    const there = (this.routes.get(firstOf(path)) ?? []).flatMap(route => {
      const parts = partsOf(route.path, path)
      return parts === null ? [] : [{ route, parts }]
    })
    const found = there.find(({ route }) => route.method === method)
    if (found?.route.need !== 'anyone') {
      const refused = refusalOf(request, this.names)
      if (refused !== null) {
        this.refusals.report(`${method} ${path}`, request.connection.from, `HTTP ${refused.status}`)
        return refused
      }
    }
    if (there.length === 0) return refusal(404, 'NO_SUCH_PATH', `${path} is no path of this node`)
    if (found === undefined) {
      const allow = there.map(({ route }) => route.method).join(', ')
      return refusal(405, 'METHOD_NOT_ALLOWED', `${path} takes ${allow}`, { allow })
    }
    this.admit(found.route, request)
    return found.route.serve(request, found.parts)
  }

  /** Throws UNAUTHENTICATED, DENIED. */
  private admit({ need, method, path }: Route, { connection }: HttpRequest): void {
    if (need === 'anyone') return
    const caller: Caller | null = connection.caller
    if (need === 'admin') requireAdmin(caller, `${method} ${path}`)
  }
}

function firstOf(path: string): string {
  const end = path.indexOf('/', 1)
  return end < 0 ? path : path.slice(0, end)
}

/** What stands for the names of a pattern; null: the path is another one. */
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

/** The bytes that a percent-encoded part stands for: `%2F` and what is not UTF-8 survive. */
export function bytesOfPart(part: string): Buffer {
  return Buffer.from(
    part.replace(/%([0-9a-fA-F]{2})/g, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16))),
    'latin1',
  )
}
