/**
 * Whether the certificate at the other end of an open connection is still trusted. OpenSSL verifies it only in the
 * handshake, but it may expire, or its CA may be removed from the CA file, while the connection is open.
 */
import type { X509Certificate } from 'node:crypto'
import type { TLSSocket } from 'node:tls'
import { LRUCache } from 'lru-cache'
import { isRoot, nameOf, signs } from './certificates.ts'

type Authorities = readonly X509Certificate[]

const never = Number.NEGATIVE_INFINITY
/** The other side chooses its chain, and the search for a path takes time that is quadratic in its length. */
const chainLengthMax = 10
const chainsMax = 10_000
/** Many connections have the same chain, and a reload checks all of them in one turn. */
const verified = new WeakMap<Authorities, LRUCache<string, number>>()

export class Trust {
  private readonly chain: readonly X509Certificate[]
  private authorities: Authorities
  /** Computed on first use, so that a short connection costs nothing. */
  private untilMs: number | null = null

  private constructor(chain: readonly X509Certificate[], authorities: Authorities) {
    this.chain = chain
    this.authorities = authorities
  }

  /**
   * `authorities` are those of the handshake. Returns null if the other side presented no certificate. Call it before
   * anything else reads the certificate, because Node.js returns the intermediate certificates only once.
   */
  static of(socket: TLSSocket, authorities: Authorities): Trust | null {
    const chain: X509Certificate[] = []
    let next = socket.getPeerX509Certificate()
    for (; next !== undefined && chain.length < chainLengthMax; next = next.issuerCertificate)
      chain.push(next)
    return chain.length === 0 ? null : new Trust(chain, authorities)
  }

  /** Why a certificate that the handshake accepted is no longer trusted; null if it still is. */
  whyUntrusted(authorities: Authorities, wallMs: number): string | null {
    const leaf = this.chain[0]!
    if (this.untilMs === null) {
      // OpenSSL may have found a path that is unknown here: a resumed session has no intermediate certificates, and
      // without a CA file it uses the system's CAs. Such a connection ends when any CA is removed.
      const foundMs = trustedUntilMs(this.chain, this.authorities)
      this.untilMs = foundMs === never ? expiryOf(leaf) : foundMs
    }
    if (authorities !== this.authorities) {
      const areAllKept = this.authorities.every(old => authorities.some(each => each.raw.equals(old.raw)))
      this.untilMs = Math.max(areAllKept ? this.untilMs : never, trustedUntilMs(this.chain, authorities))
      this.authorities = authorities
    }
    if (wallMs <= this.untilMs) return null
    const subject = `the certificate of ${nameOf(leaf)}`
    if (this.untilMs === never) return `${subject} is no longer signed by a trusted CA`
    return `${wallMs > expiryOf(leaf) ? subject : `the CA of ${subject}`} has expired`
  }
}

const expiryOf = ({ validTo }: X509Certificate) => Date.parse(validTo)

/** When the longest-lived path from the chain's first certificate to a root among the authorities expires. */
function trustedUntilMs(chain: readonly X509Certificate[], authorities: Authorities): number {
  const cache = verified.get(authorities) ?? new LRUCache<string, number>({ max: chainsMax })
  verified.set(authorities, cache)
  const key = chain.map(each => each.fingerprint256).join()
  if (!cache.has(key)) cache.set(key, searchPaths(chain, authorities))
  return cache.get(key)!
}

function searchPaths(chain: readonly X509Certificate[], authorities: Authorities): number {
  const issuers = [...authorities, ...chain.slice(1).filter(each => each.ca)]
  const reached = [{ certificate: chain[0]!, untilMs: expiryOf(chain[0]!) }]
  const visited = new Set<X509Certificate>()
  // The longest-lived path is extended first, so the first one that ends at a root is the best.
  for (let path = reached.pop(); path !== undefined; path = reached.pop()) {
    const { certificate, untilMs } = path
    if (visited.has(certificate)) continue
    visited.add(certificate)
    if (authorities.some(each => each.raw.equals(certificate.raw)) && isRoot(certificate)) return untilMs
    for (const issuer of issuers)
      if (!visited.has(issuer) && signs(issuer, certificate))
        reached.push({ certificate: issuer, untilMs: Math.min(untilMs, expiryOf(issuer)) })
    reached.sort((a, b) => a.untilMs - b.untilMs)
  }
  return never
}
