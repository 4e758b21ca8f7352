/**
 * A browser reaches localhost and company networks for any page that its user opens, so it must not be a way in:
 * - A page of another origin says so by `Origin` or `Sec-Fetch-Site`, and is refused. Of what other sites may do only one
 *   thing is allowed: to link to the page at `/`.
 * - A name that was made to point here (DNS rebinding) makes the foreign page one of the same origin. Only the `Host` that
 *   it uses tells it apart: names that are none of the cluster's are refused.
 */
import { isIP } from 'node:net'
import { hostname } from 'node:os'
import type { HttpAnswer, IncomingRequest } from './exchange.ts'
import { refusal } from './failure.ts'

const ownName = hostname().toLowerCase()

export interface HostNames {
  /** `--http-allowed-host`; one that begins with a dot stands for all names under it. */
  readonly allowed: readonly string[]
  /** Addresses of all members, as they are now. */
  readonly advertised: () => Iterable<string>
}

/** null: it may come in. */
export function refusalOf(request: IncomingRequest, names: HostNames): HttpAnswer | null {
  const host = request.header('host') ?? ''
  if (!isOurs(nameOf(host), names))
    return refusal(
      421,
      'HOST_NOT_ALLOWED',
      `${host || 'a request without a host'} is no name of this cluster: allow it with --http-allowed-host`,
    )
  if (isLink(request)) return null
  const origin = request.header('origin')
  const site = request.header('sec-fetch-site')
  const isForeign = origin !== undefined && hostOfOrigin(origin) !== host.toLowerCase()
  if (!isForeign && site !== 'cross-site' && site !== 'same-site') return null
  return refusal(403, 'FOREIGN_ORIGIN', `pages of ${origin ?? 'other sites'} may not call this cluster`)
}

/** Somebody followed a link to the page: it shows itself and changes nothing. */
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

/** Without port, brackets and the dot that ends a full name. */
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
