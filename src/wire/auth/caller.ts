/**
 * The identity in a verified certificate, and what it allows:
 *
 *   URI SAN roundhouse://node/<id>   node <id>: may act as that node, and as a client
 *   OU=admin                         may also use roundhouse.v1.Admin
 *   any other certificate of the CA  a client, whose common name is its user name
 *
 * The functions here take null for a caller whose certificate is not checked, and allow it everything.
 */
import type { X509Certificate } from 'node:crypto'
import { RoundhouseError } from '../../base/errors.ts'
import { nameOf, subjectOf, urisOf } from '../../base/net/tls/certificates.ts'
import { nodeOfUri, nodeUri } from '../../base/net/tls/node-uri.ts'

export interface Caller {
  /** The name used in error messages. */
  readonly name: string
  /** The certificate's common name. */
  readonly user: string
  /** The node that the certificate identifies, if any. */
  readonly node: string | null
  readonly isAdmin: boolean
}

/** The certificate must have been verified. */
export function callerOfCertificate(certificate: X509Certificate): Caller {
  const { commonName, units } = subjectOf(certificate)
  const nodes = urisOf(certificate)
    .map(nodeOfUri)
    .filter(each => each !== null)
  // A certificate that names several nodes identifies none of them.
  const node = nodes.length === 1 ? nodes[0]! : null
  const isAdmin = units.includes('admin')
  const kind = node !== null ? 'node' : isAdmin ? 'admin' : 'client'
  return { name: `${kind} ${node ?? nameOf(certificate)}`, user: commonName, node, isAdmin }
}

/** Throws DENIED unless the caller is a node. */
export function requireNode(caller: Caller | null, what: string): void {
  if (caller === null || caller.node !== null) return
  const needed = `it needs the certificate of a node, with the URI ${nodeUri('ID')}`
  throw new RoundhouseError('DENIED', { who: caller.name, what, needed })
}

/** Throws DENIED or WRONG_IDENTITY unless the caller is the node that it claims to be. */
export function requireIdentity(caller: Caller | null, claimed: string): void {
  requireNode(caller, 'speak as a peer')
  if (caller === null || caller.node === claimed) return
  throw new RoundhouseError('WRONG_IDENTITY', { certificate: caller.name, claimed })
}

/** Throws DENIED unless the caller is an admin. */
export function requireAdmin(caller: Caller | null, what: string): void {
  if (caller === null || caller.isAdmin) return
  throw new RoundhouseError('DENIED', {
    who: caller.name,
    what,
    needed: 'it needs the certificate of an admin, with OU=admin',
  })
}
