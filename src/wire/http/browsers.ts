/**
 * Protection against cross-site requests. Any web page can make a browser call localhost or an internal network.
 * - A request from another origin, identified by `Origin` or `Sec-Fetch-Site`, is rejected. The only exceptions are a
 *   link to the web UI at `/`, and the `Origin` of a request for its static files.
 * - DNS rebinding makes an attacker's page same-origin, and only its `Host` header reveals it. Host names that do not
 *   belong to the cluster are therefore rejected.
 */
import { isIP } from 'node:net'
import { hostname } from 'node:os'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { errorResponse } from './failure.ts'

const ownName = hostname().toLowerCase()

export interface HostNames {
  /** `--http-allowed-host`. A leading dot matches all subdomains. */
  readonly allowed: readonly string[]
  /** The current addresses of all members. */
  readonly advertised: () => Iterable<string>
}

/** Returns the error response, or null if the request is allowed. */
export function rejectionOf(request: IncomingRequest, names: HostNames): HttpResponse | null {
  const host = request.header('host') ?? ''
  if (!isOurs(nameOf(host), names))
    return errorResponse(
      421,
      'HOST_NOT_ALLOWED',
      `${host || 'an empty host'} is not a known host name of this cluster: allow it with --http-allowed-host`,
    )
  if (isLink(request)) return null
  const origin = request.header('origin')
  const site = request.header('sec-fetch-site')
  // The web UI's script is no secret. Behind a proxy that rewrites Host, it must load to show the error below.
  const isAsset = request.method === 'GET' && request.path.startsWith('/page/files/')
  const isForeign = !isAsset && origin !== undefined && hostOfOrigin(origin) !== host.toLowerCase()
  if (!isForeign && site !== 'cross-site' && site !== 'same-site') return null
  const advice = isForeign ? ` at ${host}; a proxy must pass the Host header unchanged, with its port` : ''
  return errorResponse(
    403,
    'FOREIGN_ORIGIN',
    `pages of ${origin ?? 'other sites'} may not call this cluster${advice}`,
  )
}

/** True for a navigation to the web UI, which changes nothing. */
function isLink(request: IncomingRequest): boolean {
  return (
    request.method === 'GET' &&
    request.path === '/' &&
    request.header('sec-fetch-mode') === 'navigate' &&
    request.header('sec-fetch-dest') === 'document'
  )
}

function isOurs(name: string, { allowed, advertised }: HostNames): boolean {
  if (name === '') return false
  if (isIP(name) !== 0 || name === 'localhost' || name === ownName) return true
  if (allowed.some(each => (each.startsWith('.') ? name.endsWith(each) : name === each))) return true
  for (const address of advertised()) if (nameOf(address) === name) return true
  return false
}

/** Returns the host name without port, brackets or trailing dot. */
function nameOf(address: string): string {
  const name = address.startsWith('[') ? address.slice(1, address.indexOf(']')) : address.replace(/:\d*$/, '')
  return name.toLowerCase().replace(/\.$/, '')
}

function hostOfOrigin(origin: string): string | null {
  try {
    return new URL(origin).host
  } catch {
    return null
  }
}
